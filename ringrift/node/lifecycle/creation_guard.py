"""Decide whether a starting node may create a cluster.

A node creates a cluster only when started manually in an unused data directory. Otherwise, a
missing identity, Raft log or certificate indicates data loss, which a new cluster would hide.
"""

import os
from pathlib import Path

from ringrift.node.lifecycle import intent
from ringrift.node.raft import storage
from ringrift.node.runtime.overlay_disk import OverlayDisk
from ringrift.node.runtime.preflight import require_usable
from ringrift.settings.directory import NodePaths, PathError, read_identity
from ringrift.settings.location.paths import REPLACED_PREFIX

_FIX = (
    "Check that the disk is mounted and put the missing files back, or use an empty directory "
    "(--data) to join, restore or start over."
)


def check_identity(paths: NodePaths, *, restarted: bool) -> None:
    """Raise `PathError` if the identity is missing and creating a new identity is unsafe.

    This check is read-only, so it can run before the directory is created or locked.
    """
    if os.path.lexists(paths.identity):
        return
    if restarted:
        raise PathError(
            f"Not creating a new cluster on an automatic restart: {paths.identity} is missing. "
            f"{_FIX}"
        )
    intent.require_none_pending(paths)
    remains = list_node_data(paths) + list_membership_files(paths)
    if remains:
        raise PathError(
            f"Not creating a new cluster: {paths.identity} is missing, but the directory holds a "
            f"node's data ({', '.join(remains)}). {_FIX}"
        )
    require_usable(paths)  # An unreadable directory only appears to be empty.


def check_standalone(paths: NodePaths, *, restarted: bool) -> bool:
    """Check a locked directory that has no credentials; return whether it needs a new cluster.

    Raises:
        PathError: The directory has lost its identity, Raft log or credentials.
        LogCorruptError: The vote file is damaged.
    """
    check_identity(paths, restarted=restarted)
    identity = read_identity(paths)
    if identity is not None and (not identity.votes or list_membership_files(paths)):
        raise build_missing_credentials_error(paths)
    if storage.is_bootstrapped(OverlayDisk(paths.log)):
        return False
    # An interrupted first start leaves an identity and part of a log, but nothing else.
    if restarted or set(list_node_data(paths)) - {paths.log.name}:
        raise PathError(f"Not creating a new cluster: the Raft log {paths.log} is missing. {_FIX}")
    return True


def build_missing_credentials_error(paths: NodePaths) -> PathError:
    """Build the error for a cluster member that has lost its certificate."""
    return PathError(
        f"This node belongs to a cluster, but its credentials in {paths.tls} are missing. {_FIX}"
    )


def list_node_data(paths: NodePaths) -> list[str]:
    """List the files and directories that hold a node's Raft log, games, models or history."""
    names = [store.name for store in (paths.log, paths.blobs) if _holds_files(store)]
    return [*names, paths.history.name] if os.path.lexists(paths.history) else names


def _holds_files(store: Path) -> bool:
    """Return whether a directory holds files, other than those of an archived node."""
    for _, directories, files in os.walk(store):
        if files:
            return True
        directories[:] = [name for name in directories if not name.startswith(REPLACED_PREFIX)]
    return False


def list_membership_files(paths: NodePaths) -> list[str]:
    """List the files that only a member of a joinable cluster has."""
    files = filter(os.path.lexists, (paths.seeds, paths.tls / "node.pem"))
    return [str(file.relative_to(paths.data)) for file in files]
