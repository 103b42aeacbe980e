"""A single voter: batching, durability, restarts, feeds, snapshots and errors."""

import random
from collections.abc import Callable
from pathlib import Path
from unittest.mock import Mock

import pytest
import trio
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.base.disk import Disk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Done, Queued, SessionOpened
from ringrift.cluster.state.sessions import WINDOW
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.proposer import Proposer, SessionLostError
from ringrift.node.raft.replica import CommitResult, FeedBehindError, ReplicaStoppedError
from ringrift.node.raft.voter import Limits, Voter
from ringrift.node.raft.voter_core import SnapshotPolicy
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.services.replica import ReplicaRunner
from ringrift.settings.directory import NodePaths
from ringrift.sim.disk import DiskHandle, MemoryDisk
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, SELFPLAY
from tests.support.node.context import fake_context
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.node.virtual_clock import VirtualClock
from tests.support.replacing import ConstantPatcher

pytestmark = pytest.mark.usefixtures("newest_format")

ADD = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=3, timeout_s=60)


class CountingDisk(MemoryDisk):
    """A disk that counts log fsyncs and can be made to fail them."""

    def __init__(self, seed: int = 0) -> None:
        super().__init__(random.Random(seed))
        self.syncs = 0
        self.broken = False

    def fsync(self, name: str) -> None:
        if self.broken:
            raise OSError(5, "Input/output error")
        self.syncs += name.endswith(".log")
        super().fsync(name)


async def run_with_delay[T](call: Callable[[], T]) -> T:
    """Run a call after a virtual delay, so that proposals queue up behind it."""
    await trio.sleep(0.01)
    return call()


async def open_voter(
    disk: Disk, snapshot_every: int = 5_000, kept: int = 1_000, **limits: int
) -> Voter:
    limited = Limits(
        snapshot_policy=SnapshotPolicy(entries=snapshot_every, trailing_entries=kept), **limits
    )
    return await open_single_voter(
        disk, VirtualClock(), run_with_delay, node_id="n", cluster_id=CLUSTER_ID, limits=limited
    )


async def open_session(replica: Voter, boot: int = 1) -> Proposer:
    session = Proposer(replica, VirtualClock(), "n", boot)
    await session.propose(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    return session


async def test_concurrent_proposals_share_an_fsync(autojump_clock: MockClock) -> None:
    disk = CountingDisk()
    replica = await open_voter(disk)
    results: list[CommitResult] = []
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        before = disk.syncs

        async def add() -> None:
            results.append(await session.propose(ADD))

        async with trio.open_nursery() as adding:
            for _ in range(50):
                adding.start_soon(add)
        assert disk.syncs - before <= 2
        assert len({committed.index for committed in results}) == 50
        for committed in results:
            assert committed.result == Queued(committed.index)
        assert replica.leader_id == "n" and replica.term == 2
        assert await replica.read_barrier() == replica.applied_index == replica.commit_index
        nursery.cancel_scope.cancel()


async def test_restart_keeps_commands_and_starts_new_term(
    autojump_clock: MockClock,
) -> None:
    disk = CountingDisk()
    terms: list[int] = []
    added: list[int] = []
    for boot in range(1, 4):
        replica = await open_voter(disk)
        assert sorted(replica.state.work.rows) == added
        async with trio.open_nursery() as nursery:
            await nursery.start(replica.run)
            session = await open_session(replica, boot)
            for _ in range(3):
                added.append((await session.propose(ADD)).index)
            terms.append(replica.term)
            nursery.cancel_scope.cancel()
    assert terms == [2, 3, 4]


@pytest.mark.extended
@settings(max_examples=30)
@given(seed=st.integers(0, 2**32), boots=st.integers(1, 4))
def test_acknowledged_commands_survive_random_crashes(seed: int, boots: int) -> None:
    rng = random.Random(seed)
    disk = MemoryDisk(random.Random(seed + 1))
    acknowledged: list[int] = []

    async def run_boot(boot: int) -> None:
        handle = DiskHandle(disk)
        replica = await open_voter(handle, snapshot_every=9, kept=4, segment_bytes=2_000)
        assert set(acknowledged) <= set(replica.state.work.rows)

        async def propose(session: Proposer) -> None:
            while True:
                item = (await session.propose(ADD)).index
                acknowledged.append(item)
                await session.propose(c.CancelWork(item=item, by="n"))

        async with trio.open_nursery() as nursery:
            await nursery.start(replica.run)
            session = await open_session(replica, boot)
            for _ in range(3):
                nursery.start_soon(propose, session)
            await trio.sleep(rng.uniform(0.0, 0.6))
            handle.detach()
            disk.crash()
            nursery.cancel_scope.cancel()

    async def run_boots() -> None:
        for boot in range(1, boots + 1):
            await run_boot(boot)
        replica = await open_voter(disk)
        assert set(acknowledged) <= set(replica.state.work.rows)
        replica.state.check()

    trio.run(run_boots, clock=MockClock(autojump_threshold=0))


async def test_failed_fsync_stops_the_replica(
    autojump_clock: MockClock,
) -> None:
    disk = CountingDisk()
    replica = await open_voter(disk)
    outcomes: list[str] = []

    async def add(session: Proposer) -> None:
        try:
            await session.propose(ADD)
        except ReplicaStoppedError:
            outcomes.append("stopped")

    async def watch() -> None:
        try:
            async for _ in replica.feed(replica.applied_index):
                pass
        except ReplicaStoppedError:
            outcomes.append("feed ended")

    async with trio.open_nursery() as clients:
        with pytest.raises(ExceptionGroup) as failure:
            async with trio.open_nursery() as nursery:
                await nursery.start(replica.run)
                session = await open_session(replica)
                clients.start_soon(watch)
                disk.broken = True
                for _ in range(5):
                    clients.start_soon(add, session)
        assert failure.group_contains(OSError, match="Input/output error")
    assert sorted(outcomes) == ["feed ended"] + ["stopped"] * 5
    assert replica.leader_id is None
    with pytest.raises(ReplicaStoppedError):
        await session.propose(ADD)
    with pytest.raises(ReplicaStoppedError):
        await replica.read_barrier()


async def test_full_queue_blocks_proposers(
    autojump_clock: MockClock, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.raft.core", MAX_UNCOMMITTED_ENTRIES=2)
    replica = await open_voter(CountingDisk(), queue=2, batch=2)
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        started = trio.current_time()
        async with trio.open_nursery() as adding:
            for _ in range(20):
                adding.start_soon(session.propose, ADD)
        assert trio.current_time() - started >= 10 * 0.01
        assert len(replica.state.work.rows) == 20
        nursery.cancel_scope.cancel()


async def test_feed_yields_each_entry_once_and_rejects_lagging_reader(
    autojump_clock: MockClock, bounds: ConstantPatcher
) -> None:
    bounds("ringrift.node.raft.replica", MAX_WINDOW_ENTRIES=10)
    replica = await open_voter(CountingDisk())
    seen: list[int] = []
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        start = replica.applied_index

        async def follow() -> None:
            async for applied in replica.feed(start):
                seen.append(applied.index)

        nursery.start_soon(follow)
        for _ in range(30):
            await session.propose(ADD)
        await trio.testing.wait_all_tasks_blocked()
        assert seen == list(range(start + 1, start + 31))
        with pytest.raises(FeedBehindError) as behind:
            await anext(replica.feed(start))
        assert behind.value.oldest == replica.applied_index - 10
        newest = await anext(replica.feed(behind.value.oldest))
        assert newest.index == behind.value.oldest + 1
        assert [event.summary() for event in newest.events] == [
            f"selfplay #{newest.index} for {CONFIG} queued"
        ]
        bounds("ringrift.node.raft.replica", MAX_WINDOW_BYTES=1000)
        await session.propose(ADD)
        index = replica.applied_index
        with pytest.raises(FeedBehindError) as behind:
            await anext(replica.feed(start))
        assert index - behind.value.oldest == 1000 // len(newest.entry.command) < 10
        assert (await anext(replica.feed(index - 1))).index == index
        nursery.cancel_scope.cancel()


async def test_snapshots_compact_the_log_and_are_recovered(autojump_clock: MockClock) -> None:
    disk = CountingDisk()
    replica = await open_voter(disk, snapshot_every=20, kept=5, segment_bytes=1_500)
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        for number in range(120):
            await session.propose(c.RestartNode(node="n", by="n") if number % 2 else ADD)
        nursery.cancel_scope.cancel()
    snapshots = [name for name in disk.names() if name.endswith(".snap")]
    logs = [name for name in disk.names() if name.endswith(".log")]
    assert len(snapshots) == 2
    first = int(logs[0].removesuffix(".log"))
    assert 1 < first <= int(snapshots[0].removesuffix(".snap")) + 1
    again = await open_voter(disk)
    assert again.state.digest() == replica.state.digest()
    # The older snapshot and the log are enough to rebuild the state.
    disk.remove(snapshots[1])
    assert (await open_voter(disk)).state.digest() == replica.state.digest()


async def test_corrupt_or_foreign_storage_is_rejected(autojump_clock: MockClock) -> None:
    disk = CountingDisk()
    replica = await open_voter(disk)
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        await open_session(replica)
        nursery.cancel_scope.cancel()

    async def get_open_error(node_id: str = "n", cluster_id: str = CLUSTER_ID) -> str:
        with pytest.raises(LogCorruptError) as caught:
            await open_single_voter(
                disk, VirtualClock(), run_with_delay, node_id=node_id, cluster_id=cluster_id
            )
        return str(caught.value)

    assert "belongs to node n" in await get_open_error(node_id="m")
    assert "belongs to cluster" in await get_open_error(cluster_id="cd" * 16)
    log = next(name for name in disk.names() if name.endswith(".log"))
    last = len(disk.read(log)) - 1
    disk.flip_bits(log, last, 1)
    # The log was sealed at shutdown, so even its last byte cannot be mistaken for a torn write.
    assert "damaged" in await get_open_error() or "acknowledged" in await get_open_error()
    disk.flip_bits(log, last, 1)
    disk.flip_bits("vote", 7, 1)
    assert "vote file" in await get_open_error()
    disk.remove("vote")
    assert "no vote file" in await get_open_error()


async def test_session_stays_within_deduplication_window(
    autojump_clock: MockClock,
) -> None:
    replica = await open_voter(CountingDisk(), batch=4)
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        results: list[object] = []

        async def restart() -> None:
            results.append(
                await session.propose(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
            )

        async with trio.open_nursery() as proposing:
            for _ in range(200):
                proposing.start_soon(restart)
        assert len(results) == 200
        later = await replica.commit(0, 0, c.OpenSession(owner="n", boot=2))
        assert isinstance(later.result, SessionOpened)
        with pytest.raises(SessionLostError):
            await session.propose(ADD)
        nursery.cancel_scope.cancel()


async def test_slow_commit_blocks_proposals_beyond_the_window() -> None:
    """Later commands must not push a pending command out of the deduplication window."""
    highest = 0
    late = trio.Event()

    class SlowFirst:
        async def commit(self, session: int, seq: int, command: c.Command) -> CommitResult:
            nonlocal highest
            if session == 0:
                return CommitResult(1, SessionOpened(1))
            highest = max(highest, seq)
            if seq == 1:
                await late.wait()
            return CommitResult(seq, Done("so"))

    session = Proposer(SlowFirst(), VirtualClock(), "n", 1)
    async with trio.open_nursery() as nursery:
        for _ in range(100):
            nursery.start_soon(session.propose, ADD)
        await trio.testing.wait_all_tasks_blocked()
        assert highest == WINDOW
        late.set()
    assert highest == 100


async def test_invalid_command_is_not_logged(autojump_clock: MockClock) -> None:
    replica = await open_voter(CountingDisk())
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        index = replica.applied_index
        with pytest.raises(c.CommandError):
            await session.propose(c.EvictWork(items=()))
        assert isinstance((await session.propose(c.EvictWork(items=(5,)))).result, Done)
        assert replica.applied_index == index + 1
        nursery.cancel_scope.cancel()


async def test_slow_disk_does_not_trigger_election(
    autojump_clock: MockClock,
) -> None:
    slow = 0.01

    async def slowly[T](call: Callable[[], T]) -> T:
        await trio.sleep(slow)
        return call()

    replica = await open_single_voter(
        CountingDisk(), VirtualClock(), slowly, node_id="n", cluster_id=CLUSTER_ID
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        term, slow = replica.term, 30.0
        assert isinstance((await session.propose(ADD)).result, Queued)
        assert replica.term == term
        nursery.cancel_scope.cancel()


async def test_full_disk_is_reported_and_retried(autojump_clock: MockClock) -> None:
    disk = CountingDisk()
    replica = await open_voter(disk)
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = await open_session(replica)
        assert not replica.disk_is_full
        disk.capacity = disk.used
        results: list[CommitResult] = []

        async def add() -> None:
            results.append(await session.propose(ADD))

        nursery.start_soon(add)
        await trio.sleep(30)
        assert replica.disk_is_full and not results
        disk.capacity = None
        await trio.sleep(5)
        assert not replica.disk_is_full
        assert [isinstance(committed.result, Queued) for committed in results] == [True]
        nursery.cancel_scope.cancel()


class SnapshotCorruptingDisk(CountingDisk):
    """A disk that silently flips a bit of each snapshot chunk while `corrupts` is set."""

    corrupts = False

    def append(self, name: str, data: bytes) -> None:
        if self.corrupts and ".snap" in name:
            data = data[:-1] + bytes([data[-1] ^ 1])
        super().append(name, data)


@pytest.mark.extended
@pytest.mark.parametrize("fault", ["disk", "row"])
async def test_unreadable_snapshot_keeps_the_log_and_is_reported(
    autojump_clock: MockClock, fault: str, tmp_path: Path
) -> None:
    disk = SnapshotCorruptingDisk()
    replica = await open_voter(disk, snapshot_every=20, kept=5, segment_bytes=1_500)
    runner = ReplicaRunner(fake_context(replica=replica, paths=NodePaths(tmp_path)))
    reporter = Mock(LoopReporter)

    def list_files(suffix: str) -> list[str]:
        return [name for name in disk.names() if name.endswith(suffix)]

    async def write_entries() -> None:
        for _ in range(60):
            await session.propose(c.RestartNode(node="n", by="n"))
        await trio.sleep(SnapshotPolicy().retry_s + 2)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(runner.loops[0].body, reporter)
        session = await open_session(replica)
        await write_entries()
        snapshots = list_files(".snap")
        first_segment = list_files(".log")[0]
        configs = replica.state.configs.rows
        row = configs[CONFIG]
        if fault == "disk":
            disk.corrupts = True
        else:
            configs[CONFIG] = replace(row, mode="undecodable")
        await write_entries()
        assert (list_files(".snap"), list_files(".log")[0]) == (snapshots, first_segment)
        assert reporter.report.call_args.kwargs["problem"].kind == "snapshot_unreadable"

        disk.corrupts = False
        configs[CONFIG] = row
        await write_entries()
        assert reporter.report.call_args.kwargs == {}
        assert list_files(".log")[0] > first_segment
        nursery.cancel_scope.cancel()
    assert (await open_voter(disk)).state.digest() == replica.state.digest()
