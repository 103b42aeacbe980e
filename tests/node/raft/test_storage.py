"""Storage writes and snapshots under crashes and full disks."""

from collections.abc import Callable

import pytest

from ringrift.base.disk import DiskFullError
from ringrift.cluster.state.snapshot import SnapshotError
from ringrift.node.raft.log import Log
from ringrift.node.raft.ready import HardState, Ready, SnapshotMetadata
from ringrift.node.raft.storage import Storage, read_vote
from ringrift.sim.disk import MemoryDisk
from tests.support.cluster.state.cluster import CLUSTER_ID
from tests.support.crashing_disk import CrashingDisk, PowerCut
from tests.support.node.raft.storage import (
    VOTERS,
    expect_recovery_error,
    make_empty_storage,
    make_entries,
    make_snapshot,
    make_storage,
    recover,
    store_snapshot,
)

# Writing


@pytest.mark.extended
def test_truncation_marker_is_cleared_after_write_or_recovery() -> None:
    disk, storage = make_storage(12)
    storage.seal()
    storage.write(Ready(3, truncate_after=5))
    vote = read_vote(disk)
    assert vote is not None and (vote.sealed, vote.cutting) == (5, False)
    for seed in range(30):
        for crash_after in range(12):
            disk, storage = make_storage(12, seed)
            storage.seal()
            disk.crash_after = crash_after
            with pytest.raises(PowerCut):
                storage.write(Ready(3, truncate_after=5))
                storage.write(Ready(4, truncate_after=1))
                raise PowerCut
            disk.crash()
            _, recovered = recover(disk)
            assert list(make_entries(1, 12))[: len(recovered.entries)] == recovered.entries
            vote = read_vote(disk)
            assert vote is not None and not vote.cutting
            assert vote.sealed <= len(recovered.entries)


@pytest.mark.parametrize("sealed", [0, 4, 12])
def test_power_loss_before_truncation_fsync_is_recoverable(sealed: int) -> None:
    """Records after the zeroed sector show that it was synced, yet it is not corruption."""

    def prepare(seed: int) -> tuple[CrashingDisk, Storage]:
        disk, storage = make_storage(sealed, seed, 10_000)
        storage.seal()
        for index in range(sealed + 1, 13):
            storage.write(Ready(2, entries=make_entries(index, index)))
            storage.sync()
        return disk, storage

    disk, storage = prepare(0)
    steps = -disk.steps
    storage.write(Ready(3, truncate_after=4))
    steps += disk.steps
    zeroed = 0
    for seed in range(40):
        disk, storage = prepare(seed)
        whole = disk.read(f"{1:020d}.log")
        # Clearing the marker takes the last 4 operations; the truncation's fsync precedes them.
        disk.crash_after = steps - 5
        with pytest.raises(PowerCut):
            storage.write(Ready(3, truncate_after=4))
        disk.crash()
        left = disk.read(f"{1:020d}.log")
        damaged = len(left) == len(whole) and left != whole
        zeroed += damaged
        _, recovered = recover(disk)
        assert recovered.entries == list(make_entries(1, 12 if left == whole else 4))
        assert recovered.torn == damaged
    assert zeroed


def test_corruption_beyond_sealed_index_is_rejected() -> None:
    disk, _ = make_storage(12, segment_bytes=10_000)
    vote = read_vote(disk)
    assert vote is not None and vote.sealed == 0
    disk.flip_bits(f"{1:020d}.log", 400, 1)
    assert "is damaged and was acknowledged" in expect_recovery_error(disk)


def test_seal_covers_only_durable_entries() -> None:
    for seed in range(20):
        disk, storage = make_storage(3, seed)
        storage.write(Ready(3, entries=make_entries(4, 9)))
        storage.seal()
        disk.crash()
        assert recover(disk)[1].entries[:3] == list(make_entries(1, 3))


def test_truncation_at_or_past_the_end_is_a_noop() -> None:
    disk, storage = make_storage(5)
    before = {name: disk.read(name) for name in disk.names()}
    storage.write(Ready(3, truncate_after=5))
    storage.write(Ready(4, truncate_after=9))
    assert {name: disk.read(name) for name in disk.names()} == before


def test_hard_state_cannot_regress() -> None:
    _, storage = make_empty_storage()
    storage.write(Ready(1, HardState(3, None)))
    storage.write(Ready(1, HardState(3, "b")))
    for wrong in (HardState(3, "a"), HardState(3, None), HardState(2, "b")):
        with pytest.raises(AssertionError):
            storage.write(Ready(2, wrong))
    with pytest.raises(AssertionError):
        storage.write(Ready(2, entries=make_entries(1, 1, 4)))


@pytest.mark.extended
@pytest.mark.parametrize(
    "ready",
    [
        Ready(9, HardState(5, "b")),
        Ready(9, HardState(5, "b"), truncate_after=4, entries=make_entries(5, 9, 5)),
        Ready(
            9,
            HardState(5),
            reset_to=SnapshotMetadata(30, 4, VOTERS),
            entries=make_entries(31, 33, 5),
        ),
        Ready(9, truncate_after=0, entries=make_entries(1, 2)),
        Ready(9, entries=make_entries(21, 40)),
    ],
)
def test_write_can_be_retried_after_full_disk(ready: Ready) -> None:
    full = 0
    for free_bytes in range(0, 400, 5):
        disk, storage = make_storage(20, free_bytes)
        other, unlimited = make_storage(20, free_bytes)
        for each in (storage, unlimited):
            store_snapshot(each, 30, 4)
            each.seal()
        disk.capacity = disk.used + free_bytes
        tries = 0
        while True:
            try:
                storage.write(ready)
                break
            except DiskFullError:
                tries += 1
                disk.capacity += 40
        full += bool(tries)
        disk.capacity = None
        unlimited.write(ready)
        storage.sync()
        unlimited.sync()
        assert {n: disk.read(n) for n in disk.names()} == {n: other.read(n) for n in other.names()}
        disk.crash()
        one, two = recover(disk)[1], recover(other)[1]
        assert (one.hard_state, one.origin, one.entries) == (
            two.hard_state,
            two.origin,
            two.entries,
        )
    assert full


@pytest.mark.parametrize(
    "call",
    [
        lambda storage: storage.sync(),
        lambda storage: storage.write(Ready(3, HardState(9, "a"))),
        lambda storage: storage.write(Ready(3, truncate_after=2)),
        lambda storage: storage.write(Ready(3, reset_to=SnapshotMetadata(9, 1, VOTERS))),
        lambda storage: store_snapshot(storage, 2),
    ],
)
def test_storage_propagates_fsync_errors(call: Callable[[Storage], None]) -> None:
    disk, storage = make_storage(5)
    disk.fsync_fails = True
    with pytest.raises(OSError, match="Input/output") as failure:
        call(storage)
    assert not isinstance(failure.value, DiskFullError)


# Snapshots


def test_full_disk_discards_partial_snapshot() -> None:
    disk, storage = make_storage(5)
    first, *_ = chunks = make_snapshot(3)
    disk.capacity = disk.used + len(first) + 20
    assert storage.store_chunk(3, 0, first, final=False)
    assert not storage.store_chunk(3, 1, bytes(200), final=False)
    disk.capacity = None
    assert not any(name.endswith(".tmp") for name in disk.names())
    assert not storage.store_chunk(3, 2, b"more", final=True)
    assert not any("snap" in name for name in disk.names())
    for number, chunk in enumerate(chunks):
        assert storage.store_chunk(3, number, chunk, final=number == len(chunks) - 1)
    assert [storage.read_chunk(3, n) for n in range(len(chunks))] == chunks


def test_new_snapshot_replaces_partial_one() -> None:
    disk, storage = make_storage(5)
    assert storage.store_chunk(3, 0, b"own", final=False)
    assert storage.store_chunk(9, 0, make_snapshot(9)[0], final=False)
    assert [name for name in disk.names() if "snap" in name] == [f"{9:020d}.snap.tmp"]
    assert not storage.store_chunk(3, 1, b"late", final=True)
    assert not storage.store_chunk(9, 2, b"out of order", final=False)
    assert storage.store_chunk(9, 1, make_snapshot(9)[1], final=True)
    assert recover(disk)[1].origin.index == 9


def test_read_chunk_handles_deleted_and_replaced_snapshots() -> None:
    disk, storage = make_storage(20)
    for index in (5, 9):
        store_snapshot(storage, index)
    assert storage.read_chunk(9, 1) == make_snapshot(9)[1]
    assert storage.read_chunk(5, 0) == make_snapshot(5)[0]
    assert storage.read_chunk(9, 0) == make_snapshot(9)[0]
    with pytest.raises(SnapshotError, match="truncated"):
        storage.read_chunk(9, 2)
    store_snapshot(storage, 14)
    assert storage.read_chunk(5, 0) is None
    assert storage.read_chunk(14, 1) == make_snapshot(14)[1]
    # A leader may resend an existing snapshot with different chunk boundaries.
    assert storage.read_chunk(14, 1) is not None
    for number, chunk in enumerate((b"a", b"bc", b"d")):
        assert storage.store_chunk(14, number, chunk, final=number == 2)
    assert storage.read_chunk(14, 2) == b"d"
    disk.truncate(f"{14:020d}.snap", 7)
    assert storage.read_chunk(14, 0) == b"a"
    with pytest.raises(SnapshotError, match="truncated"):
        storage.read_chunk(14, 1)


def test_compaction_keeps_entries_after_older_snapshot() -> None:
    def first_index(disk: MemoryDisk) -> int:
        return int(next(n for n in disk.names() if n.endswith(".log")).removesuffix(".log"))

    disk, storage = make_storage(60)
    store_snapshot(storage, 50)
    storage.compact(50)
    assert first_index(disk) == 1
    store_snapshot(storage, 55)
    storage.compact(20)
    assert 15 < first_index(disk) <= 21
    storage.compact(55)
    assert 45 < first_index(disk) <= 51
    recovered = recover(disk)[1]
    assert recovered.entries == list(make_entries(56, 60))
    log = Log.recover(disk, bytes.fromhex(CLUSTER_ID), sealed=0)
    assert log.term_at(60) == 1
