"""The feed between nodes, over streams in memory: catching up, failing over, bounds, pace."""

import random
from collections.abc import Iterator

import pytest
import trio
from cluster_support import CLUSTER_ID
from hypothesis import given, settings
from hypothesis import strategies as st
from replacing import ObjectPatcher
from trio.testing import MockClock, memory_stream_pair

from ringrift.node.net.link import Link, encode_frame
from ringrift.node.net.log_stream import SNAPSHOT_IDLE_TIMEOUT_S, LogStream
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import ReplicaStoppedError
from ringrift.wire import peer as p
from ringrift.wire.raft import Entry
from tests.node.fake_replica import FakeReplica
from tests.node.stream_network import (
    CLUSTER,
    END,
    TIMING,
    ObserverNode,
    count,
    open_stream_network,
    sample_entries,
)
from tests.node.virtual_clock import VirtualClock


@pytest.fixture
def entries() -> list[Entry]:
    return sample_entries()


async def test_a_follower_catches_up_and_keeps_up(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as place:
        source = FakeReplica(entries, 300)
        place.add_source("a", source)
        fed = place.add_observer("x", source)
        await place.connect(fed, "a")
        await trio.sleep(0.5)
        assert fed.observer.state.digest() == source.state.digest()
        assert fed.observer.leader_id == "a"
        assert count(fed, p.LogSnapshotChunk) == 0
        assert place.streams["a"].observers == {"x": 300}
        # The link breaks; the next one goes on from where it was.
        fed.links["a"].close()
        source.advance(450)
        await trio.sleep(0.5)
        assert fed.observer.applied_index == 300
        await place.connect(fed, "a")
        await trio.sleep(0.5)
        assert fed.observer.applied_index == 450
        assert count(fed, p.LogSnapshotChunk) == 0
        assert sum(len(m.entries) for m in fed.received if isinstance(m, p.LogBatch)) == 450
        # Somebody far behind takes a snapshot, and what follows it.
        source.compact()
        late = place.add_observer("y", source)
        await place.connect(late, "a")
        await trio.sleep(0.5)
        source.advance(500)
        await trio.sleep(0.5)
        assert late.observer.state.digest() == source.state.digest()
        assert count(late, p.LogSnapshotChunk) > 3
        assert sum(len(m.entries) for m in late.received if isinstance(m, p.LogBatch)) == 50
        assert place.streams["a"].observers == {"x": 500, "y": 500}


async def test_lag_term_and_leader_are_told_at_once_and_silence_is_noticed(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as place:
        source = FakeReplica(entries, 100)
        place.add_source("a", source)
        fed = place.add_observer("x", source)
        assert fed.observer.leader_id is None
        await place.connect(fed, "a")
        await trio.sleep(0.3)
        source.ahead = 7
        await trio.sleep(0.1)
        assert (fed.observer.commit_index, fed.observer.lag) == (107, 7)
        source.campaign(5, None)
        await trio.sleep(0.1)
        assert (fed.observer.term, fed.observer.leader_id) == (5, None)
        source.campaign(6, "b")
        await trio.sleep(0.1)
        assert (fed.observer.term, fed.observer.leader_id) == (6, "b")
        said = len(fed.received)
        await trio.sleep(10)
        assert fed.observer.leader_id == "b"
        assert 40 <= len(fed.received) - said <= 70
        fed.links["a"].close()
        await trio.sleep(TIMING.leader_timeout + 0.1)
        assert fed.observer.leader_id is None
        assert (fed.observer.term, fed.observer.lag) == (6, 7)


async def test_a_follower_feeds_others(autojump_clock: MockClock, entries: list[Entry]) -> None:
    async with open_stream_network() as place:
        source = FakeReplica(entries, 100)
        place.add_source("a", source)
        near = place.add_observer("x", source)
        place.add_source("x", near.observer)
        far = place.add_observer("y", source)
        await place.connect(near, "a")
        await place.connect(far, "x")
        await trio.sleep(0.5)
        source.advance(400)
        source.ahead = 1
        await trio.sleep(0.5)
        assert far.observer.state.digest() == source.state.digest()
        assert (far.observer.leader_id, far.observer.lag) == ("a", 1)
        assert far.observer.age_s <= 2 * TIMING.leader_timeout
        # The near one takes a snapshot, so the far one has to.
        near.links["a"].close()
        source.advance(500)
        source.compact()
        await place.connect(near, "a")
        await trio.sleep(0.5)
        assert far.observer.state.digest() == source.state.digest()
        assert count(far, p.LogSnapshotChunk) > 0
        # Two that feed each other cannot keep each other believing in a leader.
        place.add_source("y", far.observer)
        near.links["a"].close()
        await place.connect(near, "y")
        await trio.sleep(2 * TIMING.leader_timeout)
        assert near.observer.leader_id is None
        assert far.observer.leader_id is None


async def test_a_source_that_is_behind_does_no_harm_and_is_left_for_another(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as place:
        good, stale = FakeReplica(entries, 200), FakeReplica(entries, 100, leader=None)
        place.add_source("a", good)
        place.add_source("b", stale)
        fed = place.add_observer("x", good)
        await place.connect(fed, "a")
        await trio.sleep(0.3)
        await place.connect(fed, "b")
        fed.links["a"].close()
        await trio.sleep(1)
        assert fed.subscription.source is fed.links["b"]
        assert (fed.observer.applied_index, fed.observer.commit_index) == (200, 200)
        assert fed.observer.leader_id is None
        good.advance(250)
        await place.connect(fed, "a")
        await trio.sleep(3)
        assert fed.subscription.source is fed.links["a"]
        assert fed.observer.applied_index == 250
        assert fed.observer.leader_id == "a"


async def test_a_damaged_snapshot_is_refused_and_asked_for_again(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    class Damaging(FakeReplica):
        damages = 3

        def snapshot(self) -> Iterator[bytes]:
            for number, chunk in enumerate(super().snapshot()):
                if number == 2 and self.damages:
                    self.damages -= 1
                    yield chunk[:-1] + bytes([chunk[-1] ^ 1])
                else:
                    yield chunk

    async with open_stream_network() as place:
        source = Damaging(entries, 300)
        source.compact()
        place.add_source("a", source)
        fed = place.add_observer("x", source)
        await place.connect(fed, "a")
        await trio.sleep(SNAPSHOT_IDLE_TIMEOUT_S / 2)
        # The same damaged one again: a source that is no good is asked less and less often.
        assert fed.observer.applied_index == 0
        assert 5 <= sum(m.opening for m in fed.received if isinstance(m, p.LogBatch)) <= 8
        for _ in range(Damaging.damages):
            source.advance(source.applied_index + 1)
            source.compact()
            await trio.sleep(15)
        assert source.damages == 0
        assert fed.observer.state.digest() == source.state.digest()
        source.advance(400)
        await trio.sleep(0.5)
        assert fed.observer.state.digest() == source.state.digest()
        assert place.streams["a"]._snapshot is not None  # pyright: ignore[reportPrivateUsage]
        await trio.sleep(2 * SNAPSHOT_IDLE_TIMEOUT_S)
        assert place.streams["a"]._snapshot is None  # pyright: ignore[reportPrivateUsage]


async def test_a_slow_follower_holds_up_nobody_and_costs_little(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    class Slow(Observer):
        async def take(self, message: p.LogBatch | p.LogSnapshotChunk) -> None:
            await trio.sleep(0.5)
            await super().apply(message)

    async with open_stream_network() as place:
        source = FakeReplica(entries)
        place.add_source("a", source)
        quick = place.add_observer("x", source)
        slow = ObserverNode("y", Slow(CLUSTER_ID, VirtualClock(), TIMING.leader_timeout))
        place.nursery.start_soon(slow.subscription.run)
        await place.connect(quick, "a")
        await place.connect(slow, "a")
        for _ in range(500):
            source.advance(source.applied_index + 1)
            await trio.sleep(0.02)
            assert len(slow.subscription._heard) <= p.MAX_UNACKED_MESSAGES  # pyright: ignore[reportPrivateUsage]
        await trio.sleep(0.1)
        assert quick.observer.applied_index == 500
        assert slow.observer.applied_index < 450
        await trio.sleep(20)
        assert slow.observer.state.digest() == source.state.digest()
        assert count(quick, p.LogBatch) > 2 * count(slow, p.LogBatch)


async def test_a_follower_that_reads_nothing_is_sent_little(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    source = FakeReplica(entries, 300)
    source.compact()
    near, _ = memory_stream_pair()
    link = Link(near, CLUSTER, "x", VirtualClock(), dialled=False)
    feeder = LogStream(source, CLUSTER, VirtualClock(), TIMING)
    feeder.subscribe(link, p.Subscribe(0))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(feeder.run)
        for upto in range(300, END):
            source.advance(upto)
            await trio.sleep(0.1)
        feeding_it = feeder._subscribers["x"]  # pyright: ignore[reportPrivateUsage]
        assert feeding_it._sent <= p.MAX_UNACKED_MESSAGES  # pyright: ignore[reportPrivateUsage]
        # It asks again (and again), and is answered anew.
        feeder.subscribe(link, p.Subscribe(source.applied_index))
        feeder.subscribe(link, p.Subscribe(source.applied_index - 1))
        await trio.sleep(0.1)
        assert feeder.observers == {"x": source.applied_index}
        assert feeding_it._sent in (2, 3)  # pyright: ignore[reportPrivateUsage]
        # Another link of the same peer takes its place.
        other = Link(near, CLUSTER, "x", VirtualClock(), dialled=False)
        feeder.acknowledge(other, p.LogAck(1))
        feeder.subscribe(other, p.Subscribe(5))
        await trio.sleep(0.1)
        assert len(feeder.observers) == 1
        nursery.cancel_scope.cancel()


async def test_a_snapshot_too_old_to_go_on_from_gives_way_to_another(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as place:
        source = FakeReplica(entries, 300)
        source.compact()
        place.add_source("a", source)
        fed = place.add_observer("x", source)
        hear = fed.subscription.receive
        others = 0

        def overtaken(link: Link, message: p.LogBatch | p.LogSnapshotChunk) -> None:
            nonlocal others
            if isinstance(message, p.LogSnapshotChunk) and message.number == 1 and others < 2:
                others += 1
                source.advance(source.applied_index + 10)
                source.compact()
            hear(link, message)

        fed.subscription.receive = overtaken
        await place.connect(fed, "a")
        await trio.sleep(1)
        assert others == 2
        assert source.applied_index == 320
        assert fed.observer.state.digest() == source.state.digest()


async def test_followers_share_snapshots_and_frames(
    autojump_clock: MockClock, entries: list[Entry], instead: ObjectPatcher
) -> None:
    packed = 0

    def counting(incarnation: bytes, message: p.PeerMessage) -> bytes:
        nonlocal packed
        packed += isinstance(message, p.LogBatch | p.LogSnapshotChunk)
        return encode_frame(incarnation, message)

    instead(encode_frame, counting)
    async with open_stream_network() as place:
        source = FakeReplica(entries, 300)
        source.compact()
        place.add_source("a", source)
        everybody = [place.add_observer(f"x{number}", source) for number in range(20)]
        for fed in everybody:
            await place.connect(fed, "a")
        await trio.sleep(1)
        parts = count(everybody[0], p.LogSnapshotChunk)
        assert packed < parts + 60
        packed = 0
        for _ in range(50):
            source.advance(source.applied_index + 1)
            await trio.sleep(0.02)
        await trio.sleep(0.1)
        assert {fed.observer.applied_index for fed in everybody} == {350}
        assert packed < 100


async def test_a_stopped_source_ends_its_feeds(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    source = FakeReplica(entries, 10)
    feeder = LogStream(source, CLUSTER, VirtualClock(), TIMING)
    with pytest.raises(ExceptionGroup) as ended:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(feeder.run)
            await trio.sleep(1)
            source.window.close()
            await trio.sleep(1)
    assert ended.group_contains(ReplicaStoppedError, depth=1)


async def test_a_source_that_sends_more_than_is_asked_for_is_left(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as place:
        source = FakeReplica(entries, 10)
        place.add_source("a", source)
        fed = place.add_observer("x", source)
        await place.connect(fed, "a")
        await trio.sleep(0.3)
        link = fed.links["a"]
        for _ in range(3 * p.MAX_UNACKED_MESSAGES):
            fed.subscription.receive(link, p.LogBatch((), 10, 1, "a"))
        await trio.sleep(0.01)
        assert fed.subscription.source is None
        await trio.sleep(1)
        assert fed.subscription.source is link


@settings(max_examples=25)
@given(seed=st.integers(0, 2**32))
def test_sources_and_links_may_end_at_any_moment(seed: int) -> None:
    rng = random.Random(seed)
    every = sample_entries()[:300]

    async def live() -> None:
        async with open_stream_network() as place:
            sources = {name: FakeReplica(every, 50) for name in "abc"}
            for name, source in sources.items():
                place.add_source(name, source)
            fed = place.add_observer("x", sources["a"])
            seen: list[int] = []
            for _ in range(30):
                for name, source in sources.items():
                    if rng.random() < 0.5:
                        source.advance(source.applied_index + rng.randint(0, 30))
                    if rng.random() < 0.2:
                        source.compact()
                    if name in fed.links and rng.random() < 0.5:
                        fed.links[name].close()
                    elif name not in fed.links:
                        await place.connect(fed, name)
                await trio.sleep(rng.choice([0.0, 0.001, 0.1, 0.5]))
                seen.append(fed.observer.applied_index)
            assert seen == sorted(seen)
            await trio.sleep(0.01)
            for name, source in sources.items():
                source.advance(END)
                if name not in fed.links:
                    await place.connect(fed, name)
            with trio.move_on_after(12):
                while fed.observer.applied_index < len(every):
                    await trio.sleep(0.1)
            assert fed.observer.state.digest() == sources["a"].state.digest()

    trio.run(live, clock=MockClock(autojump_threshold=0))
