"""Measure the free space of the file systems that a node writes to. All functions block."""

import os
import shutil
from pathlib import Path
from typing import Final, NamedTuple

from ringrift.settings.directory import NodePaths

MIN_FREE_INODES: Final = 256
"""With fewer, a disk counts as full. The rest is for running jobs and the Raft log."""


class DiskSpace(NamedTuple):
    """The file system of `path`. If it `lacks_inodes`, none of its bytes are free."""

    path: Path
    device: int
    free_bytes: int
    total_bytes: int
    lacks_inodes: bool = False


def measure_disk(path: Path) -> DiskSpace:
    """Measure the file system that contains `path`, which need not exist."""
    existing = path
    while not os.access(existing, os.F_OK):  # also skips paths that this user cannot access
        existing = existing.parent
    usage = shutil.disk_usage(existing)
    inodes = os.statvfs(existing)
    # A file system without a limit, such as Btrfs, reports a total of zero.
    lacks_inodes = inodes.f_files > 0 and 0 <= inodes.f_favail < MIN_FREE_INODES
    free_bytes = 0 if lacks_inodes else usage.free
    return DiskSpace(path, existing.stat().st_dev, free_bytes, usage.total, lacks_inodes)


def get_free_disk_bytes(path: Path) -> int:
    """Return the space that new files can use at `path`, which need not exist."""
    return measure_disk(path).free_bytes


def find_fullest_disk(data: Path) -> DiskSpace:
    """Return the data directory's file system with the least space. Every job needs them all."""
    paths = NodePaths(data)
    disks: dict[int, DiskSpace] = {}
    for disk in map(measure_disk, (data, paths.log, paths.blobs, paths.work)):
        disks.setdefault(disk.device, disk)
    return min(disks.values(), key=lambda disk: disk.free_bytes)
