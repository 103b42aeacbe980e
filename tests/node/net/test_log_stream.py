"""Log streaming over in-memory links: catch-up, failover and flow control."""

import random
from collections.abc import Iterator

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from trio.testing import MockClock, memory_stream_pair

from ringrift.node.net.link import Link, encode_frame
from ringrift.node.net.log_stream import SNAPSHOT_IDLE_TIMEOUT_S, LogStream
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import ReplicaStoppedError
from ringrift.wire import peer as p
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import CLUSTER_ID
from tests.support.node.fake_replica import FakeReplica
from tests.support.node.net.stream_network import (
    CLUSTER,
    END,
    TIMING,
    ObserverNode,
    count,
    open_stream_network,
    sample_entries,
)
from tests.support.node.virtual_clock import VirtualClock
from tests.support.replacing import ObjectPatcher


@pytest.fixture
def entries() -> list[Entry]:
    return sample_entries()


@pytest.mark.extended
async def test_observer_catches_up_from_log_or_snapshot(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as network:
        source = FakeReplica(entries, 300)
        network.add_source("a", source)
        node = network.add_observer("x", source)
        await network.connect(node, "a")
        await trio.sleep(0.5)
        assert node.observer.state.digest() == source.state.digest()
        assert node.observer.leader_id == "a"
        assert count(node, p.LogSnapshotChunk) == 0
        assert network.streams["a"].observers == {"x": 300}
        # After a reconnect, the stream resumes from the last applied entry.
        node.links["a"].close()
        source.advance(450)
        await trio.sleep(0.5)
        assert node.observer.applied_index == 300
        await network.connect(node, "a")
        await trio.sleep(0.5)
        assert node.observer.applied_index == 450
        assert count(node, p.LogSnapshotChunk) == 0
        assert sum(len(m.entries) for m in node.received if isinstance(m, p.LogBatch)) == 450
        # An observer that is too far behind receives a snapshot, then the later entries.
        source.compact()
        late = network.add_observer("y", source)
        await network.connect(late, "a")
        await trio.sleep(0.5)
        source.advance(500)
        await trio.sleep(0.5)
        assert late.observer.state.digest() == source.state.digest()
        assert count(late, p.LogSnapshotChunk) > 3
        assert sum(len(m.entries) for m in late.received if isinstance(m, p.LogBatch)) == 50
        assert network.streams["a"].observers == {"x": 500, "y": 500}


async def test_observer_tracks_lag_term_and_leader(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as network:
        source = FakeReplica(entries, 100)
        network.add_source("a", source)
        node = network.add_observer("x", source)
        assert node.observer.leader_id is None
        await network.connect(node, "a")
        await trio.sleep(0.3)
        source.ahead = 7
        await trio.sleep(0.1)
        assert (node.observer.commit_index, node.observer.lag) == (107, 7)
        source.campaign(5, None)
        await trio.sleep(0.1)
        assert (node.observer.term, node.observer.leader_id) == (5, None)
        source.campaign(6, "b")
        await trio.sleep(0.1)
        assert (node.observer.term, node.observer.leader_id) == (6, "b")
        before = len(node.received)
        await trio.sleep(10)
        assert node.observer.leader_id == "b"
        assert 40 <= len(node.received) - before <= 70
        node.links["a"].close()
        await trio.sleep(TIMING.leader_timeout + 0.1)
        assert node.observer.leader_id is None
        assert (node.observer.term, node.observer.lag) == (6, 7)


@pytest.mark.extended
async def test_observer_relays_the_log(autojump_clock: MockClock, entries: list[Entry]) -> None:
    async with open_stream_network() as network:
        source = FakeReplica(entries, 100)
        network.add_source("a", source)
        near = network.add_observer("x", source)
        network.add_source("x", near.observer)
        far = network.add_observer("y", source)
        await network.connect(near, "a")
        await network.connect(far, "x")
        await trio.sleep(0.5)
        source.advance(400)
        source.ahead = 1
        await trio.sleep(0.5)
        assert far.observer.state.digest() == source.state.digest()
        assert (far.observer.leader_id, far.observer.lag) == ("a", 1)
        assert far.observer.age_s <= 2 * TIMING.leader_timeout
        # When the relay installs a snapshot, its subscriber needs one too.
        near.links["a"].close()
        source.advance(500)
        source.compact()
        await network.connect(near, "a")
        await trio.sleep(0.5)
        assert far.observer.state.digest() == source.state.digest()
        assert count(far, p.LogSnapshotChunk) > 0
        # Observers subscribed to each other must still notice that the leader is gone.
        network.add_source("y", far.observer)
        near.links["a"].close()
        await network.connect(near, "y")
        await trio.sleep(2 * TIMING.leader_timeout)
        assert near.observer.leader_id is None
        assert far.observer.leader_id is None


async def test_observer_switches_away_from_stale_source(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as network:
        good, stale = FakeReplica(entries, 200), FakeReplica(entries, 100, leader=None)
        network.add_source("a", good)
        network.add_source("b", stale)
        node = network.add_observer("x", good)
        await network.connect(node, "a")
        await trio.sleep(0.3)
        await network.connect(node, "b")
        node.links["a"].close()
        await trio.sleep(1)
        assert node.subscription.source is node.links["b"]
        assert (node.observer.applied_index, node.observer.commit_index) == (200, 200)
        assert node.observer.leader_id is None
        good.advance(250)
        await network.connect(node, "a")
        await trio.sleep(3)
        assert node.subscription.source is node.links["a"]
        assert node.observer.applied_index == 250
        assert node.observer.leader_id == "a"


@pytest.mark.extended
async def test_corrupt_snapshot_is_rejected_and_requested_again(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    class CorruptingReplica(FakeReplica):
        damages = 3

        def snapshot(self) -> Iterator[bytes]:
            for number, chunk in enumerate(super().snapshot()):
                if number == 2 and self.damages:
                    self.damages -= 1
                    yield chunk[:-1] + bytes([chunk[-1] ^ 1])
                else:
                    yield chunk

    async with open_stream_network() as network:
        source = CorruptingReplica(entries, 300)
        source.compact()
        network.add_source("a", source)
        node = network.add_observer("x", source)
        await network.connect(node, "a")
        await trio.sleep(SNAPSHOT_IDLE_TIMEOUT_S / 2)
        # The source keeps sending the same corrupt snapshot, so the observer backs off.
        assert node.observer.applied_index == 0
        assert 5 <= sum(m.opening for m in node.received if isinstance(m, p.LogBatch)) <= 8
        for _ in range(CorruptingReplica.damages):
            source.advance(source.applied_index + 1)
            source.compact()
            await trio.sleep(15)
        assert source.damages == 0
        assert node.observer.state.digest() == source.state.digest()
        source.advance(400)
        await trio.sleep(0.5)
        assert node.observer.state.digest() == source.state.digest()
        assert network.streams["a"]._snapshot is not None  # pyright: ignore[reportPrivateUsage]
        await trio.sleep(2 * SNAPSHOT_IDLE_TIMEOUT_S)
        assert network.streams["a"]._snapshot is None  # pyright: ignore[reportPrivateUsage]


@pytest.mark.extended
async def test_slow_observer_does_not_delay_others(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    class SlowObserver(Observer):
        async def apply(self, message: p.LogBatch | p.LogSnapshotChunk) -> None:
            await trio.sleep(0.5)
            await super().apply(message)

    async with open_stream_network() as network:
        source = FakeReplica(entries)
        network.add_source("a", source)
        quick = network.add_observer("x", source)
        slow = ObserverNode("y", SlowObserver(CLUSTER_ID, VirtualClock(), TIMING.leader_timeout))
        network.nursery.start_soon(slow.subscription.run)
        await network.connect(quick, "a")
        await network.connect(slow, "a")
        for _ in range(500):
            source.advance(source.applied_index + 1)
            await trio.sleep(0.02)
            assert len(slow.subscription._inbox) <= p.MAX_UNACKED_MESSAGES  # pyright: ignore[reportPrivateUsage]
        await trio.sleep(0.1)
        assert quick.observer.applied_index == 500
        assert slow.observer.applied_index < 450
        await trio.sleep(20)
        assert slow.observer.state.digest() == source.state.digest()
        assert count(quick, p.LogBatch) > 2 * count(slow, p.LogBatch)


@pytest.mark.extended
async def test_unacknowledged_messages_are_limited(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    source = FakeReplica(entries, 300)
    source.compact()
    near, _ = memory_stream_pair()
    link = Link(near, CLUSTER, "x", VirtualClock(), dialled=False)
    stream = LogStream(source, CLUSTER, VirtualClock(), TIMING)
    stream.subscribe(link, p.Subscribe(0))
    async with trio.open_nursery() as nursery:
        nursery.start_soon(stream.run)
        for upto in range(300, END):
            source.advance(upto)
            await trio.sleep(0.1)
        subscriber = stream._subscribers["x"]  # pyright: ignore[reportPrivateUsage]
        assert subscriber._sent <= p.MAX_UNACKED_MESSAGES  # pyright: ignore[reportPrivateUsage]
        # Each new subscription restarts the stream.
        stream.subscribe(link, p.Subscribe(source.applied_index))
        stream.subscribe(link, p.Subscribe(source.applied_index - 1))
        await trio.sleep(0.1)
        assert stream.observers == {"x": source.applied_index}
        assert subscriber._sent in (2, 3)  # pyright: ignore[reportPrivateUsage]
        # A new link from the same peer replaces the old link.
        other = Link(near, CLUSTER, "x", VirtualClock(), dialled=False)
        stream.acknowledge(other, p.LogAck(1))
        stream.subscribe(other, p.Subscribe(5))
        await trio.sleep(0.1)
        assert len(stream.observers) == 1
        nursery.cancel_scope.cancel()


async def test_outdated_snapshot_is_replaced_during_transfer(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as network:
        source = FakeReplica(entries, 300)
        source.compact()
        network.add_source("a", source)
        node = network.add_observer("x", source)
        receive = node.subscription.receive
        compactions = 0

        def compact_and_receive(link: Link, message: p.LogBatch | p.LogSnapshotChunk) -> None:
            nonlocal compactions
            if isinstance(message, p.LogSnapshotChunk) and message.number == 1 and compactions < 2:
                compactions += 1
                source.advance(source.applied_index + 10)
                source.compact()
            receive(link, message)

        node.subscription.receive = compact_and_receive
        await network.connect(node, "a")
        await trio.sleep(1)
        assert compactions == 2
        assert source.applied_index == 320
        assert node.observer.state.digest() == source.state.digest()


@pytest.mark.extended
async def test_observers_share_encoded_snapshots_and_frames(
    autojump_clock: MockClock, entries: list[Entry], instead: ObjectPatcher
) -> None:
    packed = 0

    def count_and_encode(cluster_id: bytes, message: p.PeerMessage) -> bytes:
        nonlocal packed
        packed += isinstance(message, p.LogBatch | p.LogSnapshotChunk)
        return encode_frame(cluster_id, message)

    instead(encode_frame, count_and_encode)
    async with open_stream_network() as network:
        source = FakeReplica(entries, 300)
        source.compact()
        network.add_source("a", source)
        observers = [network.add_observer(f"x{number}", source) for number in range(20)]
        for node in observers:
            await network.connect(node, "a")
        await trio.sleep(1)
        parts = count(observers[0], p.LogSnapshotChunk)
        assert packed < parts + 60
        packed = 0
        for _ in range(50):
            source.advance(source.applied_index + 1)
            await trio.sleep(0.02)
        await trio.sleep(0.1)
        assert {node.observer.applied_index for node in observers} == {350}
        assert packed < 100


async def test_stream_stops_with_its_replica(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    source = FakeReplica(entries, 10)
    stream = LogStream(source, CLUSTER, VirtualClock(), TIMING)
    with pytest.raises(ExceptionGroup) as ended:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stream.run)
            await trio.sleep(1)
            source.window.close()
            await trio.sleep(1)
    assert ended.group_contains(ReplicaStoppedError, depth=1)


async def test_source_exceeding_flow_control_window_is_dropped(
    autojump_clock: MockClock, entries: list[Entry]
) -> None:
    async with open_stream_network() as network:
        source = FakeReplica(entries, 10)
        network.add_source("a", source)
        node = network.add_observer("x", source)
        await network.connect(node, "a")
        await trio.sleep(0.3)
        link = node.links["a"]
        for _ in range(3 * p.MAX_UNACKED_MESSAGES):
            node.subscription.receive(link, p.LogBatch((), 10, 1, "a"))
        await trio.sleep(0.01)
        assert node.subscription.source is None
        await trio.sleep(1)
        assert node.subscription.source is link


@pytest.mark.extended
@settings(max_examples=25)
@given(seed=st.integers(0, 2**32))
def test_observer_converges_despite_random_disconnects(seed: int) -> None:
    rng = random.Random(seed)
    every = sample_entries()[:300]

    async def run_scenario() -> None:
        async with open_stream_network() as network:
            sources = {name: FakeReplica(every, 50) for name in "abc"}
            for name, source in sources.items():
                network.add_source(name, source)
            node = network.add_observer("x", sources["a"])
            seen: list[int] = []
            for _ in range(30):
                for name, source in sources.items():
                    if rng.random() < 0.5:
                        source.advance(source.applied_index + rng.randint(0, 30))
                    if rng.random() < 0.2:
                        source.compact()
                    if name in node.links and rng.random() < 0.5:
                        node.links[name].close()
                    elif name not in node.links:
                        await network.connect(node, name)
                await trio.sleep(rng.choice([0.0, 0.001, 0.1, 0.5]))
                seen.append(node.observer.applied_index)
            assert seen == sorted(seen)
            await trio.sleep(0.01)
            for name, source in sources.items():
                source.advance(END)
                if name not in node.links:
                    await network.connect(node, name)
            with trio.move_on_after(12):
                while node.observer.applied_index < len(every):
                    await trio.sleep(0.1)
            assert node.observer.state.digest() == sources["a"].state.digest()

    trio.run(run_scenario, clock=MockClock(autojump_threshold=0))
