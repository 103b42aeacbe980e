"""Replace a data directory's Raft log and cluster ID atomically.

    1. Write, sync and verify the new Raft log in `log.draft`.
    2. Rename `log.draft` to `log.NEW`.
    3. Replace `identity.json`. This is the commit point.
    4. Rename `log` to `log.OLD`, which is kept.
    5. Rename `log.NEW` to `log`.

Each step is durable before the next begins. Before step 3, the node uses the old log, not the
staged log. After step 3, `finish_cluster_switch`, which runs on every start, completes any steps
that a crash interrupted.
"""

import errno
import shutil
from pathlib import Path

from ringrift.base.disk import Disk, DiskFullError, RealDisk
from ringrift.base.writing import fsync_path
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.ready import HardState, Ready, SnapshotMetadata
from ringrift.node.raft.storage import (
    Storage,
    bootstrap_empty_storage,
    delete_log_and_snapshots,
    read_vote,
)
from ringrift.node.runtime.overlay_disk import OverlayDisk
from ringrift.settings.directory import Identity, NodePaths, read_identity, write_identity
from ringrift.wire.raft import Entry

DRAFT = "log.draft"
DAMAGED = "damaged"
"""The placeholder cluster ID of a log whose vote file is missing or corrupt."""


def inactive_log_path(paths: NodePaths, cluster_id: str) -> Path:
    """Return the path of a staged or retired Raft log for a cluster ID."""
    return paths.data / f"log.{cluster_id}"


def write_log(
    disk: Disk, cluster_id: str, node: str, state: ClusterState, first_entry: Entry
) -> None:
    """Write a Raft log containing a snapshot and one entry to an empty directory."""
    bootstrap_empty_storage(disk, cluster_id, node)
    storage, _ = Storage.recover(disk, cluster_id, node)
    parts = list(state.snapshot(cluster_id))
    for number, part in enumerate(parts):
        if not storage.store_chunk(state.index, number, part, final=number == len(parts) - 1):
            raise DiskFullError(errno.ENOSPC, "not enough disk space for the new Raft log")
    origin = SnapshotMetadata(state.index, state.term, state.voters)
    storage.write(Ready(1, HardState(first_entry.term), reset_to=origin, entries=(first_entry,)))
    storage.sync()
    storage.seal()


def stage_log(
    paths: NodePaths, identity: Identity, state: ClusterState, first_entry: Entry
) -> None:
    """Write and verify the new Raft log without activating it (steps 1 and 2).

    Raises `DiskFullError`, or `LogCorruptError` if verification fails.
    """
    draft = paths.data / DRAFT
    shutil.rmtree(draft, ignore_errors=True)
    disk = RealDisk(draft)
    write_log(disk, identity.incarnation, identity.node_id, state, first_entry)
    disk.close()
    _, reread = Storage.recover(OverlayDisk(draft), identity.incarnation, identity.node_id)
    if reread.state.digest() != state.digest() or reread.entries != [first_entry]:
        raise LogCorruptError("The new Raft log failed verification. Nothing was changed.")
    _rename_durably(draft, inactive_log_path(paths, identity.incarnation))


def switch_cluster(paths: NodePaths, identity: Identity) -> None:
    """Commit the new identity and activate its Raft log (steps 3 to 5)."""
    write_identity(paths, identity)
    finish_cluster_switch(paths)


def finish_cluster_switch(paths: NodePaths) -> None:
    """Complete an interrupted cluster switch, if there is one.

    Also delete a former voter's log, which would be stale if the node became a voter again. The
    caller must hold the directory lock. Raises `PathError` if identity.json is damaged.
    """
    identity = read_identity(paths)
    if identity is None:
        return
    staged = inactive_log_path(paths, identity.incarnation)
    log_cluster = _read_log_cluster_id(paths.log)
    # A non-voter ignores an old cluster's log, but would open it after becoming a voter.
    retire = staged.is_dir() or (log_cluster != DAMAGED and not identity.votes)
    if retire and log_cluster not in (None, identity.incarnation):
        _rename_durably(paths.log, _find_unused_path(inactive_log_path(paths, log_cluster)))
    if staged.is_dir() and not paths.log.exists():
        _rename_durably(staged, paths.log)
    if not identity.votes and _read_log_cluster_id(paths.log) == identity.incarnation:
        disk = RealDisk(paths.log)
        delete_log_and_snapshots(disk)
        disk.close()


def _read_log_cluster_id(log: Path) -> str | None:
    """Return the cluster ID of a Raft log, or None if the log does not exist."""
    if not log.is_dir():
        return None
    try:
        vote = read_vote(OverlayDisk(log))
    except LogCorruptError:
        return DAMAGED
    return DAMAGED if vote is None else vote.incarnation


def _find_unused_path(wanted: Path) -> Path:
    """Return `wanted`, with a numeric suffix if it already exists."""
    path = wanted
    number = 1
    while path.exists():
        number += 1
        path = wanted.with_name(f"{wanted.name}.{number}")
    return path


def _rename_durably(old: Path, new: Path) -> None:
    old.rename(new)
    fsync_path(new.parent)
