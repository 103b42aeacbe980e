"""A member's directory: writing through crashes and full disks, and its snapshots."""

from collections.abc import Callable

import pytest
from cluster_support import CLUSTER_ID
from crashing_disk import CrashingDisk, PowerCut
from storage_support import (
    VOTERS,
    expect_recovery_error,
    make_empty_storage,
    make_entries,
    make_snapshot,
    make_storage,
    recover,
    store_snapshot,
)

from ringrift.node.raft.log import Log
from ringrift.node.raft.ready import HardState, Ready, SnapshotMetadata
from ringrift.node.raft.storage import Storage, read_vote
from ringrift.node.runtime.disk import DiskFullError
from ringrift.node.sim.disk import MemoryDisk
from ringrift.node.state.snapshot import SnapshotError

# Writing


def test_a_cut_is_noted_before_and_forgotten_after_and_the_end_is_safe_again() -> None:
    disk, storage = make_storage(12)
    storage.seal()
    storage.write(Ready(3, truncate_after=5))
    vote = read_vote(disk)
    assert vote is not None and (vote.sealed, vote.cutting) == (5, False)
    for seed in range(30):
        for fuse in range(12):
            disk, storage = make_storage(12, seed)
            storage.seal()
            disk.crash_after = fuse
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
def test_power_may_go_between_a_cut_and_its_sync(sealed: int) -> None:
    """The records behind the cut prove that those in the zeroed sector were synced once."""

    def one(seed: int) -> tuple[CrashingDisk, Storage]:
        disk, storage = make_storage(sealed, seed, 10_000)
        storage.seal()
        for index in range(sealed + 1, 13):
            storage.write(Ready(2, entries=make_entries(index, index)))
            storage.sync()
        return disk, storage

    disk, storage = one(0)
    steps = -disk.steps
    storage.write(Ready(3, truncate_after=4))
    steps += disk.steps
    zeroed = 0
    for seed in range(40):
        disk, storage = one(seed)
        whole = disk.read(f"{1:020d}.log")
        # Taking the note back is 4 steps, and the sync of the cut is the one before.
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


def test_damage_that_no_cut_explains_is_refused_wherever_the_log_was_sealed() -> None:
    disk, _ = make_storage(12, segment_bytes=10_000)
    vote = read_vote(disk)
    assert vote is not None and vote.sealed == 0
    disk.flip_bits(f"{1:020d}.log", 400, 1)
    assert "is damaged and was acknowledged" in expect_recovery_error(disk)


def test_only_what_is_durable_is_sealed() -> None:
    for seed in range(20):
        disk, storage = make_storage(3, seed)
        storage.write(Ready(3, entries=make_entries(4, 9)))
        storage.seal()
        disk.crash()
        assert recover(disk)[1].entries[:3] == list(make_entries(1, 3))


def test_what_follows_a_cut_or_nothing_may_be_cut_too() -> None:
    disk, storage = make_storage(5)
    before = {name: disk.read(name) for name in disk.names()}
    storage.write(Ready(3, truncate_after=5))
    storage.write(Ready(4, truncate_after=9))
    assert {name: disk.read(name) for name in disk.names()} == before


def test_a_promise_is_never_taken_back() -> None:
    _, storage = make_empty_storage()
    storage.write(Ready(1, HardState(3, None)))
    storage.write(Ready(1, HardState(3, "b")))
    for wrong in (HardState(3, "a"), HardState(3, None), HardState(2, "b")):
        with pytest.raises(AssertionError):
            storage.write(Ready(2, wrong))
    with pytest.raises(AssertionError):
        storage.write(Ready(2, entries=make_entries(1, 1, 4)))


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
def test_a_batch_may_be_written_again_wherever_it_found_no_room(ready: Ready) -> None:
    full = 0
    for room in range(0, 400, 5):
        disk, storage = make_storage(20, room)
        other, plenty = make_storage(20, room)
        for each in (storage, plenty):
            store_snapshot(each, 30, 4)
            each.seal()
        disk.capacity = disk.used + room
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
        plenty.write(ready)
        storage.sync()
        plenty.sync()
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
def test_a_sync_that_fails_comes_through_as_it_is(call: Callable[[Storage], None]) -> None:
    disk, storage = make_storage(5)
    disk.fsync_fails = True
    with pytest.raises(OSError, match="Input/output") as failure:
        call(storage)
    assert not isinstance(failure.value, DiskFullError)


# Snapshots


def test_a_snapshot_without_room_leaves_nothing_and_tells_so_for_all_that_follows() -> None:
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


def test_a_snapshot_that_is_begun_takes_the_place_of_an_unfinished_one() -> None:
    disk, storage = make_storage(5)
    assert storage.store_chunk(3, 0, b"own", final=False)
    assert storage.store_chunk(9, 0, make_snapshot(9)[0], final=False)
    assert [name for name in disk.names() if "snap" in name] == [f"{9:020d}.snap.tmp"]
    assert not storage.store_chunk(3, 1, b"late", final=True)
    assert not storage.store_chunk(9, 2, b"out of order", final=False)
    assert storage.store_chunk(9, 1, make_snapshot(9)[1], final=True)
    assert recover(disk)[1].origin.index == 9


def test_chunks_of_kept_snapshots_are_read_in_any_order_and_gone_ones_are_none() -> None:
    disk, storage = make_storage(20)
    for index in (5, 9):
        store_snapshot(storage, index)
    assert storage.read_chunk(9, 1) == make_snapshot(9)[1]
    assert storage.read_chunk(5, 0) == make_snapshot(5)[0]
    assert storage.read_chunk(9, 0) == make_snapshot(9)[0]
    with pytest.raises(SnapshotError, match="cut short"):
        storage.read_chunk(9, 2)
    store_snapshot(storage, 14)
    assert storage.read_chunk(5, 0) is None
    assert storage.read_chunk(14, 1) == make_snapshot(14)[1]
    # A leader may send one that is here already, cut into other chunks.
    assert storage.read_chunk(14, 1) is not None
    for number, chunk in enumerate((b"a", b"bc", b"d")):
        assert storage.store_chunk(14, number, chunk, final=number == 2)
    assert storage.read_chunk(14, 2) == b"d"
    disk.truncate(f"{14:020d}.snap", 7)
    assert storage.read_chunk(14, 0) == b"a"
    with pytest.raises(SnapshotError, match="cut short"):
        storage.read_chunk(14, 1)


def test_the_log_is_kept_from_the_older_snapshot_on_and_for_those_who_are_late() -> None:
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
