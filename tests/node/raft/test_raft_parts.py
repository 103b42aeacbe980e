"""Raft components tested against simple reference models."""

import random
from collections.abc import Sequence
from itertools import takewhile

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.raft.leader import (
    MAX_CHUNKS_IN_FLIGHT,
    MAX_IN_FLIGHT,
    Progress,
    ReadIndexQueue,
    SnapshotReceiver,
    SnapshotSender,
)
from ringrift.node.raft.ready import HardState, MemoryLog, Outbox, Ready, SnapshotMetadata
from ringrift.node.raft.timing import TIMINGS
from ringrift.wire.raft import (
    MAX_APPEND_BYTES,
    MAX_APPEND_ENTRIES,
    NO_SESSION,
    Entry,
    SnapshotChunk,
    TimeoutNow,
    Voters,
)

LOCAL = TIMINGS["local"]


def entry(index: int, term: int, command: bytes = b"", voters: Voters | None = None) -> Entry:
    return Entry(index, term, index, NO_SESSION, 0, command, voters)


def log(terms: Sequence[int]) -> list[Entry]:
    return [entry(index, term) for index, term in enumerate(terms, 1)]


# MemoryLog.


@st.composite
def memory_logs(draw: st.DrawFn) -> tuple[MemoryLog, list[Entry], int]:
    """Generate a randomly modified log, its uncompacted reference copy and its origin index."""
    rng = random.Random(draw(st.integers(0, 2**32)))
    memory_log, reference, origin = MemoryLog(SnapshotMetadata(voters=("a",))), list[Entry](), 0
    for _ in range(draw(st.integers(0, 30))):
        match rng.randrange(4):
            case 0 | 1:
                term = (reference[-1].term if reference else 1) + rng.randrange(2)
                voters = tuple(rng.sample("abc", 2)) if rng.random() < 0.3 else None
                reference.append(entry(len(reference) + 1, term, b"", voters))
                memory_log.append(reference[-1:])
            case 2:
                after = rng.randint(memory_log.commit, len(reference))
                memory_log.truncate(after)
                del reference[after:]
            case _:
                memory_log.commit_to(rng.randint(memory_log.commit, len(reference)))
                memory_log.applied = rng.randint(memory_log.applied, memory_log.commit)
                through = rng.randint(origin, memory_log.applied)
                memory_log.compact(through)
                origin = through
    return memory_log, reference, origin


@given(memory_logs())
def test_memory_log_matches_reference_model(case: tuple[MemoryLog, list[Entry], int]) -> None:
    memory_log, reference, origin = case
    config_entries = [one for one in reference if one.voters is not None]
    assert (memory_log.first_index, memory_log.last_index) == (origin + 1, len(reference))
    assert memory_log.last_term == (reference[-1].term if reference else 0)
    assert memory_log.last_at_ms == (len(reference) if len(reference) > origin else 0)
    assert memory_log.voters == (config_entries[-1].voters if config_entries else ("a",))
    assert memory_log.voters_index == max(origin, config_entries[-1].index if config_entries else 0)
    configs = [(0, ("a",)), *((one.index, one.voters) for one in config_entries)]
    uncommitted = len(configs) > 1 and configs[-1][0] > memory_log.commit
    counts = [voters for _, voters in configs[-2 if uncommitted else -1 :] if voters]
    for node in "abcd":
        assert memory_log.can_campaign(node) == any(node in voters for voters in counts)
    assert (
        memory_log.entries_between(origin, len(reference))
        == memory_log.next_batch(origin)
        == tuple(reference[origin:])
    )
    for index in range(len(reference) + 2):
        term = (
            reference[index - 1].term if 0 < index <= len(reference) else 0 if index == 0 else None
        )
        assert memory_log.term_at(index) == (None if index < origin else term)


def test_reset_discards_all_entries() -> None:
    memory_log = MemoryLog(
        SnapshotMetadata(voters=("a", "b")), [entry(1, 1, voters=("a",)), entry(2, 1)]
    )
    memory_log.commit_to(1)
    memory_log.reset(SnapshotMetadata(9, 3, ("a", "c")))
    assert (memory_log.commit, memory_log.applied, memory_log.last_index, memory_log.last_term) == (
        9,
        9,
        9,
        3,
    )
    assert (memory_log.voters, memory_log.voters_index, memory_log.last_at_ms) == (("a", "c"), 9, 0)
    assert not memory_log.commit_to(9)
    memory_log.compact(5)
    assert memory_log.origin.index == 9


def test_batch_is_limited_by_count_and_size() -> None:
    many = MemoryLog(SnapshotMetadata(), log([1] * (MAX_APPEND_ENTRIES + 5)))
    assert len(many.next_batch(0)) == MAX_APPEND_ENTRIES
    assert len(many.next_batch(MAX_APPEND_ENTRIES)) == 5
    big = MemoryLog(
        SnapshotMetadata(), [entry(index, 1, bytes(MAX_APPEND_BYTES // 3)) for index in range(1, 9)]
    )
    assert [one.index for one in big.next_batch(2)] == [3, 4, 5, 6]


@st.composite
def two_logs(draw: st.DrawFn) -> tuple[list[int], list[int]]:
    """Generate the terms of two logs that share a prefix and never match after diverging."""
    common = sorted(draw(st.lists(st.integers(1, 6), max_size=12)))
    min_term = common[-1] if common else 1
    terms = st.lists(st.integers(min_term, 12), max_size=12).map(sorted)
    ours = draw(terms.map(lambda own: [term for term in own if term % 2]))
    theirs = draw(terms.map(lambda own: [term for term in own if not term % 2]))
    return common + ours, common + theirs


@pytest.mark.extended
@given(two_logs())
def test_conflict_hints_skip_whole_terms(
    logs: tuple[list[int], list[int]],
) -> None:
    ours, theirs = (
        MemoryLog(SnapshotMetadata(), log(logs[0])),
        MemoryLog(SnapshotMetadata(), log(logs[1])),
    )
    common = len(list(takewhile(lambda pair: pair[0] == pair[1], zip(*logs, strict=False))))
    progress, rejections = Progress(ours.last_index + 1, 0.0), 0
    while theirs.term_at(progress.next - 1) != ours.term_at(progress.next - 1):
        prev = progress.next - 1
        term = ours.term_at(prev)
        assert term is not None
        hint, hint_term = theirs.find_conflict_by_term(prev, term)
        agreement, _ = ours.find_conflict_by_term(hint, hint_term)
        assert progress.handle_reject(prev, agreement)
        assert common <= progress.next - 1 < prev
        rejections += 1
    assert (
        progress.next - 1 == common or logs[1][: progress.next - 1] == logs[0][: progress.next - 1]
    )
    assert rejections <= len(set(logs[0][common:])) + 1


# Outbox.


class Disk:
    """A minimal model of the term and log on disk."""

    def __init__(self) -> None:
        self.log: list[int] = []
        self.term = 0

    def write(self, ready: Ready) -> None:
        if ready.hard_state is not None:
            self.term = ready.hard_state.term
        if ready.reset_to is not None:
            self.log = [0] * ready.reset_to.index
        if ready.truncate_after is not None:
            del self.log[ready.truncate_after :]
        self.log += [one.term for one in ready.entries]


@pytest.mark.extended
@given(st.integers(0, 2**32), st.integers(1, 60))
def test_durable_index_survives_any_crash(seed: int, steps: int) -> None:
    rng = random.Random(seed)
    outbox, memory, term, hard = Outbox(0), list[int](), 0, 0
    disk, pending, number = Disk(), list[Ready](), 0
    for _ in range(steps):
        match rng.randrange(6):
            case 0:
                term += 1
                hard = term
                outbox.set_hard_state(HardState(hard))
            case 1:
                term += 1
                added = [entry(len(memory) + 1 + i, term) for i in range(rng.randint(1, 3))]
                memory += [term] * len(added)
                outbox.append(added)
            case 2:
                after = rng.randint(0, len(memory))
                del memory[after:]
                outbox.truncate(after)
            case 3 if rng.random() < 0.3:
                memory = [0] * rng.randint(1, len(memory) + 3)
                outbox.reset(SnapshotMetadata(len(memory)))
            case 4:
                if pending:
                    done = rng.randint(1, len(pending))
                    for ready in pending[:done]:
                        disk.write(ready)
                    number = pending[done - 1].number
                    outbox.mark_durable(number)
                    del pending[:done]
            case _:
                outbox.send("b", TimeoutNow(hard))
                ready = outbox.take_ready((), len(memory), 0.0)
                assert ready is not None
                assert not ready.send or disk.term == hard
                pending.append(ready)
        assert outbox.hard_state_is_durable == (disk.term == hard)
        assert outbox.durable <= len(memory)
        _assert_survives(outbox.durable, memory, disk, pending)


def _assert_survives(durable: int, memory: list[int], disk: Disk, pending: list[Ready]) -> None:
    """Assert that the first `durable` entries survive a crash after any pending write.

    Entries with term 0 stand for a snapshot, which is durable independently of the log.
    """
    crashed = Disk()
    crashed.log = list(disk.log)
    for ready in [None, *pending]:
        if ready is not None:
            crashed.write(ready)
        from_log = [index for index in range(durable) if memory[index] != 0]
        assert [crashed.log[index] for index in from_log] == [memory[index] for index in from_log]


def test_outbox_detects_stalled_disk() -> None:
    outbox = Outbox(0)
    assert outbox.take_ready((), 0, 1.0) is None
    outbox.append([entry(1, 1)])
    assert not outbox.is_stalled(9.0, 2.0)
    ready = outbox.take_ready((), 1, 1.0)
    assert ready is not None
    assert not outbox.is_stalled(3.0, 2.0)
    assert outbox.is_stalled(3.1, 2.0)
    outbox.mark_durable(ready.number)
    assert (outbox.durable, outbox.is_stalled(9.0, 2.0)) == (1, False)


# Progress.


@given(st.integers(0, 2**32), st.integers(1, 80))
def test_progress_ignores_stale_replies_and_limits_in_flight_appends(seed: int, steps: int) -> None:
    rng = random.Random(seed)
    progress, last, follower_index, now = Progress(1, 0.0), 0, 0, 0
    replies = list[tuple[bool, int, int, int]]()
    for _ in range(steps):
        match = progress.match
        last += rng.randint(0, 2)
        now += rng.randint(0, 1)
        if progress.can_send and progress.next <= last:
            prev, upto = progress.next - 1, min(last, progress.next + rng.randint(0, 2))
            progress.record_sent(upto)
            if prev <= follower_index:
                follower_index = max(follower_index, upto)
                replies.append((True, prev, upto, now))
            else:
                replies.append((False, prev, follower_index, now))
        elif rng.random() < 0.3:
            progress.probe_sent = False
        if rng.random() < 0.2 and progress.state == "replicate":
            prev = progress.next - 1
            replies.append((prev <= follower_index, prev, min(follower_index, prev), now))
        if replies and rng.random() < 0.8:
            accepted, prev, index, asked = replies[rng.randrange(len(replies))]
            if accepted:
                progress.handle_accept(prev, index, now)
            else:
                assert not progress.has_lost_entries(prev, asked)
                progress.handle_reject(prev, index)
        if rng.random() < 0.1:
            follower_index = rng.randint(progress.match, follower_index)
            replies = [one for one in replies if not one[0] or one[2] <= follower_index]
        assert match <= progress.match <= follower_index
        assert progress.match < progress.next <= last + 1
        assert len(progress.in_flight) <= MAX_IN_FLIGHT
        assert list(progress.in_flight) == sorted(progress.in_flight)
        assert progress.state == "replicate" or not progress.in_flight


def test_snapshot_state_pauses_replication() -> None:
    progress = Progress(9, 0.0)
    progress.become_snapshot()
    assert not progress.can_send
    assert not progress.handle_reject(8, 3)
    progress.handle_accept(0, 4, 1)
    assert (progress.state, progress.match) == ("snapshot", 4)
    assert not progress.has_lost_entries(4, 2)


def test_lost_entries_are_detected_only_by_a_later_round() -> None:
    progress = Progress(1, 0.0)
    progress.handle_accept(0, 4, 7)
    assert [progress.has_lost_entries(4, asked) for asked in (6, 7, 8)] == [False, False, True]
    assert not progress.has_lost_entries(5, 8)


# Reads.


@given(st.integers(0, 2**32), st.integers(1, 60))
def test_read_is_confirmed_once_by_a_later_round(seed: int, steps: int) -> None:
    rng = random.Random(seed)
    reads, asked, answered = ReadIndexQueue(), dict[int, tuple[int, int]](), set[int]()
    commit, began, confirmed = 0, 0, 0
    for token in range(steps):
        commit += rng.randint(0, 1)
        if rng.random() < 0.5:
            asked[token] = (commit, began)
            reads.add(token)
        if reads.needs_round:
            began += 1
            reads.start_round(began, commit)
        if rng.random() < 0.5:
            confirmed = rng.randint(confirmed, began)
        for read in reads.confirm(confirmed):
            asked_at, before = asked[read.token]
            assert read.index is not None and asked_at <= read.index <= commit
            assert before < confirmed
            assert read.token not in answered
            answered.add(read.token)
    lost = reads.fail_all()
    assert all(read.index is None for read in lost)
    assert {read.token for read in lost} | answered == set(asked)
    assert len(lost) + len(answered) == len(asked)


# Snapshot transfer.


class Receiver:
    """A follower that stores chunks and installs the snapshot on request."""

    def __init__(self) -> None:
        self.incoming = SnapshotReceiver()
        self.stored: list[int] = []
        self.installing = False
        self.installed: list[int] | None = None

    def take(self, chunk: SnapshotChunk) -> int | None:
        action = self.incoming.receive("a", chunk)
        if action.first:
            self.stored = []
        if action.store:
            self.stored.append(chunk.number)
        assert self.stored == list(range(len(self.stored)))
        if action.last:
            self.installing = True
        return action.acknowledge

    def install(self) -> int:
        self.installing, self.installed = False, self.stored
        return self.incoming.mark_installed()


@given(st.integers(0, 2**32), st.integers(1, 12))
def test_snapshot_transfer_completes_after_network_heals(seed: int, chunk_count: int) -> None:
    rng = random.Random(seed)
    outgoing, receiver = SnapshotSender(7, chunk_count, LOCAL, 0.0), Receiver()
    chunks, acks, now = list[int](), list[int](), 0.0
    for step in range(400):
        bad = step < 150
        now = min(now + 0.05, outgoing.next_retry()) if rng.random() < 0.5 else now
        due = outgoing.take_due_chunks(now)
        assert len(due) <= MAX_CHUNKS_IN_FLIGHT
        chunks += [number for number in due if not (bad and rng.random() < 0.4)]
        if chunks:
            position = rng.randrange(len(chunks)) if bad else 0
            number = chunks[position] if bad and rng.random() < 0.2 else chunks.pop(position)
            ack = receiver.take(SnapshotChunk(3, 7, number, number == chunk_count - 1, b""))
            acks += [] if ack is None else [ack]
        if receiver.installing and rng.random() < 0.3:
            acks.append(receiver.install())
        if bad and rng.random() < 0.03:
            receiver = Receiver()
        if acks and rng.random() < 0.7:
            position = rng.randrange(len(acks)) if bad else 0
            outgoing.handle_ack(acks.pop(position), now)
        if outgoing.done:
            break
    assert outgoing.done
    assert receiver.installed is None or receiver.installed == list(range(chunk_count))


def test_snapshot_transfer_times_out() -> None:
    outgoing = SnapshotSender(7, 3, LOCAL, 0.0)
    assert list(outgoing.take_due_chunks(0.0)) == [0, 1, 2]
    assert list(outgoing.take_due_chunks(0.1)) == []
    outgoing.handle_ack(4, 0.1)
    assert not outgoing.done
    assert not outgoing.has_timed_out(10 * LOCAL.election)
    assert outgoing.has_timed_out(10 * LOCAL.election + 0.1)


def test_aborted_snapshot_is_resent_from_the_start() -> None:
    outgoing, receiver = SnapshotSender(7, 2, LOCAL, 0.0), Receiver()
    for number in outgoing.take_due_chunks(0.0):
        ack = receiver.take(SnapshotChunk(3, 7, number, number == 1, b""))
        if ack is not None:
            outgoing.handle_ack(ack, 0.0)
    receiver.incoming.abort()
    assert list(outgoing.take_due_chunks(LOCAL.chunk_retry_interval)) == [1]
    ack = receiver.take(SnapshotChunk(3, 7, 1, True, b""))
    assert ack == 0
    outgoing.handle_ack(ack, LOCAL.chunk_retry_interval)
    assert list(outgoing.take_due_chunks(LOCAL.chunk_retry_interval)) == []
    assert list(outgoing.take_due_chunks(outgoing.next_retry())) == [0, 1]


def test_chunks_are_ignored_during_installation() -> None:
    receiver = Receiver()
    receiver.take(SnapshotChunk(3, 7, 0, True, b""))
    assert receiver.incoming.is_busy(7)
    assert receiver.incoming.receive("b", SnapshotChunk(4, 9, 0, True, b"")).acknowledge is None
    receiver.install()
    assert not receiver.incoming.is_busy(0)
    assert receiver.incoming.receive("b", SnapshotChunk(4, 9, 0, False, b"")).first


def test_obsolete_snapshot_does_not_keep_receiver_busy() -> None:
    receiver = Receiver()
    receiver.take(SnapshotChunk(3, 7, 0, False, b""))
    assert receiver.incoming.is_busy(6)
    assert not receiver.incoming.is_busy(7)
