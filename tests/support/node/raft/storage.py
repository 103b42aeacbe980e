"""Helpers that build and recover a voter's storage on an in-memory disk."""

import random

import pytest

from ringrift.cluster.state.commands import NoOp, encode_command
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.ready import HardState, Ready
from ringrift.node.raft.storage import RecoveredState, Storage, bootstrap_empty_storage
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.raft import Entry, Voters
from tests.support.cluster.state.cluster import CLUSTER_ID
from tests.support.crashing_disk import CrashingDisk

VOTERS = ("a", "b", "c")
NOOP_COMMAND = encode_command(NoOp())


def make_disk(seed: int = 0) -> CrashingDisk:
    return CrashingDisk(random.Random(seed))


def recover(disk: MemoryDisk, segment_bytes: int = 400) -> tuple[Storage, RecoveredState]:
    return Storage.recover(disk, CLUSTER_ID, "a", segment_bytes)


def make_empty_storage(seed: int = 0, segment_bytes: int = 400) -> tuple[CrashingDisk, Storage]:
    """Return the disk and storage of a newly joined member."""
    disk = make_disk(seed)
    bootstrap_empty_storage(disk, CLUSTER_ID, "a")
    return disk, recover(disk, segment_bytes)[0]


def make_entries(first: int, last: int, term: int = 1, size: int = 30) -> tuple[Entry, ...]:
    return tuple(
        Entry(i, term, i, 0, 0, NOOP_COMMAND + bytes(size)) for i in range(first, last + 1)
    )


def make_storage(
    last: int, seed: int = 0, segment_bytes: int = 400
) -> tuple[CrashingDisk, Storage]:
    """Return storage with synced entries 1 to `last` of term 1, spread over small segments."""
    disk, storage = make_empty_storage(seed, segment_bytes)
    storage.write(Ready(1, HardState(1, "a")))
    for index in range(1, last + 1):
        storage.write(Ready(2, entries=make_entries(index, index)))
        storage.sync()
    return disk, storage


def make_snapshot(index: int, term: int = 1, voters: Voters = VOTERS) -> list[bytes]:
    state = ClusterState()
    state.index, state.term, state.voters = index, term, voters
    return list(state.snapshot(CLUSTER_ID))


def store_snapshot(storage: Storage, index: int, term: int = 1) -> None:
    chunks = make_snapshot(index, term)
    for number, chunk in enumerate(chunks):
        assert storage.store_chunk(index, number, chunk, final=number == len(chunks) - 1)


def expect_recovery_error(disk: MemoryDisk, cluster_id: str = CLUSTER_ID, node: str = "a") -> str:
    before = {name: disk.read(name) for name in disk.names()}
    with pytest.raises(LogCorruptError) as caught:
        Storage.recover(disk, cluster_id, node, 400)
    assert {name: disk.read(name) for name in disk.names()} == before
    message = str(caught.value)
    assert message.endswith(".") and "\n" not in message and ".;" not in message
    return message
