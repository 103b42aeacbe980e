"""Undo a membership in a stopped node's data directory. No game or model is deleted.

    1. A cluster's only node becomes standalone, with its state. Any other member is archived.
    2. `tls/` is archived. Until then the directory counts as a member's, and step 1 is repeated.
    3. The standalone node that the join replaced returns, if there was one.

The caller holds the lock, and keeps the `intent` marker until the end. Every step can be repeated.
"""

from pathlib import Path

from msgspec.structs import replace

from ringrift.base.writing import fsync_path
from ringrift.node.data.stranded import REPORT_FILE
from ringrift.node.lifecycle import recovery
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.lifecycle.create import has_joined_with_token
from ringrift.node.lifecycle.restore_target import (
    archive_node_files,
    create_archive,
    find_standalone_archive,
    list_archives,
    unarchive_node_files,
)
from ringrift.node.raft.log import LogCorruptError
from ringrift.settings.directory import NodePaths, read_identity
from ringrift.wire.join import Token


def has_left_with_token(paths: NodePaths, token: Token) -> bool:
    """Return whether a membership that began with this token has been archived."""
    return any(has_joined_with_token(NodePaths(folder), token) for folder in list_archives(paths))


def inspect_voter(paths: NodePaths) -> recovery.LogInspection | None:
    """Return a voter's Raft log, or None if the node has no usable one."""
    identity = read_identity(paths)
    if identity is None or not identity.votes:
        return None
    try:
        return recovery.inspect_log(paths)
    except LogCorruptError:
        return None  # Only the other voters can remove it, and its files are then archived.


def inspect_sole_voter(paths: NodePaths) -> recovery.LogInspection | None:
    """Return the Raft log of a node that is its cluster's only voter, or else None."""
    found = inspect_voter(paths)
    return found if found is not None and found.state.voters == (found.identity.node_id,) else None


def undo_membership(paths: NodePaths, new_cluster: str, now_ms: int) -> Path | None:
    """Perform the remaining steps. Return the archive that received the credentials, if any.

    Args:
        paths: The data directory.
        new_cluster: The cluster ID for a sole voter, whose tokens and backups have the old ID.
        now_ms: The time for the audit log.
    """
    archive = None
    if paths.tls.exists():
        finish_cluster_switch(paths)
        if (found := inspect_sole_voter(paths)) is not None:
            _make_standalone(paths, found, new_cluster, now_ms)
            archive = create_archive(paths)
        else:
            archive_node_files(paths, set(), keep_key=True)
            archive = list_archives(paths)[-1]
        if paths.token_hash.exists():
            paths.token_hash.replace(archive / paths.token_hash.name)
        for path in (paths.seeds, paths.join_addresses, paths.origin, paths.data / REPORT_FILE):
            path.unlink(missing_ok=True)
        paths.tls.rename(archive / paths.tls.name)
        fsync_path(paths.data)
    if not paths.identity.exists() and (standalone := find_standalone_archive(paths)):
        unarchive_node_files(paths, standalone)
    return archive


def _make_standalone(
    paths: NodePaths, found: recovery.LogInspection, new: str, now_ms: int
) -> None:
    """Switch to a state without keys, which a node without credentials can join."""
    state = found.state
    if state.members.is_open:
        return
    for row in list(state.members.rows.values()):
        state.members.rows[row.id] = replace(row, key=None, mode="active", deadline_s=None)
        if row.id != found.identity.node_id and row.revoked is None:
            state.members.revoke(row.id, state.index)
    source = recovery.RecoverySource("leave", found.identity.incarnation, state, found.term)
    target = recovery.RecoveryTarget(paths, found.identity, credentials=None)
    recovery.recover_cluster(source, target, (), new, now_ms)
