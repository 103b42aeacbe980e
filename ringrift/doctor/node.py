"""Check a node's data directory, Unix socket and Raft log."""

import os
import shlex
import stat
from collections.abc import Iterator
from pathlib import Path

import psutil

from ringrift.base.caches import can_write
from ringrift.client import MAX_SOCKET_PATH_BYTES, node_socket_path
from ringrift.doctor.check import (
    Finding,
    ScriptError,
    failed,
    not_applicable,
    ok,
    run_script,
    warning,
)
from ringrift.doctor.context import NOT_RUNNING
from ringrift.doctor.permissions import plan_chmod
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.contents import is_unserved

LOG_TIMEOUT_S = 120.0

# Recovery truncates a torn write, so it runs on an in-memory copy to keep the check read-only.
LOG_SCRIPT = """
import json, pathlib, random, sys
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.storage import Storage, read_vote
from ringrift.sim.disk import MemoryDisk
disk = MemoryDisk(random.Random(0))
for path in sorted(pathlib.Path(sys.argv[1]).iterdir()):
    disk.append(path.name, path.read_bytes())
result = {"last": 0}
try:
    if disk.names():
        vote = read_vote(disk)
        owner = (vote.incarnation, vote.node) if vote else ("", "")
        found = Storage.recover(disk, *owner)[1]
        result = {"last": found.origin.index + len(found.entries)}
except LogCorruptError as error:
    result = {"damage": str(error)}
print(json.dumps(result))
"""


def check_socket_path(data: Path) -> Finding:
    """Check that the operator socket's path fits in a Unix socket address."""
    length = len(os.fsencode(node_socket_path(data)))
    value = f"{length} of {MAX_SOCKET_PATH_BYTES} bytes"
    if length > MAX_SOCKET_PATH_BYTES:
        cause = f"{data} is too long for a Unix socket path"
        return failed(value, cause=cause, fix="choose a shorter directory with --data")
    return ok(value)


def check_socket(data: Path) -> Finding:
    """Check that nothing prevents the node from serving its Unix socket."""
    paths = NodePaths(data)
    if not os.path.lexists(paths.socket):
        return not_applicable(NOT_RUNNING)
    if not stat.S_ISSOCK(paths.socket.lstat().st_mode):
        fix = shlex.join(["mv", str(paths.socket), f"{paths.socket}.moved"])
        report = failed if paths.socket.is_dir() else warning  # A node replaces any other file.
        return report(str(paths.socket), cause="the path is not a socket", fix=fix)
    if not is_unserved(paths.socket):
        return ok(str(paths.socket))
    if _is_locked(paths):
        return warning(
            f"{paths.socket} refuses connections",
            cause="a node is using the directory; it may be starting, or run on another machine",
            fix=f"wait for it to start, then check the end of {paths.logs}",
        )

    def remove() -> Iterator[str]:
        if is_unserved(paths.socket) and not _is_locked(paths):
            paths.socket.unlink()
            yield f"removed the stale socket {paths.socket}"

    return Finding(
        "ok", "stale socket of a stopped node; the next start replaces it", repair=remove
    )


def _is_locked(paths: NodePaths) -> bool:
    """Return whether a node may hold the directory lock.

    The lock is never acquired, because a node that starts at that moment would refuse to run.
    """
    try:
        with paths.lock.open("rb") as file:
            os.lockf(file.fileno(), os.F_TEST, 0)  # On NFS, this detects other machines' locks.
            holder = psutil.Process(int(file.read(32)))
        return any(Path(each.path) == paths.lock.resolve() for each in holder.open_files())
    except FileNotFoundError, psutil.NoSuchProcess:
        return False
    except OSError, ValueError, psutil.AccessDenied:
        return True


def _find_inaccessible_file(data: Path) -> Path | None:
    """Find a file that this user cannot read or write, such as a file created with sudo."""
    directories = (data, data / "log", data / "tls")
    files = (path for directory in directories for path in sorted(directory.glob("*")))
    usable = os.R_OK | os.W_OK
    return next((p for p in files if not p.is_symlink() and not os.access(p, usable)), None)


def check_directory(data: Path) -> Finding:
    """Check that this user can write to the data directory and that other users cannot."""
    value = str(data)
    if not can_write(data) and not os.access(data, os.F_OK):
        cause = "this user cannot create the directory"
        return failed(value, cause=cause, fix="choose another directory with --data, or set HOME")
    if not data.exists():
        return not_applicable(
            f"{value} does not exist yet; `ringrift up --data {shlex.quote(value)}` creates it"
        )
    if not data.is_dir():
        return failed(
            value, cause="the path is not a directory", fix="choose another directory with --data"
        )
    if not os.access(data, os.R_OK | os.W_OK | os.X_OK):
        fix = f"chown it to the user who runs the node, or chmod u+rwx {shlex.quote(value)}"
        return failed(value, cause="this user lacks read or write permission", fix=fix)
    inaccessible = _find_inaccessible_file(data)
    if inaccessible is not None:
        cause = f"{inaccessible} is not writable by this user; it may have been created with sudo"
        return failed(value, cause=cause, fix=f"sudo chown -R {os.getuid()} {shlex.quote(value)}")
    mode = stat.S_IMODE(data.stat().st_mode)
    if mode & (stat.S_IWGRP | stat.S_IWOTH):
        cause = f"the directory is writable by other users (mode {mode:04o})"
        # A directory that holds no node, such as a mistyped --data, is never changed.
        holds_node = NodePaths(data).identity.exists()
        repair = plan_chmod([data], stat.S_IWGRP | stat.S_IWOTH) if holds_node else None
        return warning(value, cause=cause, fix=f"chmod go-w {shlex.quote(value)}", repair=repair)
    return ok(f"{value}, mode {mode:04o}")


def check_raft_log(data: Path) -> Finding:
    """Check that the Raft log is intact. A torn final write after a crash is not corruption."""
    log = data / "log"
    if not os.access(log, os.F_OK):
        if os.access(NodePaths(data).identity, os.F_OK):
            return not_applicable("there is no Raft log here; only voters store one")
        return not_applicable("no node has been created here yet")
    try:
        result = run_script(LOG_SCRIPT, str(log), timeout_s=LOG_TIMEOUT_S)
    except ScriptError as error:
        fix = "check the permissions of the Raft log files"
        return failed(f"{log} cannot be read", cause=str(error), fix=fix)
    if "damage" in result:
        fix = "keep a copy, then join again or restore a backup: see docs/guides/recovery.md"
        return failed(f"{log} is damaged", cause=result["damage"], fix=fix)
    return ok(f"intact up to entry {result['last']:,}")
