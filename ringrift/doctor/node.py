"""Check a node's data directory, Raft log, profile and ports, and its health if it is running."""

import json
import os
import shlex
import socket
import stat
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

import psutil

from ringrift.client import (
    MAX_SOCKET_PATH_BYTES,
    Client,
    ClientError,
    NotRunningError,
    node_socket_path,
)
from ringrift.doctor.check import (
    Finding,
    ScriptError,
    failed,
    not_applicable,
    ok,
    run_script,
    warning,
)
from ringrift.engine.caches import can_write
from ringrift.node.runtime import hardware
from ringrift.node.runtime.profile import load_settings
from ringrift.node.runtime.settings import SettingsError
from ringrift.node.runtime.variables import list_variable_warnings
from ringrift.wire.presets import CPU_PRESETS, TRUNKS
from ringrift.wire.views import SentinelView, StatusView

LOG_TIMEOUT_S = 120.0

# Recovery truncates a torn write, so it runs on an in-memory copy to keep the check read-only.
LOG_SCRIPT = """
import json, pathlib, random, sys
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.storage import Storage, read_vote
from ringrift.node.sim.disk import MemoryDisk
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


def _format_command(data: Path, *arguments: str) -> str:
    return shlex.join(["ringrift", *arguments, "--data", str(data)])


def check_socket_path(data: Path) -> Finding:
    """Check that the operator socket's path fits in a Unix socket address."""
    length = len(os.fsencode(node_socket_path(data)))
    value = f"{length} of {MAX_SOCKET_PATH_BYTES} bytes"
    if length > MAX_SOCKET_PATH_BYTES:
        cause = f"{data} is too long for a Unix socket path"
        return failed(value, cause=cause, fix="choose a shorter directory with --data")
    return ok(value)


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
            f"{value} does not exist yet; `{_format_command(data, 'up')}` creates it"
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
        return warning(value, cause=cause, fix=f"chmod go-w {shlex.quote(value)}")
    return ok(f"{value}, mode {mode:04o}")


def check_raft_log(data: Path) -> Finding:
    """Check that the Raft log is intact. A torn final write after a crash is not corruption."""
    log = data / "log"
    if not os.access(log, os.F_OK):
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


MAX_LAG_MS = 200.0
RECENT_RESTART_S = 300.0


def check_profile(
    profile: str, environment: Callable[[], Mapping[str, str]] = lambda: os.environ
) -> Finding:
    """Check that the profile and all RINGRIFT_ environment variables are valid."""
    try:
        settings = load_settings(profile, environment())
    except SettingsError as error:
        fix = "correct the setting; see docs/reference/settings.md"
        return failed(profile, cause=str(error), fix=fix)
    work = (
        f"trains {', '.join(settings.pipeline.configs)}"
        if settings.worker.kinds
        else "runs no jobs"
    )
    if unknown := list_variable_warnings(environment()):
        return warning(
            f"{profile}: {work}", cause=" ".join(unknown), fix="unset or rename the variable"
        )
    return ok(f"{profile}: {work}")


def _is_bound(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return True
    return False


def _find_listener(port: int) -> psutil.Process | None:
    for connection in psutil.net_connections("tcp"):
        listening = connection.status == psutil.CONN_LISTEN
        if listening and connection.laddr and connection.laddr.port == port and connection.pid:
            return psutil.Process(connection.pid)
    return None


def _is_own_node_command(command: list[str], data: Path) -> bool:
    """Return whether a command line belongs to the node or sentinel of this data directory."""
    return any(word.startswith("ringrift.node") for word in command) and str(data) in command


def _is_foreign_port(port: int, data: Path) -> bool:
    """Return whether the port is known to belong to a process for another data directory."""
    try:
        process = _find_listener(port)
        return process is not None and not _is_own_node_command(process.cmdline(), data)
    except psutil.Error:
        return False


def check_port(
    port: int,
    data: Path,
    is_bound: Callable[[int], bool] = _is_bound,
    owner: Callable[[int], psutil.Process | None] = _find_listener,
) -> Finding:
    """Check that a port is free or in use by this data directory's node."""
    if not is_bound(port):
        return ok(f"{port} is free")
    fix = "stop that process, or use different ports with --port-offset"
    try:
        process = owner(port)
        command = process.cmdline() if process else []
    except psutil.AccessDenied:
        process, command = None, []
    if process is None:
        cause = "the port is held by another user's process"
        return failed(f"{port} is in use", cause=cause, fix=fix)
    if _is_own_node_command(command, data):
        return ok(f"{port} is held by this node, process {process.pid}")
    cause = f"the port is held by process {process.pid}: {' '.join(command)[:80]}"
    return failed(f"{port} is in use", cause=cause, fix=fix)


def fetch_status(data: Path) -> StatusView:
    """Return the status of the node in `data`. Raises `ClientError`."""
    with Client(node_socket_path(data)) as client:
        return client.status()


def check_health(data: Path, fetch: Callable[[Path], StatusView] = fetch_status) -> Finding:
    """Check that the node, if running, responds and reports that it is healthy."""
    try:
        status = fetch(data)
    except NotRunningError:
        return not_applicable(f"no node is running; `{_format_command(data, 'up')}` starts one")
    except ClientError as error:
        fix = f"check the end of {data / 'node.jsonl'}; the sentinel restarts a hung node"
        return failed("the status request failed", cause=str(error), fix=fix)
    value = f"{status.name}, process {status.pid}, entry {status.applied_index:,}"
    fix = _format_command(data, "health")
    if status.healthy is False:
        return failed(value, cause=status.reason, fix=fix)
    if not status.voter_quorum_ok:
        return failed(value, cause="there is no leader or no quorum", fix=fix)
    if status.healthy is None:
        return warning(value, cause=f"after {status.uptime_s:.0f} s: {status.reason}", fix=fix)
    lags = [n.loop_lag_ms for n in status.nodes if n.id == status.node_id and n.loop_lag_ms]
    if lags and lags[0] > MAX_LAG_MS:
        cause = f"the node's event loop was blocked for {lags[0]:.0f} ms"
        return warning(value, cause=cause, fix="reduce the CPU load; see `top`")
    return ok(value)


def check_problems(data: Path, fetch: Callable[[Path], StatusView] = fetch_status) -> Finding:
    """Check that the local node reports no cluster problems."""
    try:
        status = fetch(data)
    except NotRunningError:
        return not_applicable("no node is running")
    except ClientError as error:
        return not_applicable(str(error))
    found = status.problems
    if found is None:
        return not_applicable("this node's version does not report problems")
    if not found and (status.healthy is None or not status.voter_quorum_ok):
        return warning("unknown", cause=status.reason, fix=_format_command(data, "health"))
    if not found:
        return ok("none")
    worst = found[0]
    value = f"{worst.what}, and {len(found) - 1} more" if len(found) > 1 else worst.what
    finding = failed if worst.severity == "problem" else warning
    return finding(value, cause=worst.because, fix=worst.cure or _format_command(data, "health"))


SMALL_ARCHITECTURES = ("", *CPU_PRESETS, *(TRUNKS[preset] for preset in CPU_PRESETS))
"""CPU-sized architectures as named in `pipeline.network` and `/models`. The default is empty."""


def _fetch_architectures(data: Path) -> set[str]:
    """Return the configured architecture and the architectures of existing models."""
    with Client(node_socket_path(data)) as client:
        settings, status = client.settings().settings, client.status()
    chosen = {json.loads(entry.value) for entry in settings if entry.name == "pipeline.network"}
    return chosen | {entry.name or "" for entry in status.architectures or ()}


def check_architecture(
    data: Path,
    list_gpus: Callable[[], Sequence[object]] = hardware.detect_gpus,
    fetch: Callable[[Path], set[str]] = _fetch_architectures,
) -> Finding:
    """Warn if this machine has GPUs but the cluster trains only CPU-sized models."""
    gpu_count = len(list_gpus())
    if not gpu_count:
        return not_applicable("this machine has no NVIDIA GPU")
    try:
        known = fetch(data)
    except ClientError as error:
        return not_applicable(str(error))
    if large := known.difference(SMALL_ARCHITECTURES):
        return ok(", ".join(sorted(large)))
    cause = (
        "the cluster was created without a GPU, and its architecture is not updated for new GPUs"
    )
    fix = _format_command(data, "config", "set", "pipeline.network=v3")
    return warning(
        f"{gpu_count} NVIDIA GPU{'s' if gpu_count > 1 else ''} found, but models are CPU-sized",
        cause=cause,
        fix=fix,
    )


def _fetch_sentinel_status(port: int) -> SentinelView:
    with Client(f"http://127.0.0.1:{port}") as client:
        return client.sentinel()


def check_sentinel(
    port: int,
    data: Path,
    fetch: Callable[[int], SentinelView] = _fetch_sentinel_status,
    is_foreign: Callable[[int, Path], bool] = _is_foreign_port,
) -> Finding:
    """Check that the sentinel, if running, has a responsive node that did not crash recently."""
    from ringrift.node.lifecycle.restarts import is_planned_restart  # Imports trio.

    try:
        view = fetch(port)
    except NotRunningError:
        return not_applicable("no sentinel is running")
    except ClientError as error:
        fix = "see the sentinel port check: another program may be using the port"
        return failed(f"unexpected response on port {port}", cause=str(error), fix=fix)
    if is_foreign(port, data):
        return not_applicable("the sentinel on this port belongs to another data directory")
    score = "–" if view.resilience_score is None else f"{view.resilience_score:.2f}"
    value = f"resilience {score}, {view.restarts} restarts"
    fix = f"check the end of {data / 'node.jsonl'}"
    if not view.node_answers:
        ended = f"; last exit: {view.last_exit}" if view.last_exit else ""
        return failed(value, cause=f"the node is not responding{ended}", fix=fix)
    age_s, was_planned = view.last_restart_age_s, is_planned_restart(view.last_exit)
    if age_s is not None and age_s < RECENT_RESTART_S and not was_planned:
        cause = f"the node restarted {age_s:.0f} s ago"
        return warning(value, cause=f"{cause} ({view.last_exit})", fix=fix)
    if view.resilience_score is None or view.resilience_level == "CRITICAL":
        return warning(value, cause="the node is not ready", fix=_format_command(data, "health"))
    return ok(value)
