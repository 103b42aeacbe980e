"""Bootstrapping and recovering a voter's storage."""

import contextlib

import pytest

from ringrift.base.disk import DiskFullError
from ringrift.cluster.state.commands import ChangeVoters, encode_command
from ringrift.cluster.state.formats import NEWEST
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
from ringrift.wire.raft import MAX_VOTERS, Entry, Voters
from tests.support.cluster.state.cluster import CLUSTER_ID
from tests.support.crashing_disk import CrashingDisk, PowerCut
from tests.support.node.raft.storage import (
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

pytestmark = pytest.mark.usefixtures("newest_format")

# Bootstrap


def test_bootstrap_writes_voters_as_first_entry() -> None:
    disk = make_disk()
    assert not is_bootstrapped(disk)
    bootstrap_storage(disk, CLUSTER_ID, "b", VOTERS)
    assert is_bootstrapped(disk)
    disk.crash()
    _, recovered = Storage.recover(disk, CLUSTER_ID, "b")
    assert (recovered.hard_state, recovered.origin) == (HardState(1), SnapshotMetadata())
    first = Entry(
        1, 1, 0, 0, 0, encode_command(ChangeVoters(format=NEWEST, timing="local")), VOTERS
    )
    assert recovered.entries == [first]
    assert recovered.state.apply(first).index == 1
    assert recovered.state.parameters.rows["cluster"].format == NEWEST
    other = make_disk(1)
    bootstrap_storage(other, CLUSTER_ID, "a", VOTERS)
    assert other.read(f"{1:020d}.log") == disk.read(f"{1:020d}.log")


def test_only_interrupted_bootstrap_can_be_repeated() -> None:
    seen: set[bool] = set()
    for seed in range(40):
        for crash_after in range(9):
            disk = make_disk(seed)
            disk.crash_after = crash_after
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


def test_bootstrap_can_be_retried_after_full_disk() -> None:
    for capacity in range(0, 200, 7):
        disk = make_disk(capacity)
        disk.capacity = capacity
        with pytest.raises(DiskFullError):
            bootstrap_storage(disk, CLUSTER_ID, "a", VOTERS)
        disk.capacity = None
        assert not is_bootstrapped(disk)
        bootstrap_storage(disk, CLUSTER_ID, "a", VOTERS)
        assert len(recover(disk)[1].entries) == 1


def test_joining_node_starts_empty() -> None:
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
def test_bootstrap_rejects_invalid_voters(voters: Voters) -> None:
    with pytest.raises(AssertionError):
        bootstrap_storage(make_disk(), CLUSTER_ID, "a", voters)


# Recoverable states


def test_recovery_runs_in_bounded_steps() -> None:
    disk, storage = make_empty_storage()
    storage.write(
        Ready(1, HardState(1, "a"), entries=make_entries(1, 3 * RECOVERY_BATCH_ENTRIES, size=0))
    )
    storage.sync()
    *steps, done = recover_in_steps(disk, CLUSTER_ID, "a")
    assert len(steps) >= 3 and not any(steps)
    assert done is not None and len(done[1].entries) == 3 * RECOVERY_BATCH_ENTRIES


def test_snapshot_log_and_hard_state_are_recovered() -> None:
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


def test_torn_write_is_reported() -> None:
    torn = 0
    for seed in range(20):
        disk, storage = make_storage(3, seed)
        storage.write(Ready(3, entries=make_entries(4, 9)))
        disk.crash()
        recovered = recover(disk)[1]
        assert recovered.torn == bool(disk.torn) or len(recovered.entries) in (3, 9)
        torn += recovered.torn
    assert torn


def test_log_behind_snapshot_is_reset() -> None:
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


def test_log_conflicting_with_snapshot_is_reset() -> None:
    for crash_after in [None, *range(12)]:
        disk, storage = make_storage(20)
        storage.write(Ready(3, HardState(7, "b")))
        storage.seal()
        store_snapshot(storage, 9, 7)
        disk.crash_after = crash_after
        try:
            recover(disk)
        except PowerCut:
            disk.crash()
        recovered = recover(disk)[1]
        assert (recovered.origin.term, recovered.entries) == (7, [])
        assert recovered.hard_state == HardState(7, "b")


def test_snapshot_from_later_term_raises_term_durably() -> None:
    disk, storage = make_storage(3)
    store_snapshot(storage, 9, 6)
    assert recover(disk)[1].hard_state == HardState(6)
    vote = read_vote(disk)
    assert vote is not None and vote.hard_state == HardState(6)


def test_temporary_files_are_deleted() -> None:
    disk, storage = make_storage(3)
    storage.store_chunk(2, 0, b"half", final=False)
    disk.append("vote.tmp", b"half")
    recover(disk)
    assert not any(name.endswith(".tmp") for name in disk.names())


def test_recovery_can_be_retried_after_full_disk() -> None:
    disk, storage = make_storage(20)
    storage.seal()
    store_snapshot(storage, 9, 7)
    disk.capacity = disk.used
    with pytest.raises(DiskFullError):
        recover(disk)
    disk.capacity = None
    assert recover(disk)[1].origin == SnapshotMetadata(9, 7, VOTERS)


# Unrecoverable states


def test_foreign_directory_and_missing_vote_are_rejected() -> None:
    disk, _ = make_storage(3)
    assert "belongs to cluster" in expect_recovery_error(disk, cluster_id="cd" * 16)
    assert "node a, expected b" in expect_recovery_error(disk, node="b")
    disk.remove("vote")
    assert is_bootstrapped(disk)
    assert "no vote file" in expect_recovery_error(disk)


def test_vote_older_than_log_is_rejected() -> None:
    disk, storage = make_storage(3)
    old = read_vote(disk)
    assert old is not None
    storage.write(Ready(3, HardState(2, "a"), entries=make_entries(4, 5, 2)))
    storage.sync()
    write_vote(disk, old)
    assert "vote file has term 1, but the log has term 2" in expect_recovery_error(disk)


def test_gap_between_snapshot_and_log_is_rejected() -> None:
    disk, storage = make_storage(20)
    store_snapshot(storage, 10)
    store_snapshot(storage, 15)
    storage.compact(15)
    for name in [name for name in disk.names() if name.endswith(".snap")]:
        disk.remove(name)
    assert "but the snapshot ends at 0" in expect_recovery_error(disk)


def test_log_term_below_snapshot_term_is_rejected() -> None:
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
    assert "Log entry 10 has term 2" in expect_recovery_error(disk)


def test_misnamed_snapshot_is_rejected() -> None:
    disk, storage = make_storage(20)
    store_snapshot(storage, 10)
    disk.rename(f"{10:020d}.snap", f"{12:020d}.snap")
    assert "ends at entry 10; restore" in expect_recovery_error(disk)


def test_removing_corrupt_snapshot_falls_back_to_older_one() -> None:
    disk, storage = make_storage(30)
    store_snapshot(storage, 10)
    store_snapshot(storage, 20)
    storage.compact(20)
    newest = f"{20:020d}.snap"
    disk.flip_bits(newest, 30, 1)
    message = expect_recovery_error(disk)
    assert f"remove {newest} to start from {10:020d}.snap and the log." in message
    disk.remove(newest)
    recovered = recover(disk)[1]
    assert recovered.origin.index == 10
    assert recovered.entries == list(make_entries(11, 30))


@pytest.mark.parametrize("older", [[], [3], [18]])
def test_corrupt_snapshot_without_fallback_requires_restore(older: list[int]) -> None:
    """The log starts after the snapshot or ends before it, so its entries cannot be replayed."""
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


@pytest.mark.extended
def test_any_bit_flip_after_clean_shutdown_is_detected() -> None:
    def make_sealed_disk() -> CrashingDisk:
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

    whole = make_sealed_disk()
    for name in whole.names():
        for position in range(len(whole.read(name))):
            if name == f"{4:020d}.snap":
                continue
            disk = make_sealed_disk()
            disk.flip_bits(name, position, 1 << position % 8)
            expect_recovery_error(disk)


# Deleting a former voter's data


def test_former_voter_keeps_only_its_vote_file() -> None:
    disk = make_disk()
    delete_log_and_snapshots(disk)
    assert disk.names() == []
    disk, storage = make_storage(40)
    store_snapshot(storage, 30)
    storage.seal()
    delete_log_and_snapshots(disk)
    disk.crash()
    assert disk.names() == ["vote"] and is_bootstrapped(disk)
    storage, recovered = recover(disk)
    assert recovered.hard_state == HardState(1, "a")
    assert (recovered.origin, recovered.entries) == (SnapshotMetadata(), [])
    with pytest.raises(AssertionError):
        storage.write(Ready(1, HardState(1, "b")))


def test_interrupted_deletion_is_recoverable() -> None:
    for crash_after in range(200):
        disk, storage = make_storage(40, seed=crash_after)
        store_snapshot(storage, 10)
        store_snapshot(storage, 30)
        storage.compact(10)
        storage.seal()
        disk.crash_after = crash_after
        try:
            delete_log_and_snapshots(disk)
        except PowerCut:
            disk.crash()
            _, recovered = recover(disk)
            assert recovered.hard_state == HardState(1, "a")
            delete_log_and_snapshots(disk)
            assert disk.names() == ["vote"]
        else:
            assert crash_after > 10
            return
    raise AssertionError("deletion never completed")
