"""In-memory links: ordering, priorities, queue limits, timeouts and errors."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from ringrift.node.net.link import IDLE_TIMEOUT_S, Link, LinkError, encode_frame
from ringrift.wire import peer as p
from ringrift.wire.raft import TimeoutNow
from tests.support.node.virtual_clock import VirtualClock

CLUSTER = bytes(16)
HELLO = {name: p.Hello(name, 1, "0", 1) for name in "ab"}


def make_link_pair() -> tuple[Link, Link, trio.abc.Stream, trio.abc.Stream]:
    one, other = memory_stream_pair()
    clock = VirtualClock()
    return (
        Link(one, CLUSTER, "b", clock, dialled=True),
        Link(other, CLUSTER, "a", clock, dialled=False),
        one,
        other,
    )


@asynccontextmanager
async def run_link_pair() -> AsyncIterator[tuple[Link, Link, list[p.PeerMessage]]]:
    """Yield two connected links and the messages that the second receives."""
    a, b, _, _ = make_link_pair()
    received: list[p.PeerMessage] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.handshake, HELLO["a"])
        await b.handshake(HELLO["b"])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.run, lambda _: None)
        nursery.start_soon(b.run, received.append)
        yield a, b, received
        nursery.cancel_scope.cancel()


async def test_messages_arrive_in_order(autojump_clock: MockClock) -> None:
    async with run_link_pair() as (a, b, received):
        assert a.hello == HELLO["b"]
        assert b.hello == HELLO["a"]
        for number in range(500):
            assert a.send(p.Barrier(number))
        await trio.sleep(0.1)
        assert received == [p.Barrier(number) for number in range(500)]


async def test_messages_are_prioritized_and_dropped_when_queue_is_full(
    autojump_clock: MockClock,
) -> None:
    a, b, _, _ = make_link_pair()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.handshake, HELLO["a"])
        await b.handshake(HELLO["b"])
    sent = 0
    while a.send(p.Propose(sent, 1, 1, bytes(100_000))):
        sent += 1
    assert sent == 11
    assert not a.send(p.Barrier(1))
    assert a.dropped == 2
    assert a.send(p.LogSnapshotChunk(True, b""))
    assert a.send(p.Consensus(TimeoutNow(1)))
    received: list[p.PeerMessage] = []
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.run, lambda _: None)
        nursery.start_soon(b.run, received.append)
        await trio.sleep(0.1)
        nursery.cancel_scope.cancel()
    assert received[:2] == [p.Consensus(TimeoutNow(1)), p.LogSnapshotChunk(True, b"")]
    assert len(received) == 2 + sent


async def test_log_frames_wait_for_queue_space(autojump_clock: MockClock) -> None:
    async with run_link_pair() as (a, _, received):
        for _ in range(40):
            await a.send_log_frame(encode_frame(CLUSTER, p.LogSnapshotChunk(False, bytes(200_000))))
        await trio.sleep(0.1)
        assert len(received) == 40
        assert a.dropped == 0


async def test_keepalives_hold_an_idle_link_open(autojump_clock: MockClock) -> None:
    async with run_link_pair() as (a, _, received):
        await trio.sleep(100)
        assert received == []
        assert a.send(p.Barrier(1))
        await trio.sleep(1)
        assert received == [p.Barrier(1)]


async def test_silent_peer_times_out(autojump_clock: MockClock) -> None:
    a, _, _, other = make_link_pair()
    await other.send_all(encode_frame(CLUSTER, HELLO["b"]))
    await a.handshake(HELLO["a"])
    began = trio.current_time()
    with pytest.raises(LinkError, match="silent for 20 s"):
        await a.run(lambda _: None)
    assert trio.current_time() - began == pytest.approx(IDLE_TIMEOUT_S)


async def test_invalid_frame_or_eof_raises_link_error(autojump_clock: MockClock) -> None:
    a, _, _, other = make_link_pair()
    await other.send_all(encode_frame(CLUSTER, HELLO["b"]))
    await a.handshake(HELLO["a"])
    await other.send_all(encode_frame(bytes(15) + b"x", p.KeepAlive()))
    with pytest.raises(LinkError, match=r"cluster ID"):
        await a.run(lambda _: None)

    a, _, _, other = make_link_pair()
    await other.send_all(encode_frame(CLUSTER, HELLO["b"]))
    await a.handshake(HELLO["a"])
    await other.aclose()
    with pytest.raises(LinkError, match=r"the connection"):
        await a.run(lambda _: None)


async def test_handshake_rejects_invalid_or_missing_hello(autojump_clock: MockClock) -> None:
    a, _, _, other = make_link_pair()
    await other.send_all(encode_frame(CLUSTER, p.Hello("c", 1, "0", 1)))
    with pytest.raises(LinkError, match="node ID"):
        await a.handshake(HELLO["a"])
    a, _, _, other = make_link_pair()
    await other.send_all(encode_frame(CLUSTER, p.KeepAlive()))
    with pytest.raises(LinkError, match="node ID"):
        await a.handshake(HELLO["a"])
    a, _, _, other = make_link_pair()
    with pytest.raises(LinkError, match="within 10 s"):
        await a.handshake(HELLO["a"])


async def test_disconnect_during_handshake_raises_link_error(
    autojump_clock: MockClock,
) -> None:
    a, _, near, _ = make_link_pair()
    await near.aclose()
    with pytest.raises(LinkError, match="connection to b"):
        await a.handshake(HELLO["a"])


async def test_local_close_does_not_raise(autojump_clock: MockClock) -> None:
    a, _, _, other = make_link_pair()
    await other.send_all(encode_frame(CLUSTER, HELLO["b"]))
    await a.handshake(HELLO["a"])
    async with trio.open_nursery() as nursery:
        nursery.start_soon(a.run, lambda _: None)
        await trio.sleep(1)
        a.close()
