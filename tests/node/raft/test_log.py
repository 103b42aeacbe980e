"""Log recovery: synced entries survive, torn writes are truncated and corruption is rejected."""

import random

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift.node.raft.log import (
    HEADER_BYTES,
    Log,
    LogCorruptError,
    SegmentHeader,
    pack_header,
    read_record,
)
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.raft import MAX_COMMAND_BYTES, Entry
from tests.support.node.raft.log import CLUSTER, make_entry, recover, write_log


def test_synced_entries_round_trip_across_segments() -> None:
    disk = write_log([3, 1, 5, 2])
    log = recover(disk)
    assert (log.first_index, log.last_index, log.last_term, log.synced_index) == (1, 11, 1, 11)
    assert len(disk.names()) == 2
    assert list(log.entries(0)) == [make_entry(i) for i in range(1, 12)]
    assert [e.index for e in log.entries(7)] == [8, 9, 10, 11]
    log.append([make_entry(12, term=4)])
    log.sync()
    assert recover(disk).last_term == 4


def test_maximum_size_command_fits_in_a_log_record() -> None:
    disk = write_log([])
    log = recover(disk)
    log.append([make_entry(1, size=MAX_COMMAND_BYTES)])
    log.sync()
    assert len(next(recover(disk).entries(0)).command) == MAX_COMMAND_BYTES


@pytest.mark.extended
@settings(max_examples=150)
@given(
    seed=st.integers(0, 2**32),
    batches=st.lists(st.integers(1, 6), max_size=8),
    unsynced=st.integers(0, 6),
    crashes=st.integers(1, 3),
)
def test_acknowledged_entries_survive_any_crash(
    seed: int, batches: list[int], unsynced: int, crashes: int
) -> None:
    disk = MemoryDisk(random.Random(seed))
    known: list[Entry] = []
    for boot in range(1, crashes + 1):
        log = recover(disk)
        found = list(log.entries(0))
        # Unacknowledged entries may survive. Once recovered, they must stay durable.
        assert found[: len(known)] == known
        known = found
        for size in batches:
            new = [make_entry(log.last_index + 1 + i, boot, size=30 * boot) for i in range(size)]
            log.append(new)
            log.sync()
            known += new
        log.append([make_entry(log.last_index + 1 + i, boot) for i in range(unsynced)])
        disk.crash()
    log = recover(disk)
    found = list(log.entries(0))
    assert found[: len(known)] == known
    assert len(found) <= len(known) + unsynced


def test_any_bit_flip_in_sealed_log_is_detected() -> None:
    for name, size in _sizes(write_log([2, 1, 3, 1])):
        for position in range(size):
            disk = write_log([2, 1, 3, 1])
            disk.flip_bits(name, position, 1 << position % 8)
            with pytest.raises(LogCorruptError) as caught:
                recover(disk, sealed=7)
            assert str(caught.value).endswith(".") and "\n" not in str(caught.value)


def test_bit_flip_in_unsealed_log_loses_at_most_the_last_batch() -> None:
    """No later record proves that the last batch was synced, so a flip there looks torn."""
    batches = [2, 1, 3, 2]
    truncated = refused = 0
    for name, size in _sizes(write_log(batches, segment_bytes=10_000)):
        for position in range(size):
            disk = write_log(batches, segment_bytes=10_000)
            disk.flip_bits(name, position, 1 << position % 8)
            try:
                log = recover(disk)
            except LogCorruptError:
                refused += 1
            else:
                truncated += 1
                assert log.last_index >= 6
                assert list(log.entries(0)) == [make_entry(i) for i in range(1, log.last_index + 1)]
    assert refused > 2 * truncated > 0


def _sizes(disk: MemoryDisk) -> list[tuple[str, int]]:
    return [(name, len(disk.read(name))) for name in disk.names()]


def test_log_recovers_from_tail_torn_at_any_byte() -> None:
    whole = write_log([2, 1, 3], segment_bytes=10_000)
    (name,) = whole.names()
    for size in range(len(whole.read(name))):
        disk = write_log([2, 1, 3], segment_bytes=10_000)
        disk.truncate(name, size)
        log = recover(disk)
        assert list(log.entries(0)) == [make_entry(i) for i in range(1, log.last_index + 1)]
        log.append([make_entry(log.last_index + 1, 9)])
        log.sync()
        assert recover(disk).last_index == log.last_index


def test_missing_or_foreign_segment_is_rejected() -> None:
    names = write_log([3] * 6).names()
    assert len(names) >= 3
    disk = write_log([3] * 6)
    disk.remove(names[1])
    with pytest.raises(LogCorruptError, match="does not follow"):
        recover(disk)
    disk = write_log([3] * 6)
    disk.rename(names[0], f"{7:020d}.log")
    with pytest.raises(LogCorruptError):
        recover(disk)
    disk = write_log([3] * 6)
    with pytest.raises(LogCorruptError, match="another cluster"):
        Log.recover(disk, bytes(16), sealed=0)
    disk = write_log([3] * 6 + [1])
    disk.remove(disk.names()[-1])
    with pytest.raises(LogCorruptError, match="ends at entry 18, but entry 19 was acknowledged"):
        recover(disk, sealed=19)


def test_newer_log_format_is_rejected_with_advice() -> None:
    disk = MemoryDisk(random.Random(0))
    disk.append(f"{1:020d}.log", pack_header(SegmentHeader(CLUSTER, 1, 0, version=2)))
    with pytest.raises(LogCorruptError, match="has format 2, but this version reads 1; run the"):
        recover(disk)


def test_corrupt_log_is_not_modified() -> None:
    disk = write_log([3, 3, 3, 3])
    disk.flip_bits(disk.names()[0], 60, 4)
    before = {name: disk.read(name) for name in disk.names()}
    with pytest.raises(LogCorruptError):
        recover(disk)
    assert {name: disk.read(name) for name in disk.names()} == before


def test_compaction_durably_deletes_whole_segments() -> None:
    disk = write_log([4] * 10)
    log = recover(disk)
    log.compact(0)
    assert log.first_index == 1
    log.compact(17)
    assert 1 < log.first_index <= 18
    disk.crash()
    again = recover(disk)
    assert (again.first_index, again.last_index) == (log.first_index, 40)
    again.compact(1_000)
    assert again.last_index == 40


def test_reset_log_continues_after_snapshot() -> None:
    disk = write_log([4, 4])
    log = recover(disk)
    log.reset(100, 7)
    log.append([make_entry(101, 7)])
    log.sync()
    again = recover(disk)
    assert (again.first_index, again.last_index) == (101, 101)
    with pytest.raises(AssertionError):
        again.append([make_entry(103, 7)])
    with pytest.raises(AssertionError):
        again.append([make_entry(102, 6)])


def test_checksum_chain_rejects_record_from_another_log() -> None:
    """Two logs diverge at entry 2, so entry 3 of one must not follow entry 2 of the other."""
    disks = [MemoryDisk(random.Random(0)) for _ in range(2)]
    for disk, size in zip(disks, (20, 21), strict=True):
        log = recover(disk, segment_bytes=10_000)
        log.append([make_entry(1), make_entry(2, size=size), make_entry(3)])
        log.sync()
    (name,) = disks[0].names()
    ours, theirs = (disk.read(name) for disk in disks)
    newest, offset = None, HEADER_BYTES
    while (record := read_record(ours, offset)) is not None:
        newest, offset = offset, record.end
    assert newest is not None and read_record(theirs, newest + 1) is not None
    disks[0].truncate(name, newest)
    disks[0].append(name, theirs[newest + 1 :])
    assert recover(disks[0]).last_index == 2


def test_recovery_syncs_data_left_by_killed_process() -> None:
    for seed in range(30):
        disk = MemoryDisk(random.Random(seed))
        log = recover(disk)
        log.append([make_entry(1)])
        log.sync()
        log.append([make_entry(2), make_entry(3, size=200)])
        assert recover(disk).last_index == 3
        disk.crash()
        assert recover(disk).last_index == 3
