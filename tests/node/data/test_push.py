"""A node that nobody can reach sends its blobs to those who can be reached, over real TLS."""

import hashlib
from collections.abc import Iterator
from pathlib import Path

import httpx
import pytest
import trio
from starlette.requests import Request

from ringrift.node.data import server
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.push import Pusher
from ringrift.node.data.server import UploadHandler
from ringrift.node.runtime.clock import SystemClock, ThreadRunner
from tests.node.blob_cluster import BlobCluster, BlobNode, put_blob, random_content, sha256_hex


@pytest.fixture
def town(tmp_path: Path) -> Iterator[BlobCluster]:
    made = BlobCluster(tmp_path)
    yield made
    made.close()


def pusher(hidden: BlobNode, *anchors: BlobNode) -> Pusher:
    places = [(at.name, (at.address.host, at.address.port)) for at in anchors]
    return Pusher(
        hidden.store,
        lambda: places,
        lambda: hidden.contexts.https,
        SystemClock(),
        ThreadRunner(4),
    )


async def put(
    home: BlobNode, to: BlobNode, sha256: str, data: bytes, headers: dict[str, str] | None = None
) -> httpx.Response:
    async with httpx.AsyncClient(verify=home.contexts.https, trust_env=False) as client:
        return await client.put(to.url(sha256), content=data, headers=headers)


async def test_a_blob_is_sent_whole_and_kept_durably(town: BlobCluster) -> None:
    anchor, hidden = town.add_node("anchor"), town.add_node("hidden")
    sha256 = put_blob(hidden.store, random_content(1))
    async with town.open():
        subject = pusher(hidden, anchor)
        await subject.push(sha256)
        assert anchor.store.verify(sha256).read_bytes() == random_content(1)
        await subject.push(sha256)  # what is there already is taken for sent
        assert subject.metrics() == {"pushed": 2, "refused": 0}


async def test_the_next_anchor_takes_what_one_cannot(town: BlobCluster) -> None:
    away, anchor, hidden = town.add_node("away"), town.add_node("anchor"), town.add_node("hidden")
    sha256 = put_blob(hidden.store, random_content(2, 1000))
    subject = pusher(hidden, away, anchor)
    away.listener.close()
    town.nodes.remove(away)
    async with town.open():
        await subject.push(sha256)
        assert anchor.store.has(sha256)
        assert subject.metrics() == {"pushed": 1, "refused": 1}


async def test_a_blob_is_not_sent_to_another_than_the_anchor(town: BlobCluster) -> None:
    other, anchor, hidden = town.add_node("other"), town.add_node("anchor"), town.add_node("hidden")
    sha256 = put_blob(hidden.store, random_content(4, 1000))
    wrong = ("anchor", (other.address.host, other.address.port))
    right = ("anchor", (anchor.address.host, anchor.address.port))
    async with town.open():
        subject = Pusher(
            hidden.store,
            lambda: [wrong, right],
            lambda: hidden.contexts.https,
            SystemClock(),
            ThreadRunner(4),
        )
        await subject.push(sha256)
    assert (other.store.has(sha256), anchor.store.has(sha256)) == (False, True)
    assert subject.metrics() == {"pushed": 1, "refused": 1}


async def test_what_is_not_as_said_is_refused_and_nothing_stays(town: BlobCluster) -> None:
    anchor, hidden = town.add_node("anchor"), town.add_node("hidden")
    data = random_content(3, 5000)
    sha256 = sha256_hex(data)
    async with town.open():
        wrong = await put(hidden, anchor, sha256, data[::-1])
        assert (wrong.status_code, "another sha256" in wrong.text) == (422, True)
        name = await put(hidden, anchor, "..%2f..%2fetc", data)
        assert name.status_code == 400
        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(server, "MOST_BYTES", 4_999)
            assert (await put(hidden, anchor, sha256, data)).status_code == 413
        town.certificates.known = {s for s in town.certificates.known if s.node != "hidden"}
        revoked = await put(hidden, anchor, sha256, data)
        assert revoked.status_code == 403
        assert not anchor.store.has(sha256)
        assert list((anchor.store.directory / "incoming").glob("*")) == []


async def test_a_sender_that_breaks_off_leaves_nothing(town: BlobCluster) -> None:
    anchor, hidden = town.add_node("anchor"), town.add_node("hidden")
    sha256 = hashlib.sha256(b"never").hexdigest()

    async def breaks_off():  # type: ignore[no-untyped-def]
        yield b"x" * 300_000
        raise OSError("gone")

    async with town.open():
        with pytest.raises(OSError, match="gone"):
            async with httpx.AsyncClient(verify=hidden.contexts.https, trust_env=False) as client:
                await client.put(
                    anchor.url(sha256),
                    content=breaks_off(),
                    headers={"content-length": "900000"},
                )
        incoming = anchor.store.directory / "incoming"
        while list(incoming.glob("*")):
            await trio.sleep(0.01)
        assert not anchor.store.has(sha256)


async def test_two_that_send_the_same_blob_at_once_do_not_meet(tmp_path: Path) -> None:
    intake = UploadHandler(BlobStore(tmp_path), ThreadRunner(4), SystemClock(), 0)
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
        statuses.append((await intake.put(Request(scope, receive))).status_code)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(send)
        nursery.start_soon(send)
    assert statuses == [503, 201]
