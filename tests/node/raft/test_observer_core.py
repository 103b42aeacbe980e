"""An observer's state stays consistent regardless of how its log stream sources behave."""

import math
import random
from collections.abc import Iterable, Sequence
from functools import cache

import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.snapshot import SnapshotError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.observer import (
    APPLY_BATCH_ENTRIES,
    AppliedBatch,
    FeedError,
    Observer,
    ObserverCore,
)
from ringrift.node.raft.replica import (
    FeedBehindError,
    ReplicaStoppedError,
)
from ringrift.wire.peer import LogBatch, LogSnapshotChunk
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import CLUSTER_ID, Ledger, apply_random_commands
from tests.support.node.virtual_clock import VirtualClock

LEADER_TIMEOUT_S = 0.6
END = 160


@cache
def build_history() -> tuple[tuple[Entry, ...], tuple[str, ...], dict[int, tuple[bytes, ...]]]:
    """Return entries 1 to END, the digest at every index and periodic snapshots."""
    source = Ledger.bootstrap()
    apply_random_commands(source, random.Random(5), END - source.state.index)
    entries = tuple(
        Entry(e.index, 1 + e.index // 50, e.at_ms, e.session, e.seq, e.command)
        for e in source.entries
    )
    state = ClusterState()
    digests, snapshots = [state.digest()], dict[int, tuple[bytes, ...]]()
    for entry in entries:
        state.apply(entry)
        digests.append(state.digest())
        if entry.index % 40 == 0:
            snapshots[entry.index] = tuple(state.snapshot(CLUSTER_ID))
    return entries, tuple(digests), snapshots


def make_batch(entries: Sequence[Entry], *, opening: bool = False, term: int = 9) -> LogBatch:
    return LogBatch(tuple(entries), entries[-1].index if entries else 0, term, "a", opening)


OPENING = make_batch((), opening=True)


def make_chunks(index: int) -> list[LogSnapshotChunk]:
    chunks = build_history()[2][index]
    return [LogSnapshotChunk(n == len(chunks) - 1, data, n) for n, data in enumerate(chunks)]


def apply_messages(
    core: ObserverCore, *messages: LogBatch | LogSnapshotChunk
) -> list[AppliedBatch]:
    return [step for each in messages if core.receive(each, 0.0) for step in core.apply(each)]


def open_stream(*messages: LogBatch | LogSnapshotChunk) -> ObserverCore:
    core = ObserverCore(CLUSTER_ID)
    core.reset_stream()
    apply_messages(core, OPENING, *messages)
    return core


def test_entries_are_applied_in_batches_and_deduplicated() -> None:
    entries, digests, _ = build_history()
    core = open_stream()
    steps = apply_messages(core, make_batch(entries[:80]))
    assert [len(step.applied) for step in steps] == [APPLY_BATCH_ENTRIES, APPLY_BATCH_ENTRIES, 16]
    steps = apply_messages(core, make_batch(entries[70:100]), make_batch(entries[:50]))
    assert [a.index for step in steps for a in step.applied] == list(range(81, 101))
    assert core.state.digest() == digests[100]


def test_snapshot_is_restored_only_when_complete_and_newer() -> None:
    entries, digests, _ = build_history()
    core = open_stream(make_batch(entries[:5]))
    *first, last = make_chunks(80)
    assert not any(step.restored for step in apply_messages(core, *first))
    assert core.state.index == 5
    assert any(step.restored for step in apply_messages(core, last))
    assert core.state.digest() == digests[80]
    apply_messages(core, make_batch(entries[80:90]))
    assert core.state.digest() == digests[90]
    # An older snapshot is ignored, and duplicate entries after it are skipped.
    assert not any(
        step.restored for step in apply_messages(core, *make_chunks(40), make_batch(entries[40:95]))
    )
    assert core.state.digest() == digests[95]
    # A new snapshot replaces a partial one.
    apply_messages(core, *make_chunks(120)[:2], *make_chunks(160))
    assert core.state.digest() == digests[160]


@pytest.mark.parametrize(
    ("messages", "expected"),
    [
        ([make_batch(build_history()[0][11:20])], "Received entry 12, expected entry 11."),
        (
            [make_batch([build_history()[0][10], build_history()[0][12]])],
            "Received entry 13 out of order, after entry 11.",
        ),
        (
            [make_batch([build_history()[0][10], build_history()[0][9]])],
            "Received entry 10 out of order, after entry 11.",
        ),
        ([make_batch([Entry(11, 0, 0, 0, 0, b"")])], "Entry 11 has term 0, expected at least 1."),
        (make_chunks(40)[1:], "Received snapshot chunk 1 out of order."),
        ([make_chunks(40)[0], make_chunks(40)[2]], "Received snapshot chunk 2 out of order."),
        (
            [make_chunks(40)[0], OPENING, make_chunks(40)[1]],
            "Received snapshot chunk 1 out of order.",
        ),
    ],
)
def test_invalid_message_ends_the_stream(
    messages: list[LogBatch | LogSnapshotChunk], expected: str
) -> None:
    entries, digests, _ = build_history()
    core = open_stream(make_batch(entries[:10]))
    with pytest.raises(FeedError) as caught:
        apply_messages(core, *messages)
    assert str(caught.value) == expected
    assert core.state.index in (10, 11)
    assert core.state.digest() == digests[core.state.index]
    # Further messages are ignored until a new stream opens.
    assert apply_messages(core, make_batch(entries[10:20]), *make_chunks(40)) == []
    apply_messages(core, OPENING, make_batch(entries[10:20]))
    assert core.state.digest() == digests[20]


@pytest.mark.usefixtures("newest_format")
def test_entries_before_an_invalid_entry_are_reported() -> None:
    entries, _, _ = build_history()
    core = open_stream()
    reported: list[int] = []
    with pytest.raises(FeedError):
        for step in core.apply(make_batch([*entries[:3], entries[5]])):
            reported += [applied.index for applied in step.applied]
    assert reported == [1, 2, 3]


def test_corrupt_snapshot_is_rejected_and_retry_succeeds() -> None:
    entries, digests, _ = build_history()
    core = open_stream(make_batch(entries[:10]))
    whole = make_chunks(80)
    for position, chunk in enumerate(whole):
        data = bytearray(chunk.data)
        data[-1] ^= 1
        damaged = LogSnapshotChunk(chunk.final, bytes(data), chunk.number)
        with pytest.raises(SnapshotError):
            apply_messages(core, OPENING, *whole[:position], damaged)
        assert core.state.digest() == digests[10]
    cut_short = LogSnapshotChunk(True, whole[-2].data, whole[-2].number)
    with pytest.raises(SnapshotError):
        apply_messages(core, OPENING, *whole[:-2], cut_short)
    apply_messages(core, OPENING, *whole)
    assert core.state.digest() == digests[80]


def test_unknown_command_raises_command_error() -> None:
    entries, digests, _ = build_history()
    core = open_stream(make_batch(entries[:10]))
    reported = 0
    with pytest.raises(c.CommandError):
        for step in core.apply(make_batch([*entries[10:12], Entry(13, 1, 0, 0, 0, b"\xc1")])):
            reported += len(step.applied)
    assert reported == 2
    assert core.state.digest() == digests[12]


def test_commit_term_and_leader_follow_the_source() -> None:
    entries, _, _ = build_history()
    core = ObserverCore(CLUSTER_ID)
    core.reset_stream()
    assert not core.receive(LogBatch((), 99, 9, "x"), 1.0)
    assert (core.commit, core.term, core.leader, core.last_contact) == (0, 0, None, -math.inf)
    assert core.receive(LogBatch((), 100, 2, "a", True), 2.0)
    assert (core.commit, core.term, core.leader, core.last_contact) == (100, 2, "a", 2.0)
    # The source is another observer whose information is half a second old.
    assert core.receive(LogBatch((), 90, 3, "b", False, 500), 3.0)
    assert (core.commit, core.term, core.leader, core.last_contact) == (100, 3, "b", 2.5)
    apply_messages(core, make_batch(entries[:110]))
    assert (core.commit, core.state.term) == (110, 3)
    # A source in an older term cannot know the leader.
    core.receive(LogBatch((), 20, 1, "z"), 4.0)
    assert (core.commit, core.term, core.leader) == (110, 3, None)


@st.composite
def interrupted_streams(draw: st.DrawFn) -> list[tuple[int, int, bool, int, int]]:
    """Generate (source index, batch size, needs snapshot, messages, batches before disconnect)."""
    return draw(
        st.lists(
            st.tuples(
                st.integers(0, END),
                st.integers(1, 40),
                st.booleans(),
                st.integers(0, 12),
                st.integers(0, 4),
            ),
            max_size=12,
        )
    )


def generate_stream(
    after: int, source_index: int, batch: int, by_snapshot: bool
) -> Iterable[LogBatch | LogSnapshotChunk]:
    entries = build_history()[0]
    yield OPENING
    if by_snapshot and source_index // 40 * 40 > after:
        after = source_index // 40 * 40
        yield from make_chunks(after)
    for start in range(after, source_index, batch):
        yield make_batch(entries[start : min(start + batch, source_index)])


@pytest.mark.extended
@given(cuts=interrupted_streams())
def test_observer_tolerates_stream_disconnect_at_any_point(
    cuts: list[tuple[int, int, bool, int, int]],
) -> None:
    _, digests, _ = build_history()
    core = ObserverCore(CLUSTER_ID)
    index = 0
    for source_index, batch, by_snapshot, messages, steps in [*cuts, (END, 40, False, 99, 99)]:
        core.reset_stream()
        for number, message in enumerate(
            generate_stream(core.state.index, source_index, batch, by_snapshot)
        ):
            assert core.receive(message, 0.0)
            cut = number == messages
            for done, step in enumerate(core.apply(message)):
                for applied in step.applied:
                    assert applied.index == index + 1
                    index += 1
                if step.restored:
                    assert core.state.index > index
                    index = core.state.index
                if cut and done == steps:
                    break
            if cut:
                break
        assert core.state.index == index
        assert core.state.digest() == digests[index]
    assert index == END


# The Observer wrapper.


def make_observer() -> Observer:
    return Observer(CLUSTER_ID, VirtualClock(), LEADER_TIMEOUT_S)


async def feed(replica: Observer, *messages: LogBatch | LogSnapshotChunk) -> None:
    for message in messages:
        assert replica.receive(message)
        await replica.apply(message)


async def test_observer_reports_lag_leader_and_voters(autojump_clock: MockClock) -> None:
    entries, _, _ = build_history()
    replica = make_observer()
    assert (replica.leader_id, replica.age_s, replica.lag) == (None, math.inf, 0)
    assert replica.receive(LogBatch(entries[:30], 30, 1, "a", True))
    assert (replica.leader_id, replica.lag, replica.applied_index) == ("a", 30, 0)
    await replica.apply(LogBatch(entries[:30], 30, 1, "a", True))
    assert (replica.lag, replica.commit_index, replica.term) == (0, 30, 1)
    assert replica.voters == replica.state.voters == ()
    await trio.sleep(LEADER_TIMEOUT_S - 0.01)
    assert replica.leader_id == "a"
    await trio.sleep(0.02)
    assert replica.leader_id is None
    assert replica.age_s == pytest.approx(LEADER_TIMEOUT_S + 0.01)
    replica.reset_stream()
    assert not replica.receive(LogBatch((), 40, 1, "a"))
    assert replica.leader_id is None


async def test_observer_feed_resumes_after_snapshot(autojump_clock: MockClock) -> None:
    entries, digests, _ = build_history()
    replica = make_observer()
    await feed(replica, OPENING, make_batch(entries[:10]))
    cursor = replica.feed(4)
    assert [applied.index for applied in cursor.read(3, 10_000)] == [5, 6, 7]
    assert cursor.index == 7
    assert len(cursor.read(9, 1)) == 1
    await feed(replica, *make_chunks(40), make_batch(entries[40:50]))
    with pytest.raises(FeedBehindError):
        cursor.read(9, 1)
    assert [applied.index for applied in replica.feed(40).read(99, 10_000)] == list(range(41, 51))
    await replica.feed(40).wait_for_entries()
    again = open_stream(
        *(LogSnapshotChunk(False, data, n) for n, data in enumerate(replica.snapshot()))
    )
    *_, last = replica.snapshot()
    assert again.state.index == 0
    assert replica.state.digest() == digests[50] and last


@pytest.mark.usefixtures("newest_format")
async def test_stopping_observer_ends_its_feeds(autojump_clock: MockClock) -> None:
    entries, _, _ = build_history()
    replica = make_observer()
    stopped: list[str] = []

    async def watch() -> None:
        with pytest.raises(ReplicaStoppedError):
            async for _ in replica.feed(0):
                pass
        stopped.append("fed")

    async with trio.open_nursery() as nursery, trio.open_nursery() as running:
        await running.start(replica.run)
        nursery.start_soon(watch)
        await feed(replica, OPENING, make_batch(entries[:3]))
        await trio.testing.wait_all_tasks_blocked()
        assert not stopped
        running.cancel_scope.cancel()
    assert stopped == ["fed"]


@pytest.mark.usefixtures("newest_format")
async def test_unknown_command_stops_the_observer(
    autojump_clock: MockClock,
) -> None:
    entries, _, _ = build_history()
    replica = make_observer()
    unknown = LogBatch((*entries[:2], Entry(3, 1, 0, 0, 0, b"\xc1")), 3, 1, "a")
    with pytest.raises(ExceptionGroup) as ended:
        async with trio.open_nursery() as nursery:
            await nursery.start(replica.run)
            await feed(replica, OPENING)
            with pytest.raises(ReplicaStoppedError, match="Cannot apply"):
                await feed(replica, unknown)
            await trio.sleep(1)
    assert ended.group_contains(c.CommandError)
    assert replica.applied_index == 2
