"""Log truncation, reset and disk-full handling."""

import random
import zlib

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift.base.disk import DiskFullError
from ringrift.node.raft.log import HEADER_BYTES, Log, LogCorruptError, SegmentHeader, pack_header
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.raft import MAX_COMMAND_BYTES, MAX_VOTERS, Entry
from tests.support.crashing_disk import CrashingDisk, PowerCut
from tests.support.node.raft.log import CLUSTER, make_entry, recover, write_log


def test_append_continues_after_truncation() -> None:
    for after in range(31):
        disk = MemoryDisk(random.Random(0))
        log = recover(disk)
        for first in range(1, 31, 3):
            log.append([make_entry(first + i, 1 + first // 10) for i in range(3)])
            log.sync()
        assert len(disk.names()) > 4
        log.truncate(after)
        assert (log.last_index, log.synced_index) == (after, after)
        assert log.last_term == (0 if after == 0 else 1 + ((after - 1) // 3 * 3 + 1) // 10)
        log.append([make_entry(after + 1, 9, size=70), make_entry(after + 2, 10)])
        log.sync()
        again = recover(disk, sealed=after + 2)
        assert not again.torn
        assert [again.term_at(i) for i in (after + 1, after + 2)] == [9, 10]
        assert [e.index for e in again.entries(0)] == list(range(1, after + 3))
        assert list(again.entries(after)) == [
            make_entry(after + 1, 9, size=70),
            make_entry(after + 2, 10),
        ]


@pytest.mark.extended
@settings(max_examples=400, deadline=None, derandomize=True)
@given(
    seed=st.integers(0, 2**32),
    batches=st.lists(st.integers(1, 5), min_size=1, max_size=12),
    unsynced=st.integers(0, 4),
    crash_after=st.integers(0, 12),
    data=st.data(),
)
def test_crash_during_truncation_leaves_a_valid_prefix(
    seed: int, batches: list[int], unsynced: int, crash_after: int, data: st.DataObject
) -> None:
    disk = CrashingDisk(random.Random(seed))
    log = recover(disk)
    known: list[Entry] = []
    for term, size in enumerate(batches, 1):
        known += [make_entry(len(known) + 1 + i, term) for i in range(size)]
        log.append(known[-size:])
        log.sync()
    log.append([make_entry(log.last_index + 1 + i, 99) for i in range(unsynced)])
    synced = len(known)
    known += [make_entry(synced + 1 + i, 99) for i in range(unsynced)]
    after = data.draw(st.integers(0, len(known)))
    disk.crash_after = crash_after
    done = False
    try:
        log.truncate(after)
        done = True
    except PowerCut:
        pass
    disk.crash()
    cut_after = after if after < synced else None
    again = Log.recover(
        disk, CLUSTER, sealed=min(after, synced), cut_after=cut_after, segment_bytes=400
    )
    found = list(again.entries(0))
    assert found == known[: len(found)]
    assert len(found) >= min(after, synced)
    if done and after < len(known):
        assert len(found) == after
    again.append([make_entry(again.last_index + 1, 100)])
    again.sync()
    assert recover(disk).last_term == 100


def test_interrupted_truncation_needs_marker_to_recover() -> None:
    """Power can fail after the rest of a sector is zeroed but before the file length changes."""
    refused = 0
    for seed in range(60):
        disk = CrashingDisk(random.Random(seed))
        log = recover(disk, segment_bytes=10_000)
        for index in range(1, 20):
            log.append([make_entry(index)])
            log.sync()
        disk.crash_after = 1
        with pytest.raises(PowerCut):
            log.truncate(4)
        disk.crash()
        try:
            Log.recover(disk, CLUSTER, sealed=4, segment_bytes=10_000)
        except LogCorruptError:
            refused += 1
            assert Log.recover(disk, CLUSTER, sealed=4, cut_after=4).last_index == 4
        with pytest.raises(LogCorruptError):
            disk.flip_bits(disk.names()[0], 60, 1)
            Log.recover(disk, CLUSTER, sealed=4, cut_after=4)
    assert refused


def test_term_lookup_survives_compaction_and_reset() -> None:
    log = recover(MemoryDisk(random.Random(0)))
    terms = [1, 1, 3, 3, 3, 4, 8, 8, 8, 8, 9, 9]
    for index, term in enumerate(terms, 1):
        log.append([make_entry(index, term)])
        log.sync()
    assert [log.term_at(i) for i in range(14)] == [0, *terms, 0]
    log.compact(9)
    assert log.first_index > 4
    known = range(log.first_index - 1, 13)
    assert [log.term_at(i) for i in known] == terms[log.first_index - 2 :]
    again = recover(log.disk)  # pyright: ignore[reportArgumentType]
    assert again.term_at(again.first_index - 1) == 0
    again.set_base_term(again.first_index - 1, terms[again.first_index - 2])
    assert [again.term_at(i) for i in known] == terms[log.first_index - 2 :]
    with pytest.raises(LogCorruptError, match="has term"):
        again.set_base_term(again.first_index - 1, 77)
    again.reset(50, 12)
    assert [again.term_at(i) for i in (49, 50, 51)] == [0, 12, 0]


@pytest.mark.extended
def test_append_on_full_disk_is_atomic_and_retryable() -> None:
    rng = random.Random(7)
    begun = partly = 0
    for seed in range(300):
        disk, unlimited = (MemoryDisk(random.Random(seed)) for _ in range(2))
        log, other = recover(disk), recover(unlimited)
        for index in range(1, 30, 2):
            batch = [make_entry(index), make_entry(index + 1, size=rng.randint(0, 90))]
            if rng.random() < 0.4:
                disk.capacity = disk.used + rng.randint(0, 140)
            before = {name: disk.read(name) for name in disk.names()}
            was = (log.last_index, log.synced_index, log.last_term)
            try:
                log.append(batch)
            except DiskFullError:
                assert (log.last_index, log.synced_index, log.last_term) == was
                after = {name: disk.read(name) for name in disk.names()}
                new = {n: d for n, d in after.items() if n not in before}
                assert all(len(data) == HEADER_BYTES for data in new.values())
                assert {n: d for n, d in after.items() if n in before} == before
                begun += bool(new)
                partly += not new
                if seed % 3 == 0:
                    break
                disk.capacity = None
                log.append(batch)
            other.append(batch)
            log.sync()
            other.sync()
        disk.crash()
        assert {n: disk.read(n) for n in unlimited.names()} == {
            n: unlimited.read(n) for n in unlimited.names()
        }
        assert recover(disk).last_index == other.last_index
    assert begun and partly


def test_fsync_error_propagates() -> None:
    disk = MemoryDisk(random.Random(0))
    log = recover(disk)
    log.append([make_entry(1)])
    disk.fsync_fails = True
    with pytest.raises(OSError, match="Input/output"):
        log.sync()
    assert log.synced_index == 0


def test_corruption_while_running_is_detected() -> None:
    disk = write_log([9], segment_bytes=10_000)
    log = recover(disk, segment_bytes=10_000)
    disk.flip_bits(disk.names()[0], HEADER_BYTES + 10, 1)
    with pytest.raises(LogCorruptError, match="while in use"):
        list(log.entries(0))
    with pytest.raises(LogCorruptError, match="while in use"):
        log.truncate(5)


def test_largest_configuration_round_trips() -> None:
    disk = MemoryDisk(random.Random(0))
    log = recover(disk)
    voters = tuple("\U0001f600" * 63 + str(i) for i in range(MAX_VOTERS))
    new = Entry(1, 1, 5, 0, 0, bytes(MAX_COMMAND_BYTES), voters)
    log.append([new])
    log.sync()
    assert list(recover(disk).entries(0)) == [new]


def test_segment_with_wrong_magic_is_rejected() -> None:
    disk = MemoryDisk(random.Random(0))
    header = bytearray(pack_header(SegmentHeader(CLUSTER, 1, 0)))
    header[:8] = b"SOMEELSE"
    header[-4:] = zlib.crc32(header[:-4]).to_bytes(4, "big")
    disk.append(f"{1:020d}.log", bytes(header) + b"more")
    with pytest.raises(LogCorruptError, match=r"header of .* is damaged"):
        recover(disk)


def test_empty_append_creates_no_segment() -> None:
    log = recover(MemoryDisk(random.Random(0)))
    log.append([])
    log.sync()
    assert (log.first_index, log.synced_index, log.disk.names()) == (1, 0, [])


def test_emptied_log_matches_a_new_log() -> None:
    for empty in (lambda log: log.truncate(0), lambda log: log.reset(0, 0)):
        disk = write_log([3, 3, 3])
        log = recover(disk)
        empty(log)
        assert disk.names() == []
        log.append([make_entry(1), make_entry(2), make_entry(3)])
        log.sync()
        new = write_log([3])
        assert {n: disk.read(n) for n in disk.names()} == {n: new.read(n) for n in new.names()}


def test_segment_abandoned_on_full_disk_stays_deleted() -> None:
    """If it reappeared after a crash, a torn write in the previous segment would look corrupt."""
    removed = torn = 0
    for seed in range(200):
        disk = MemoryDisk(random.Random(seed))
        log = recover(disk)
        log.append([make_entry(1), make_entry(2), make_entry(3, size=400)])
        log.sync()
        disk.capacity = disk.used + HEADER_BYTES // 2
        with pytest.raises(DiskFullError):
            log.append([make_entry(4)])
        removed += disk.names() == [f"{1:020d}.log"]
        disk.capacity = None
        log.truncate(2)
        log.append([make_entry(3, 2), make_entry(4, 2, size=200)])
        disk.crash()
        again = recover(disk)
        assert again.last_index >= 2
        torn += again.torn
    assert removed == 200 and torn
