"""Queries between nodes, directly and through relays."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from ringrift.node.net import queries as q
from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.queries import NodeQueries
from ringrift.node.net.query_channel import WINDOW_BYTES
from ringrift.wire import peer as p
from ringrift.wire.http.requests import RequestError
from tests.support.node.virtual_clock import VirtualClock

RELAYS = {"nat-1": ("a", "b"), "nat-2": ("c", "d")}


class QueryNetwork:
    """A full mesh of four nodes, and two nodes behind NAT that have no relay in common."""

    def __init__(self, nursery: trio.Nursery, old: tuple[str, ...]) -> None:
        self.nursery, self.old = nursery, old
        self.links: dict[tuple[str, str], Link] = {}
        self.received: dict[str, list[p.PeerMessage]] = {}
        self.frozen: set[str] = set()
        self.nodes = {name: self._create_node(name) for name in (*"abcd", *RELAYS)}

    def _create_node(self, name: str) -> NodeQueries:
        async def echo(body: bytes) -> bytes:
            return body or name.encode()

        async def hang(body: bytes) -> bytes:
            await trio.sleep_forever()
            return b""

        node = NodeQueries(name, VirtualClock(), lambda other: RELAYS.get(other, ()))
        node.register("echo", echo)
        node.register("hang", hang)
        self.received[name] = []
        return node

    async def connect(self, *names: str) -> None:
        async with trio.open_nursery() as handshakes:
            for me, peer, stream in zip(names, names[::-1], memory_stream_pair(), strict=True):
                link = self.links[me, peer] = Link(
                    stream, bytes(16), peer, VirtualClock(), dialled=me < peer
                )
                protocol = p.QUERY_PROTOCOL - (me in self.old)
                handshakes.start_soon(link.handshake, p.Hello(me, 1, "0", protocol))
        for me, peer in (names, names[::-1]):
            self.nodes[me].on_connected(self.links[me, peer])
            self.nursery.start_soon(self._run_link, me, self.links[me, peer])

    async def _run_link(self, me: str, link: Link) -> None:
        def receive(message: p.PeerMessage) -> None:
            self.received[me].append(message)
            if isinstance(message, p.QueryChunk | p.QueryAck) and me not in self.frozen:
                self.nodes[me].receive(self.nursery, link, message)

        with suppress(LinkError):
            await link.run(receive)
        self.nodes[me].on_disconnected(link.peer)
        await link.close_stream()

    async def disconnect(self, me: str, *peers: str) -> None:
        for peer in peers:
            self.links[me, peer].close()
        await trio.sleep(0.1)

    async def fail(self, source: str, target: str, topic: str = "echo") -> RequestError:
        with pytest.raises(RequestError) as caught:
            await self.nodes[source].request(target, topic, b"")
        return caught.value


@asynccontextmanager
async def open_network(old: tuple[str, ...] = ()) -> AsyncIterator[QueryNetwork]:
    async with trio.open_nursery() as nursery:
        network = QueryNetwork(nursery, old)
        for pair in ("ab", "ac", "ad", "bc", "bd", "cd"):
            await network.connect(*pair)
        for name, relays in RELAYS.items():
            for relay in relays:
                await network.connect(name, relay)
        yield network
        nursery.cancel_scope.cancel()


async def test_every_node_reaches_every_node(autojump_clock: MockClock) -> None:
    async with open_network() as network:
        for source in network.nodes.values():
            for target in network.nodes:
                assert await source.request(target, "echo", b"") == target.encode()


async def test_largest_body_crosses_two_relays(autojump_clock: MockClock) -> None:
    body = bytes(range(256)) * (q.MAX_BODY_BYTES // 256)
    async with open_network() as network:
        assert await network.nodes["nat-1"].request("nat-2", "echo", body) == body
        with pytest.raises(RequestError) as caught:
            await network.nodes["nat-1"].request("nat-2", "echo", body + b"!")
        assert caught.value.status == 413


@pytest.mark.extended
@pytest.mark.parametrize(
    "broken", [("nat-2", "c"), ("nat-2", "d"), ("a", "c", "d"), ("b", "c", "d")]
)
async def test_query_avoids_broken_links(
    autojump_clock: MockClock, broken: tuple[str, ...]
) -> None:
    async with open_network() as network:
        await network.disconnect(*broken)
        for source in network.nodes.values():
            for target in network.nodes:
                assert await source.request(target, "echo", b"") == target.encode()


async def test_unreachable_node_fails_immediately(autojump_clock: MockClock) -> None:
    async with open_network() as network:
        await network.disconnect("nat-2", "c", "d")
        started = trio.current_time()
        for source, target in (("nat-1", "nat-2"), ("a", "nat-2"), ("nat-2", "a"), ("a", "absent")):
            error = await network.fail(source, target)
            assert (error.status, error.code) == (502, q.UNREACHABLE)
        assert trio.current_time() == started


async def test_disconnect_fails_pending_query(autojump_clock: MockClock) -> None:
    async with open_network() as network:
        network.nursery.start_soon(network.disconnect, "b", "a")
        assert (await network.fail("a", "b", "hang")).status == 502


async def test_slow_node_times_out(autojump_clock: MockClock) -> None:
    async with open_network() as network:
        for target in ("nat-1", "a", "nat-2"):
            started = trio.current_time()
            error = await network.fail("nat-1", target, "hang")
            assert (error.status, error.code) == (504, q.TIMED_OUT)
            assert trio.current_time() - started == pytest.approx(q.TIMEOUT_S)


async def test_older_nodes_never_receive_query_messages(autojump_clock: MockClock) -> None:
    async with open_network(old=("a", "c")) as network:
        assert await network.nodes["nat-1"].request("nat-2", "echo", b"") == b"nat-2"
        for source in ("b", "nat-1", "nat-2"):
            error = await network.fail(source, "c")
            assert (error.status, error.code) == (501, q.TOO_OLD)
        await network.disconnect("nat-1", "b")
        assert (await network.fail("nat-1", "d")).code == q.NO_RELAY
        assert (await network.fail("d", "nat-1")).status in (501, 502)
        assert network.received["a"] == network.received["c"] == []


async def test_handler_errors_reach_the_requester(autojump_clock: MockClock) -> None:
    async def reject(body: bytes) -> bytes:
        raise RequestError(404, "No such job\x1b[2J" + "x" * 600, "no_job")

    async def crash(body: bytes) -> bytes:
        raise ValueError("private detail")

    async def overflow(body: bytes) -> bytes:
        return bytes(q.MAX_BODY_BYTES + 1)

    async with open_network() as network:
        for handler in (reject, crash, overflow):
            network.nodes["nat-2"].register(handler.__name__, handler)
        error = await network.fail("nat-1", "nat-2", "reject")
        assert (error.status, error.code) == (404, "no_job")
        assert str(error).startswith("No such job") and str(error).isprintable()
        error = await network.fail("nat-1", "nat-2", "crash")
        assert error.status == 500 and "private" not in str(error)
        assert (await network.fail("nat-1", "nat-2", "overflow")).status == 500
        assert (await network.fail("nat-1", "nat-2", "absent")).status == 501
        assert await network.nodes["nat-1"].request("nat-2", "echo", b"") == b"nat-2"


@pytest.mark.extended
async def test_concurrent_queries_are_limited(autojump_clock: MockClock) -> None:
    async with open_network() as network:
        async with trio.open_nursery() as nursery:
            for _ in range(q.MAX_OWN_QUERIES):
                nursery.start_soon(network.fail, "a", "b", "hang")
            await trio.sleep(1)
            assert (await network.fail("a", "c")).code == q.BUSY
            assert await network.nodes["c"].request("b", "echo", b"") == b"b"
            nursery.cancel_scope.cancel()
        assert (await network.fail("a", "b")).code == q.BUSY  # Its handlers are still running.
        await trio.sleep(q.TIMEOUT_S)
        assert await network.nodes["a"].request("b", "echo", b"") == b"b"


async def test_other_traffic_waits_behind_at_most_one_window(autojump_clock: MockClock) -> None:
    async with open_network() as network:
        network.frozen.add("b")
        with trio.move_on_after(1):
            await network.nodes["a"].request("b", "echo", bytes(q.MAX_BODY_BYTES))
        network.links["a", "b"].send(p.Barrier(1))
        await trio.sleep(0.1)
        *chunks, last = network.received["b"]
        assert last == p.Barrier(1)
        assert sum(len(it.data) for it in chunks if isinstance(it, p.QueryChunk)) == WINDOW_BYTES


@pytest.mark.parametrize(
    "chunks",
    [[p.QueryChunk(b"\xc1", True)], [p.QueryChunk(bytes(p.MAX_QUERY_CHUNK_BYTES), False)] * 40],
    ids=["malformed", "oversized"],
)
async def test_invalid_query_closes_only_its_link(
    autojump_clock: MockClock, chunks: list[p.QueryChunk]
) -> None:
    async with open_network() as network:
        for chunk in chunks:
            network.links["nat-1", "a"].send(chunk)
        await network.disconnect("nat-1", "b")
        assert (await network.fail("nat-1", "a")).status == 502
        assert await network.nodes["b"].request("a", "echo", b"") == b"a"
