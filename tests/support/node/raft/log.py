"""Helpers that build Raft logs on an in-memory disk."""

import random

from ringrift.node.raft.log import Log
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.raft import Entry
from tests.support.cluster.state.cluster import CLUSTER_ID

CLUSTER = bytes.fromhex(CLUSTER_ID)


def make_entry(index: int, term: int = 1, size: int = 20) -> Entry:
    return Entry(index, term, 1_700_000_000_000 + index, 1, index, bytes([index % 251]) * size)


def recover(disk: MemoryDisk, sealed: int = 0, segment_bytes: int = 400) -> Log:
    return Log.recover(disk, CLUSTER, sealed=sealed, segment_bytes=segment_bytes)


def write_log(batches: list[int], seed: int = 0, segment_bytes: int = 400) -> MemoryDisk:
    """Return a disk whose log was written and synced in batches of the given sizes."""
    disk = MemoryDisk(random.Random(seed))
    log = recover(disk, segment_bytes=segment_bytes)
    for size in batches:
        log.append([make_entry(log.last_index + 1 + i) for i in range(size)])
        log.sync()
    return disk
