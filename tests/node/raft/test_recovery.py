"""A member's directory: how it is founded, what a start accepts and what it refuses."""

import contextlib

import pytest
from cluster_support import CLUSTER_ID
from crashing_disk import CrashingDisk, PowerCut
from storage_support import (
    VOTERS,
    expect_recovery_error,
    make_disk,
    make_empty_storage,
    make_entries,
    make_snapshot,
    make_storage,
    recover,
    store_snapshot,
)

from ringrift.node.raft.ready import HardState, Ready, SnapshotMetadata
from ringrift.node.raft.storage import (
    RECOVERY_BATCH_ENTRIES,
    Storage,
    bootstrap_empty_storage,
    bootstrap_storage,
    delete_log_and_snapshots,
    is_bootstrapped,
    read_vote,
    recover_in_steps,
    write_vote,
)
from ringrift.node.runtime.disk import DiskFullError
from ringrift.node.state.commands import ChangeVoters, encode_command
from ringrift.wire.raft import MAX_VOTERS, Entry, Voters

# Founding


def test_a_founded_directory_holds_the_voters_as_entry_1() -> None:
    disk = make_disk()
    assert not is_bootstrapped(disk)
    bootstrap_storage(disk, CLUSTER_ID, "b", VOTERS)
    assert is_bootstrapped(disk)
    disk.crash()
    _, recovered = Storage.recover(disk, CLUSTER_ID, "b")
    assert (recovered.hard_state, recovered.origin) == (HardState(1), SnapshotMetadata())
    first = Entry(1, 1, 0, 0, 0, encode_command(ChangeVoters()), VOTERS)
    assert recovered.entries == [first]
    assert recovered.state.apply(first).index == 1
    other = make_disk(1)
    bootstrap_storage(other, CLUSTER_ID, "a", VOTERS)
    assert other.read(f"{1:020d}.log") == disk.read(f"{1:020d}.log")


def test_a_founding_cut_short_is_repeated_and_a_whole_one_is_not() -> None:
    seen: set[bool] = set()
    for seed in range(40):
        for fuse in range(9):
            disk = make_disk(seed)
            disk.crash_after = fuse
            with contextlib.suppress(PowerCut):
                bootstrap_storage(disk, CLUSTER_ID, "a", VOTERS)
            disk.crash()
            seen.add(is_bootstrapped(disk))
            if not is_bootstrapped(disk):
                bootstrap_storage(disk, CLUSTER_ID, "a", VOTERS)
            with pytest.raises(AssertionError):
                bootstrap_storage(disk, CLUSTER_ID, "a", VOTERS)
            disk.crash()
            assert len(recover(disk)[1].entries) == 1
    assert seen == {True, False}


def test_a_founding_that_finds_no_room_may_be_repeated() -> None:
    for capacity in range(0, 200, 7):
        disk = make_disk(capacity)
        disk.capacity = capacity
        with pytest.raises(DiskFullError):
            bootstrap_storage(disk, CLUSTER_ID, "a", VOTERS)
        disk.capacity = None
        assert not is_bootstrapped(disk)
        bootstrap_storage(disk, CLUSTER_ID, "a", VOTERS)
        assert len(recover(disk)[1].entries) == 1


def test_a_directory_that_is_to_join_knows_nothing() -> None:
    disk, _ = make_empty_storage()
    assert is_bootstrapped(disk)
    disk.crash()
    _, recovered = recover(disk)
    assert (recovered.hard_state, recovered.origin) == (HardState(), SnapshotMetadata())
    assert (recovered.entries, recovered.chunk_count, recovered.torn) == ([], 0, False)
    with pytest.raises(AssertionError):
        bootstrap_empty_storage(disk, CLUSTER_ID, "a")


@pytest.mark.parametrize(
    "voters", [("b",), ("b", "a"), ("a", "a"), tuple("abcdefghi"[: MAX_VOTERS + 1])]
)
def test_only_sorted_voters_of_whom_one_is_found(voters: Voters) -> None:
    with pytest.raises(AssertionError):
        bootstrap_storage(make_disk(), CLUSTER_ID, "a", voters)


# What a start accepts


def test_a_start_reads_in_small_steps() -> None:
    disk, storage = make_empty_storage()
    storage.write(
        Ready(1, HardState(1, "a"), entries=make_entries(1, 3 * RECOVERY_BATCH_ENTRIES, size=0))
    )
    storage.sync()
    *steps, done = recover_in_steps(disk, CLUSTER_ID, "a")
    assert len(steps) >= 3 and not any(steps)
    assert done is not None and len(done[1].entries) == 3 * RECOVERY_BATCH_ENTRIES


def test_snapshot_log_and_promises_are_found_again() -> None:
    disk, storage = make_storage(30)
    store_snapshot(storage, 12)
    store_snapshot(storage, 20)
    storage.write(Ready(3, HardState(4, "c"), entries=make_entries(31, 33, 4)))
    storage.sync()
    disk.crash()
    _, recovered = recover(disk)
    assert recovered.hard_state == HardState(4, "c")
    assert recovered.origin == SnapshotMetadata(20, 1, VOTERS)
    assert recovered.chunk_count == len(make_snapshot(20)) == 2
    assert recovered.state.voters == VOTERS
    assert recovered.entries == [*make_entries(21, 30), *make_entries(31, 33, 4)]
    assert not recovered.torn


def test_a_tear_is_told() -> None:
    torn = 0
    for seed in range(20):
        disk, storage = make_storage(3, seed)
        storage.write(Ready(3, entries=make_entries(4, 9)))
        disk.crash()
        recovered = recover(disk)[1]
        assert recovered.torn == bool(disk.torn) or len(recovered.entries) in (3, 9)
        torn += recovered.torn
    assert torn


def test_a_log_that_ends_before_the_snapshot_is_begun_anew_behind_it() -> None:
    disk, storage = make_storage(5)
    storage.seal()
    store_snapshot(storage, 9)
    disk.crash()
    again, recovered = recover(disk)
    assert (recovered.origin.index, recovered.entries) == (9, [])
    assert not any(name.endswith(".log") for name in disk.names())
    again.write(Ready(1, entries=make_entries(10, 11)))
    again.sync()
    assert recover(disk)[1].entries == list(make_entries(10, 11))


def test_a_log_of_another_history_than_the_snapshot_is_begun_anew_behind_it() -> None:
    for fuse in [None, *range(12)]:
        disk, storage = make_storage(20)
        storage.write(Ready(3, HardState(7, "b")))
        storage.seal()
        store_snapshot(storage, 9, 7)
        disk.crash_after = fuse
        try:
            recover(disk)
        except PowerCut:
            disk.crash()
        recovered = recover(disk)[1]
        assert (recovered.origin.term, recovered.entries) == (7, [])
        assert recovered.hard_state == HardState(7, "b")


def test_a_snapshot_of_a_later_term_than_the_vote_raises_the_term_durably() -> None:
    disk, storage = make_storage(3)
    store_snapshot(storage, 9, 6)
    assert recover(disk)[1].hard_state == HardState(6)
    vote = read_vote(disk)
    assert vote is not None and vote.hard_state == HardState(6)


def test_leftovers_of_a_crash_go() -> None:
    disk, storage = make_storage(3)
    storage.store_chunk(2, 0, b"half", final=False)
    disk.append("vote.tmp", b"half")
    recover(disk)
    assert not any(name.endswith(".tmp") for name in disk.names())


def test_a_start_that_finds_no_room_may_be_repeated() -> None:
    disk, storage = make_storage(20)
    storage.seal()
    store_snapshot(storage, 9, 7)
    disk.capacity = disk.used
    with pytest.raises(DiskFullError):
        recover(disk)
    disk.capacity = None
    assert recover(disk)[1].origin == SnapshotMetadata(9, 7, VOTERS)


# What a start refuses


def test_strangers_and_lost_votes_are_refused() -> None:
    disk, _ = make_storage(3)
    assert "is of cluster" in expect_recovery_error(disk, incarnation="cd" * 16)
    assert "is of node a, not of b" in expect_recovery_error(disk, node="b")
    disk.remove("vote")
    assert is_bootstrapped(disk)
    assert "no vote file" in expect_recovery_error(disk)


def test_a_vote_from_an_earlier_time_than_the_log_is_refused() -> None:
    disk, storage = make_storage(3)
    old = read_vote(disk)
    assert old is not None
    storage.write(Ready(3, HardState(2, "a"), entries=make_entries(4, 5, 2)))
    storage.sync()
    write_vote(disk, old)
    assert "vote file is of term 1, but the log of term 2" in expect_recovery_error(disk)


def test_a_log_that_does_not_reach_back_to_the_snapshot_is_refused() -> None:
    disk, storage = make_storage(20)
    store_snapshot(storage, 10)
    store_snapshot(storage, 15)
    storage.compact(15)
    for name in [name for name in disk.names() if name.endswith(".snap")]:
        disk.remove(name)
    assert "but the snapshot ends at 0" in expect_recovery_error(disk)


def test_a_log_of_an_earlier_term_than_the_snapshot_right_before_it_is_refused() -> None:
    disk, storage = make_empty_storage()
    storage.write(Ready(1, HardState(2, "a")))
    store_snapshot(storage, 9, 2)
    storage.write(
        Ready(2, reset_to=SnapshotMetadata(9, 2, VOTERS), entries=make_entries(10, 11, 2))
    )
    storage.sync()
    disk.remove(f"{9:020d}.snap")
    for number, chunk in enumerate(make_snapshot(9, 5)):
        storage.store_chunk(9, number, chunk, final=number == 1)
    assert "Entry 10 of the log is of term 2" in expect_recovery_error(disk)


def test_a_snapshot_under_another_name_is_refused() -> None:
    disk, storage = make_storage(20)
    store_snapshot(storage, 10)
    disk.rename(f"{10:020d}.snap", f"{12:020d}.snap")
    assert "ends at entry 10; restore" in expect_recovery_error(disk)


def test_a_rotten_snapshot_is_refused_and_the_one_before_serves_once_it_is_removed() -> None:
    disk, storage = make_storage(30)
    store_snapshot(storage, 10)
    store_snapshot(storage, 20)
    storage.compact(20)
    newest = f"{20:020d}.snap"
    disk.flip_bits(newest, 30, 1)
    sentence = expect_recovery_error(disk)
    assert f"remove {newest} to start from {10:020d}.snap and the log." in sentence
    disk.remove(newest)
    recovered = recover(disk)[1]
    assert recovered.origin.index == 10
    assert recovered.entries == list(make_entries(11, 30))


@pytest.mark.parametrize("older", [[], [3], [18]])
def test_a_rotten_snapshot_that_nothing_stands_in_for_is_refused(older: list[int]) -> None:
    """Its own log begins behind it, or ends before it: what it held is nowhere else."""
    disk, storage = make_storage(20)
    for index in older:
        store_snapshot(storage, index)
    store_snapshot(storage, 25)
    storage.write(Ready(3, reset_to=SnapshotMetadata(25, 1, VOTERS), entries=make_entries(26, 28)))
    storage.sync()
    disk.flip_bits(f"{25:020d}.snap", 30, 1)
    assert "; restore the directory" in expect_recovery_error(disk)
    other, storage = make_storage(20)
    store_snapshot(storage, 10)
    store_snapshot(storage, 25)
    other.flip_bits(f"{25:020d}.snap", 30, 1)
    assert "; restore the directory" in expect_recovery_error(other)


def test_any_flipped_byte_of_what_a_clean_end_left_is_refused() -> None:
    def left() -> CrashingDisk:
        disk, storage = make_storage(12)
        store_snapshot(storage, 4)
        store_snapshot(storage, 9)
        storage.compact(9)
        storage.write(
            Ready(3, HardState(2, "b"), truncate_after=10, entries=make_entries(11, 12, 2))
        )
        storage.sync()
        storage.seal()
        return disk

    whole = left()
    for name in whole.names():
        for position in range(len(whole.read(name))):
            if name == f"{4:020d}.snap":
                continue
            disk = left()
            disk.flip_bits(name, position, 1 << position % 8)
            expect_recovery_error(disk)


# Forgetting


def test_who_has_no_vote_any_more_keeps_its_promise_and_nothing_else() -> None:
    disk = make_disk()
    delete_log_and_snapshots(disk)
    assert disk.names() == []
    disk, storage = make_storage(40)
    store_snapshot(storage, 30)
    storage.seal()
    delete_log_and_snapshots(disk)
    disk.crash()
    assert disk.names() == ["vote"] and is_bootstrapped(disk)
    storage, back = recover(disk)
    assert back.hard_state == HardState(1, "a")
    assert (back.origin, back.entries) == (SnapshotMetadata(), [])
    with pytest.raises(AssertionError):
        storage.write(Ready(1, HardState(1, "b")))


def test_a_forgetting_cut_short_anywhere_can_be_read_and_ended() -> None:
    for fuse in range(200):
        disk, storage = make_storage(40, seed=fuse)
        store_snapshot(storage, 10)
        store_snapshot(storage, 30)
        storage.compact(10)
        storage.seal()
        disk.crash_after = fuse
        try:
            delete_log_and_snapshots(disk)
        except PowerCut:
            disk.crash()
            _, back = recover(disk)
            assert back.hard_state == HardState(1, "a")
            delete_log_and_snapshots(disk)
            assert disk.names() == ["vote"]
        else:
            assert fuse > 10
            return
    raise AssertionError("it never ended")
