"""Blob uploads over TLS from nodes that do not accept inbound connections."""

import hashlib
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
import trio
from starlette.requests import Request

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.node.data import server
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.push import Pusher
from ringrift.node.data.server import UploadHandler
from tests.support.node.data.blob_cluster import (
    BlobCluster,
    BlobNode,
    put_blob,
    random_content,
    sha256_hex,
)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[BlobCluster]:
    cluster = BlobCluster(tmp_path)
    yield cluster
    cluster.close()


def make_pusher(sender: BlobNode, *relays: BlobNode) -> Pusher:
    targets = [(peer.name, (peer.address.host, peer.address.port)) for peer in relays]
    return Pusher(
        sender.store,
        lambda: targets,
        lambda: sender.contexts.https,
        SystemClock(),
        ThreadRunner(4),
    )


async def put(
    node: BlobNode, to: BlobNode, sha256: str, data: bytes, headers: dict[str, str] | None = None
) -> httpx.Response:
    async with httpx.AsyncClient(verify=node.contexts.https, trust_env=False) as client:
        return await client.put(to.url(sha256), content=data, headers=headers)


@pytest.mark.extended
async def test_uploaded_blob_is_stored_intact(cluster: BlobCluster) -> None:
    relay, sender = cluster.add_node("relay"), cluster.add_node("sender")
    sha256 = put_blob(sender.store, random_content(1))
    async with cluster.open():
        pusher = make_pusher(sender, relay)
        await pusher.push(sha256)
        assert relay.store.verify(sha256).read_bytes() == random_content(1)
        await pusher.push(sha256)  # An existing blob counts as uploaded.
        assert pusher.metrics() == {"pushed": 2, "refused": 0}


@pytest.mark.extended
async def test_upload_falls_back_to_next_target(cluster: BlobCluster) -> None:
    offline, relay, sender = (
        cluster.add_node("offline"),
        cluster.add_node("relay"),
        cluster.add_node("sender"),
    )
    sha256 = put_blob(sender.store, random_content(2, 1000))
    pusher = make_pusher(sender, offline, relay)
    offline.listener.close()
    cluster.nodes.remove(offline)
    async with cluster.open():
        await pusher.push(sha256)
        assert relay.store.has(sha256)
        assert pusher.metrics() == {"pushed": 1, "refused": 1}
        (circuit,) = pusher.circuits.views(pusher.clock.now())
        assert (circuit.name, circuit.state) == ("upload to offline", "open")
        await pusher.push(sha256)  # The open breaker moves the node to the end.
        assert pusher.metrics() == {"pushed": 2, "refused": 1}
        pusher.circuits.reset(circuit.name)
        await pusher.push(sha256)
        assert pusher.metrics() == {"pushed": 3, "refused": 2}


async def test_blob_is_not_uploaded_to_wrong_node(cluster: BlobCluster) -> None:
    other, relay, sender = (
        cluster.add_node("other"),
        cluster.add_node("relay"),
        cluster.add_node("sender"),
    )
    sha256 = put_blob(sender.store, random_content(4, 1000))
    wrong = ("relay", (other.address.host, other.address.port))
    right = ("relay", (relay.address.host, relay.address.port))
    async with cluster.open():
        pusher = Pusher(
            sender.store,
            lambda: [wrong, right],
            lambda: sender.contexts.https,
            SystemClock(),
            ThreadRunner(4),
        )
        await pusher.push(sha256)
    assert (other.store.has(sha256), relay.store.has(sha256)) == (False, True)
    assert pusher.metrics() == {"pushed": 1, "refused": 1}
    assert pusher.circuits.counts(0.0) == (0, 0)  # Another address of the node worked.


async def test_invalid_uploads_are_rejected_and_cleaned_up(cluster: BlobCluster) -> None:
    relay, sender = cluster.add_node("relay"), cluster.add_node("sender")
    data = random_content(3, 5000)
    sha256 = sha256_hex(data)
    async with cluster.open():
        wrong = await put(sender, relay, sha256, data[::-1])
        assert (wrong.status_code, "SHA-256 mismatch" in wrong.text) == (422, True)
        name = await put(sender, relay, "..%2f..%2fetc", data)
        assert name.status_code == 400
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(server, "MAX_UPLOAD_BYTES", 4_999)
            assert (await put(sender, relay, sha256, data)).status_code == 413
        cluster.certificates.known = {s for s in cluster.certificates.known if s.node != "sender"}
        revoked = await put(sender, relay, sha256, data)
        assert revoked.status_code == 403
        assert not relay.store.has(sha256)
        assert list((relay.store.directory / "incoming").glob("*")) == []


async def test_interrupted_upload_is_cleaned_up(cluster: BlobCluster) -> None:
    relay, sender = cluster.add_node("relay"), cluster.add_node("sender")
    sha256 = hashlib.sha256(b"never").hexdigest()

    async def interrupted_body():  # type: ignore[no-untyped-def]
        yield b"x" * 300_000
        raise OSError("gone")

    async with cluster.open():
        with pytest.raises(OSError, match="gone"):
            async with httpx.AsyncClient(verify=sender.contexts.https, trust_env=False) as client:
                await client.put(
                    relay.url(sha256),
                    content=interrupted_body(),
                    headers={"content-length": "900000"},
                )
        incoming = relay.store.directory / "incoming"
        while list(incoming.glob("*")):
            await trio.sleep(0.01)
        assert not relay.store.has(sha256)


async def test_concurrent_upload_of_same_blob_gets_503(tmp_path: Path) -> None:
    handler = UploadHandler(BlobStore(tmp_path), ThreadRunner(4), SystemClock(), 0)
    scope = {
        "type": "http",
        "method": "PUT",
        "path_params": {"sha256": sha256_hex(b"games")},
        "headers": [(b"content-length", b"5")],
    }

    async def receive() -> dict[str, object]:
        await trio.sleep(0)
        return {"type": "http.request", "body": b"games", "more_body": False}

    statuses: list[int] = []

    async def send() -> None:
        statuses.append((await handler.put(Request(scope, receive))).status_code)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send)
        nursery.start_soon(send)
    assert statuses == [503, 201]
