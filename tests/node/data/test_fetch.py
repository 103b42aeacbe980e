"""Blob downloads over TLS from healthy, unreliable and misbehaving peers."""

import socket
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
import trio
from starlette.requests import Request
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.cluster.state.members import Reach
from ringrift.node.data.blobs import BlobError, BlobWriter
from ringrift.node.data.fetch import MAX_CONCURRENT_FETCHES, RETRY_WINDOW_S, Fetcher
from ringrift.wire.join import Place
from tests.support.node.data.blob_cluster import BlobCluster, BlobNode, put_blob, random_content
from tests.support.node.net.authority import Certificates
from tests.support.replacing import ConstantPatcher

DATA = random_content(1)


@pytest.fixture
def cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, bounds: ConstantPatcher
) -> Iterator[BlobCluster]:
    bounds("ringrift.node.data.fetch", RETRY_INTERVAL_S=0.01)
    monkeypatch.setitem(RETRY_WINDOW_S, "unreachable", 0.05)
    cluster = BlobCluster(tmp_path)
    yield cluster
    cluster.close()


def list_incoming(node: BlobNode) -> list[str]:
    """Return the names of a node's partially downloaded files."""
    return [path.name for path in node.store.new_incoming_path("x").parent.iterdir()]


class ScriptedServer:
    """A server that records Range headers and plays scripted responses before serving normally."""

    def __init__(self, *responses: ASGIApp | None) -> None:
        self.node: BlobNode | None = None
        self.ranges: list[str | None] = []
        self._responses = list(responses)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.ranges.append(Request(scope).headers.get("range"))
        response = self._responses.pop(0) if self._responses else None
        assert self.node is not None
        scope["path_params"] = {"sha256": scope["path"].removeprefix("/blobs/")}
        await (response or self.node.server)(scope, receive, send)


def truncated_response(data: bytes, begin: int, end: int) -> ASGIApp:
    """Return an app that announces `data[begin:]` but disconnects at offset `end`."""

    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        span = f"bytes {begin}-{len(data) - 1}/{len(data)}"
        headers = [
            (b"content-length", str(len(data) - begin).encode()),
            (b"content-range", span.encode()),
        ]
        status = 206 if begin else 200
        await send({"type": "http.response.start", "status": status, "headers": headers})
        await send({"type": "http.response.body", "body": data[begin:end], "more_body": True})
        await Request(scope).state.disconnect()

    return app


def static_response(status: int, body: bytes = b"", **headers: str) -> ASGIApp:
    async def app(scope: Scope, receive: Receive, send: Send) -> None:
        raw = [(name.replace("_", "-").encode(), text.encode()) for name, text in headers.items()]
        await send({"type": "http.response.start", "status": status, "headers": raw})
        await send({"type": "http.response.body", "body": body})

    return app


def add_scripted_node(
    cluster: BlobCluster, name: str, *responses: ASGIApp | None
) -> tuple[BlobNode, ScriptedServer]:
    scripted = ScriptedServer(*responses)
    scripted.node = cluster.add_node(name, scripted)
    return scripted.node, scripted


@pytest.mark.extended
async def test_blob_is_fetched_from_holder_first_and_stored(cluster: BlobCluster) -> None:
    me, other = cluster.add_node("me"), add_scripted_node(cluster, "other")[1]
    sha256 = cluster.register_shard(cluster.add_node("holder"), DATA)
    fetcher = cluster.fetcher(me)
    async with cluster.open():
        path = await fetcher.fetch(sha256)
        assert path == me.store.verify(sha256)
        assert path.read_bytes() == DATA
        assert await fetcher.fetch(sha256) == path
    assert other.ranges == [] == list_incoming(me)
    metrics = fetcher.metrics()
    assert (metrics["fetched"], metrics["bytes"], metrics["under_way"]) == (1, len(DATA), 0)


@pytest.mark.extended
async def test_two_nodes_can_fetch_same_blob_concurrently(cluster: BlobCluster) -> None:
    nodes, sha256 = (
        [cluster.add_node("a"), cluster.add_node("b")],
        cluster.register_shard(cluster.add_node("holder"), DATA),
    )
    async with cluster.open(), trio.open_nursery() as nursery:
        for node in nodes:
            nursery.start_soon(cluster.fetcher(node).fetch, sha256)
    for node in nodes:
        assert node.store.verify(sha256).read_bytes() == DATA
        assert list_incoming(node) == []


@pytest.mark.extended
async def test_other_nodes_are_tried_when_holder_is_down(cluster: BlobCluster) -> None:
    me, holder = cluster.add_node("me"), cluster.add_node("holder")
    sha256 = cluster.register_shard(holder, DATA)
    lacks, has = cluster.add_node("lacks"), cluster.add_node("has")
    put_blob(has.store, DATA)
    cluster.nodes.remove(holder)
    holder.listener.close()
    fetcher = cluster.fetcher(me)
    async with cluster.open():
        assert (await fetcher.fetch(sha256)).read_bytes() == DATA
    assert not lacks.store.has(sha256)


async def test_missing_blob_error_counts_nodes_tried(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    cluster.add_node("a"), cluster.add_node("b")
    fetcher = cluster.fetcher(me)
    async with cluster.open():
        with pytest.raises(BlobError, match=f"{'0' * 64}: tried 2 nodes"):
            await fetcher.fetch("0" * 64)
    assert fetcher.metrics()["failed"] == 1


async def test_fetch_fails_without_reachable_peers(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    cluster.add_member("behind-nat", Reach(inbound=False, addresses=(Place("127.0.0.1", 1),)))
    with pytest.raises(BlobError, match="no peer accepts connections"):
        await cluster.fetcher(me).fetch("0" * 64)


@pytest.mark.extended
@pytest.mark.parametrize("name", ["../../etc/passwd", "", "A" * 64, "0" * 63, "0" * 64 + "\n"])
async def test_invalid_hash_is_rejected_without_a_request(cluster: BlobCluster, name: str) -> None:
    me, other = cluster.add_node("me"), add_scripted_node(cluster, "other")[1]
    async with cluster.open():
        with pytest.raises(BlobError, match="invalid SHA-256"):
            await cluster.fetcher(me).fetch(name)
    assert other.ranges == []


@pytest.mark.extended
async def test_interrupted_download_resumes(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    cuts = (truncated_response(DATA, 0, 1_500_000), truncated_response(DATA, 1_500_000, 1_500_007))
    holder, server = add_scripted_node(cluster, "holder", *cuts)
    sha256 = cluster.register_shard(holder, DATA)
    fetcher = cluster.fetcher(me)
    async with cluster.open():
        assert (await fetcher.fetch(sha256)).read_bytes() == DATA
    assert server.ranges == [None, "bytes=1500000-", "bytes=1500007-"]
    assert fetcher.metrics()["resumed"] == 2
    assert list_incoming(me) == []


@pytest.mark.extended
async def test_download_restarts_if_server_ignores_range(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    whole = static_response(200, DATA, content_length=str(len(DATA)))
    holder, server = add_scripted_node(
        cluster, "holder", truncated_response(DATA, 0, 1_500_000), whole
    )
    sha256 = cluster.register_shard(holder, DATA)
    async with cluster.open():
        assert (await cluster.fetcher(me).fetch(sha256)).read_bytes() == DATA
    assert len(server.ranges) == 2


@pytest.mark.extended
async def test_resume_attempts_are_limited(
    cluster: BlobCluster, monkeypatch: pytest.MonkeyPatch, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.data.transfer", MAX_RESUMES=3)
    monkeypatch.setitem(RETRY_WINDOW_S, "unreachable", 0.0)
    me = cluster.add_node("me")
    holder, server = add_scripted_node(
        cluster, "holder", *[truncated_response(DATA, n, n + 1) for n in range(9)]
    )
    sha256 = cluster.register_shard(holder, DATA)
    async with cluster.open():
        with pytest.raises(BlobError, match="unreachable at"):
            await cluster.fetcher(me).fetch(sha256)
    assert len(server.ranges) == 3


@pytest.mark.extended
async def test_corrupt_download_is_discarded_and_sender_deprioritized(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    holder, server = add_scripted_node(cluster, "holder")
    forged, other = DATA[:-1] + bytes([DATA[-1] ^ 1]), random_content(2)
    sha256 = cluster.register_shard(holder, DATA, stored=forged)
    second = cluster.register_shard(holder, other)
    honest = cluster.add_node("honest")
    put_blob(honest.store, DATA), put_blob(honest.store, other)
    async with cluster.open():
        fetcher = cluster.fetcher(me)
        assert (await fetcher.fetch(sha256)).read_bytes() == DATA
        assert (await fetcher.fetch(second)).read_bytes() == other
    assert server.ranges == [None]
    assert list_incoming(me) == []


@pytest.mark.extended
@pytest.mark.parametrize(
    ("response", "message"),
    [
        (static_response(200, DATA + b"!"), "expected 3000000"),
        (static_response(200, DATA[:-1], content_length=str(len(DATA) - 1)), "2999999, expected"),
        (static_response(200, DATA * 2, content_length=str(2 * len(DATA))), "6000000, expected"),
        (static_response(206, DATA, content_range="bytes 7-9/10"), "status 206"),
        (static_response(302, location="/elsewhere"), "status 302"),
        (static_response(500), "status 500"),
    ],
)
async def test_invalid_response_is_rejected(
    cluster: BlobCluster, response: ASGIApp, message: str
) -> None:
    me = cluster.add_node("me")
    holder, server = add_scripted_node(cluster, "holder", response, response)
    sha256 = cluster.register_shard(holder, DATA)
    async with cluster.open():
        with pytest.raises(BlobError, match=message):
            await cluster.fetcher(me).fetch(sha256)
    assert len(server.ranges) == 1
    assert not me.store.has(sha256)
    assert list_incoming(me) == []


async def test_download_of_unknown_size_is_limited(
    cluster: BlobCluster, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.data.fetch", MAX_BLOB_BYTES=2_000_000)
    me = cluster.add_node("me")
    sha256 = put_blob(cluster.add_node("other").store, DATA)
    async with cluster.open():
        with pytest.raises(BlobError, match="limit of 2000000 bytes"):
            await cluster.fetcher(me).fetch(sha256)
    assert list_incoming(me) == []


@pytest.mark.extended
async def test_busy_node_is_retried(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    busy = static_response(503, retry_after="1")
    holder, server = add_scripted_node(cluster, "holder", busy, busy, busy, None)
    other, other_server = add_scripted_node(cluster, "other")
    sha256 = cluster.register_shard(holder, DATA)
    async with cluster.open():
        assert (await cluster.fetcher(me).fetch(sha256)).read_bytes() == DATA
    assert len(server.ranges) == 4
    # A node that does not have the blob is not retried.
    assert len(other_server.ranges) == 1
    assert not other.store.has(sha256)


async def test_wrong_node_at_holder_address_is_rejected(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    other, _ = add_scripted_node(cluster, "other", *[static_response(200, DATA)] * 9)
    sha256 = cluster.register_shard(cluster.add_node("holder"), DATA)
    cluster.add_member("holder", Reach(addresses=(other.address,)))
    cluster.add_member("other", Reach())
    async with cluster.open():
        with pytest.raises(BlobError, match=r"holder: 127\.0\.0\.1:\d+ belongs to other"):
            await cluster.fetcher(me).fetch(sha256)
    assert not me.store.has(sha256)


async def test_certificate_with_wrong_key_is_rejected(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    holder, server = add_scripted_node(cluster, "holder", *[static_response(200, DATA)] * 9)
    sha256 = cluster.register_shard(holder, DATA)
    cluster.certificates.known = {s for s in cluster.certificates.known if s.node == "me"}
    async with cluster.open():
        with pytest.raises(BlobError, match="certificate does not match"):
            await cluster.fetcher(me).fetch(sha256)
    assert len(server.ranges) == 1
    assert not me.store.has(sha256)


async def test_node_from_another_cluster_is_rejected(cluster: BlobCluster, tmp_path: Path) -> None:
    me = cluster.add_node("me")
    foreign = BlobCluster(tmp_path / "foreign", Certificates())
    holder = foreign.add_node("holder")
    sha256 = put_blob(holder.store, DATA)
    cluster.add_member("holder", Reach(addresses=(holder.address,)))
    async with cluster.open(), foreign.open():
        with pytest.raises(BlobError, match="certificate verify failed"):
            await cluster.fetcher(me).fetch(sha256)
    foreign.close()


@pytest.mark.extended
@pytest.mark.parametrize("host", ["a" * 100, "..", "x y", "[", "no.such.host.invalid", "é" * 40])
async def test_invalid_address_is_treated_as_unreachable(
    cluster: BlobCluster, host: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    getaddrinfo = socket.getaddrinfo

    def resolve_without_dns(host, port, family=0, kind=0, proto=0, flags=0):
        return getaddrinfo(host, port, family, kind, proto, flags | socket.AI_NUMERICHOST)

    monkeypatch.setattr(socket, "getaddrinfo", resolve_without_dns)
    me = cluster.add_node("me")
    cluster.add_member("invalid", Reach(addresses=(Place(host, 1),)))
    with trio.fail_after(180), pytest.raises(BlobError, match="tried 1 node"):
        await cluster.fetcher(me).fetch("0" * 64)


@pytest.mark.extended
async def test_next_address_is_tried_after_failure(cluster: BlobCluster) -> None:
    me, holder, other = (
        cluster.add_node("me"),
        cluster.add_node("holder"),
        cluster.add_node("other"),
    )
    sha256 = put_blob(holder.store, DATA)
    with socket.socket() as not_listening:
        not_listening.bind(("127.0.0.1", 0))
        wrong = (Place(*not_listening.getsockname()), other.address)
        cluster.add_member("holder", Reach(addresses=(*wrong, holder.address)))
        async with cluster.open():
            assert (await cluster.fetcher(me).fetch(sha256)).read_bytes() == DATA


class Gate:
    """A response that blocks until `opened` is set, and counts concurrent requests."""

    def __init__(self) -> None:
        self.requested, self.opened = trio.Event(), trio.Event()
        self.active = self.max_active = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        self.active += 1
        self.max_active = max(self.max_active, self.active)
        self.requested.set()
        await self.opened.wait()
        self.active -= 1
        await static_response(200, DATA, content_length=str(len(DATA)))(scope, receive, send)


async def cancel_fetch_on(requested: trio.Event, fetcher: Fetcher, sha256: str) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(fetcher.fetch, sha256)
        await requested.wait()
        nursery.cancel_scope.cancel()


@pytest.mark.extended
async def test_concurrent_callers_share_transfer_and_error(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    gate = Gate()
    holder, server = add_scripted_node(cluster, "holder", gate, static_response(404))
    sha256 = cluster.register_shard(holder, DATA)
    fetcher = cluster.fetcher(me)
    errors: list[str] = []

    async def fail() -> None:
        with pytest.raises(BlobError) as raised:
            await fetcher.fetch("0" * 64)
        errors.append(str(raised.value))

    async with cluster.open():
        async with trio.open_nursery() as nursery:
            for _ in range(3):
                nursery.start_soon(fetcher.fetch, sha256)
            await gate.requested.wait()
            gate.opened.set()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(fail)
            nursery.start_soon(fail)
    assert len(server.ranges) == 2
    assert len(set(errors)) == 1
    assert me.store.verify(sha256)


@pytest.mark.extended
async def test_waiting_caller_takes_over_cancelled_fetch(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    gate = Gate()
    holder, server = add_scripted_node(cluster, "holder", gate, None)
    sha256 = cluster.register_shard(holder, DATA)
    fetcher = cluster.fetcher(me)
    async with cluster.open(), trio.open_nursery() as nursery, trio.open_nursery() as first:
        first.start_soon(cancel_fetch_on, gate.requested, fetcher, sha256)
        await gate.requested.wait()
        nursery.start_soon(fetcher.fetch, sha256)
    assert len(server.ranges) == 2
    assert me.store.verify(sha256)
    assert list_incoming(me) == []


@pytest.mark.extended
async def test_concurrent_fetches_are_limited(cluster: BlobCluster) -> None:
    me = cluster.add_node("me")
    gate = Gate()
    holder, _ = add_scripted_node(cluster, "holder", *[gate] * 9)
    hashes = [cluster.register_shard(holder, random_content(number, 1_000)) for number in range(9)]
    fetcher = cluster.fetcher(me)

    async def expect_failure(sha256: str) -> None:
        with pytest.raises(BlobError):
            await fetcher.fetch(sha256)

    async with cluster.open(), trio.open_nursery() as nursery:
        for sha256 in hashes:
            nursery.start_soon(expect_failure, sha256)
        while gate.active < MAX_CONCURRENT_FETCHES:
            await trio.sleep(0.01)
        gate.opened.set()
    assert gate.max_active == MAX_CONCURRENT_FETCHES


async def test_full_local_disk_fails_fetch_without_retry(
    cluster: BlobCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    me = cluster.add_node("me")
    holder, server = add_scripted_node(cluster, "holder")
    sha256 = cluster.register_shard(holder, DATA)

    def raise_disk_full(*_: object) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr(BlobWriter, "write", raise_disk_full)
    async with cluster.open():
        with pytest.raises(BlobError, match="No space left"):
            await cluster.fetcher(me).fetch(sha256)
    assert len(server.ranges) == 1
    assert list_incoming(me) == []


@pytest.mark.extended
async def test_download_does_not_block_event_loop(cluster: BlobCluster) -> None:
    me, holder = cluster.add_node("me"), cluster.add_node("holder")
    sha256 = cluster.register_shard(holder, random_content(3, 40_000_000))
    async with cluster.open():
        ticks = await count_ticks_during_fetch(cluster.fetcher(me), sha256)
    assert ticks > 40


async def count_ticks_during_fetch(fetcher: Fetcher, sha256: str) -> int:
    """Count how often another task runs during a download."""
    ticks = 0

    async def count(done: Callable[[], bool]) -> None:
        nonlocal ticks
        while not done():
            await trio.sleep(0)
            ticks += 1

    finished = False
    async with trio.open_nursery() as nursery:
        nursery.start_soon(count, lambda: finished)
        await fetcher.fetch(sha256)
        finished = True
    return ticks
