"""Determine what a data directory holds, without opening its node."""

import errno
import os
import socket
from contextlib import suppress
from pathlib import Path

from ringrift.settings.location.paths import NodePaths


def holds_user_credentials(paths: NodePaths) -> bool:
    """Return whether the directory belongs to an operator or viewer instead of a node."""
    if _any_exists(paths.history) or not _any_exists(paths.tls / "node.pem"):
        return False
    from ringrift.wire import certificates  # slow to import, and most commands do not need it

    try:
        chain = certificates.read_certificates((paths.tls / "node.pem").read_bytes())
    except OSError, certificates.CertificateError:
        return False
    return not certificates.is_node_certificate(chain[0])


def is_member(paths: NodePaths) -> bool:
    """Return whether `init`, `join` or `restore` set up a node here, even if it is now damaged."""
    traces = (paths.origin, paths.seeds, paths.tls / "node.pem")
    return _any_exists(*traces) and not holds_user_credentials(paths)


def holds_node(paths: NodePaths) -> bool:
    """Return whether the directory holds a member or a standalone node, even a damaged one."""
    has_run = _any_exists(paths.identity, paths.history) and not holds_user_credentials(paths)
    return has_run or is_member(paths)


def holds_standalone_node(paths: NodePaths) -> bool:
    """Return whether the directory holds a node that has never had a cluster's credentials."""
    credentials = (paths.seeds, paths.tls / "node.pem", paths.pending_tls / "node.pem")
    return _any_exists(paths.identity) and not _any_exists(*credentials)


def has_unfinished_setup(paths: NodePaths) -> bool:
    """Return whether a command such as `join` was interrupted, possibly while it moved a node."""
    return _any_exists(paths.intent, paths.log / "vote") and not _any_exists(paths.identity)


def is_unserved(path: Path) -> bool:
    """Return whether it is certain that no process listens on a Unix socket path."""
    if not os.access(path, os.F_OK):
        return True
    with socket.socket(socket.AF_UNIX) as probe, suppress(OSError):  # The path may be too long.
        probe.setblocking(False)  # The backlog of a hung node may be full.
        return probe.connect_ex(str(path)) == errno.ECONNREFUSED
    return False


def _any_exists(*paths: Path) -> bool:
    return any(map(os.path.exists, paths))  # unlike Path.exists, tolerates unreadable directories
