"""Checks of a node: its data directory, log, profile and ports, and how it is if it runs."""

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
from ringrift.node.lifecycle.restarts import EXIT_RESTART, describe_exit_code
from ringrift.node.runtime import hardware
from ringrift.node.runtime.profile import load_settings
from ringrift.node.runtime.settings import SettingsError
from ringrift.node.runtime.variables import variable_warnings
from ringrift.wire.presets import CPU_PRESETS, TRUNKS
from ringrift.wire.views import SentinelView, StatusView

LOG_TIMEOUT_S = 120.0

# Recovery cuts a torn end, so it works on a copy in memory: a doctor only looks.
LOG_SCRIPT = """
import json, pathlib, random, sys
from ringrift.node.raft.log import LogCorruptError
from ringrift.node.raft.storage import Storage, read_vote
from ringrift.node.sim.disk import MemoryDisk
disk = MemoryDisk(random.Random(0))
for path in sorted(pathlib.Path(sys.argv[1]).iterdir()):
    disk.append(path.name, path.read_bytes())
answer = {"last": 0}
try:
    if disk.names():
        vote = read_vote(disk)
        of = (vote.incarnation, vote.node) if vote else ("", "")
        found = Storage.recover(disk, *of)[1]
        answer = {"last": found.origin.index + len(found.entries)}
except LogCorruptError as error:
    answer = {"damage": str(error)}
print(json.dumps(answer))
"""


def _command(data: Path, *arguments: str) -> str:
    return shlex.join(["ringrift", *arguments, "--data", str(data)])


def check_socket_path(data: Path) -> Finding:
    """The operators' socket fits into an address of the kernel."""
    length = len(os.fsencode(node_socket_path(data)))
    value = f"{length} of {MAX_SOCKET_PATH_BYTES} bytes"
    if length > MAX_SOCKET_PATH_BYTES:
        cause = f"{data} is too long for a Unix socket in it"
        return failed(value, cause=cause, fix="choose a shorter directory with --data")
    return ok(value)


def _foreign(data: Path) -> Path | None:
    """A file of the node that this user cannot use; one call with sudo leaves many."""
    places = (data, data / "log", data / "tls")
    files = (path for place in places for path in sorted(place.glob("*")))
    usable = os.R_OK | os.W_OK
    return next((p for p in files if not p.is_symlink() and not os.access(p, usable)), None)


def check_directory(data: Path) -> Finding:
    """The data directory and what is in it can be written by us, and not by others."""
    value = str(data)
    if not can_write(data) and not os.access(data, os.F_OK):
        cause = "this user cannot make it"
        return failed(value, cause=cause, fix="choose another with --data, or set HOME")
    if not data.exists():
        return not_applicable(f"{value} does not exist yet; `{_command(data, 'up')}` creates it")
    if not data.is_dir():
        return failed(value, cause="it is no directory", fix="choose another with --data")
    if not os.access(data, os.R_OK | os.W_OK | os.X_OK):
        fix = f"chown it to the user who runs the node, or chmod u+rwx {shlex.quote(value)}"
        return failed(value, cause="it cannot be read and written by this user", fix=fix)
    foreign = _foreign(data)
    if foreign is not None:
        cause = f"{foreign} cannot be written by this user, as after a call with sudo"
        return failed(value, cause=cause, fix=f"sudo chown -R {os.getuid()} {shlex.quote(value)}")
    mode = stat.S_IMODE(data.stat().st_mode)
    if mode & (stat.S_IWGRP | stat.S_IWOTH):
        cause = f"others may write there (mode {mode:04o})"
        return warning(value, cause=cause, fix=f"chmod go-w {shlex.quote(value)}")
    return ok(f"{value}, mode {mode:04o}")


def check_raft_log(data: Path) -> Finding:
    """Every record of the durable log is intact (a torn end of a crash is no damage)."""
    log = data / "log"
    if not os.access(log, os.F_OK):
        return not_applicable("no node was founded here yet")
    try:
        told = run_script(LOG_SCRIPT, str(log), timeout_s=LOG_TIMEOUT_S)
    except ScriptError as error:
        fix = "look at the permissions of the files in it"
        return failed(f"{log} cannot be read", cause=str(error), fix=fix)
    if "damage" in told:
        fix = "keep a copy, then join again or restore a backup: see docs/recovery.md"
        return failed(f"{log} is damaged", cause=told["damage"], fix=fix)
    return ok(f"intact up to entry {told['last']:,}")


MAX_LAG_MS = 200.0
RECENT_RESTART_S = 300.0


def check_profile(
    profile: str, environment: Callable[[], Mapping[str, str]] = lambda: os.environ
) -> Finding:
    """The profile and every RINGRIFT_ variable are understood."""
    try:
        settings = load_settings(profile, environment())
    except SettingsError as error:
        fix = "mend that field; docs/settings.md lists them all"
        return failed(profile, cause=str(error), fix=fix)
    work = (
        f"trains {', '.join(settings.pipeline.configs)}"
        if settings.worker.kinds
        else "runs no jobs"
    )
    if unknown := variable_warnings(environment()):
        return warning(f"{profile}: {work}", cause=" ".join(unknown), fix="unset or rename it")
    return ok(f"{profile}: {work}")


def _bound(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return True
    return False


def _owner(port: int) -> psutil.Process | None:
    for connection in psutil.net_connections("tcp"):
        listening = connection.status == psutil.CONN_LISTEN
        if listening and connection.laddr and connection.laddr.port == port and connection.pid:
            return psutil.Process(connection.pid)
    return None


def _is_ours(command: list[str], data: Path) -> bool:
    """Whether a process of this command line is the node of this data directory, or its parent."""
    return any(word.startswith("ringrift.node") for word in command) and str(data) in command


def _is_foreign(port: int, data: Path) -> bool:
    """Whether a process that we may look at holds the port, and for another directory."""
    try:
        process = _owner(port)
        return process is not None and not _is_ours(process.cmdline(), data)
    except psutil.Error:
        return False


def check_port(
    port: int,
    data: Path,
    is_bound: Callable[[int], bool] = _bound,
    owner: Callable[[int], psutil.Process | None] = _owner,
) -> Finding:
    """A port that a node needs is free, or held by the node of this data directory."""
    if not is_bound(port):
        return ok(f"{port} is free")
    fix = "end that program, or move all ports with --port-offset"
    try:
        process = owner(port)
        command = process.cmdline() if process else []
    except psutil.AccessDenied:
        process, command = None, []
    if process is None:
        cause = "it is held by a program of another user"
        return failed(f"{port} is taken", cause=cause, fix=fix)
    if _is_ours(command, data):
        return ok(f"{port} is held by our node, process {process.pid}")
    cause = f"it is held by process {process.pid}: {' '.join(command)[:80]}"
    return failed(f"{port} is taken", cause=cause, fix=fix)


def fetch_status(data: Path) -> StatusView:
    """Return the status of the node in `data`. Raises `ClientError`."""
    with Client(node_socket_path(data)) as client:
        return client.status()


def check_health(data: Path, fetch: Callable[[Path], StatusView] = fetch_status) -> Finding:
    """If a node runs here, it answers and says that it is healthy."""
    try:
        status = fetch(data)
    except NotRunningError:
        return not_applicable(f"no node runs here; `{_command(data, 'up')}` starts one")
    except ClientError as error:
        fix = f"look at the end of {data / 'node.jsonl'}; its sentinel restarts a hung node"
        return failed("it does not answer as it should", cause=str(error), fix=fix)
    value = f"{status.name}, process {status.pid}, entry {status.applied_index:,}"
    fix = _command(data, "health")
    if status.healthy is False:
        return failed(value, cause=status.reason, fix=fix)
    if not status.voter_quorum_ok:
        return failed(value, cause="there is no leader or no quorum", fix=fix)
    if status.healthy is None:
        return warning(value, cause=f"after {status.uptime_s:.0f} s: {status.reason}", fix=fix)
    lags = [n.loop_lag_ms for n in status.nodes if n.id == status.node_id and n.loop_lag_ms]
    if lags and lags[0] > MAX_LAG_MS:
        cause = f"its event loop stood still for {lags[0]:.0f} ms"
        return warning(value, cause=cause, fix="give it processor time: see `top`")
    return ok(value)


def check_problems(data: Path, fetch: Callable[[Path], StatusView] = fetch_status) -> Finding:
    """Nothing is wrong in the cluster, as far as the node that runs here knows."""
    try:
        status = fetch(data)
    except NotRunningError:
        return not_applicable("no node runs here")
    except ClientError as error:
        return not_applicable(str(error))
    found = status.problems
    if found is None:
        return not_applicable("the node is of a version that does not say")
    if not found and (status.healthy is None or not status.voter_quorum_ok):
        return warning("unknown", cause=status.reason, fix=_command(data, "health"))
    if not found:
        return ok("none")
    worst = found[0]
    value = f"{worst.what}, and {len(found) - 1} more" if len(found) > 1 else worst.what
    finding = failed if worst.severity == "problem" else warning
    return finding(value, cause=worst.because, fix=worst.cure or _command(data, "health"))


SMALL_ARCHITECTURES = ("", *CPU_PRESETS, *(TRUNKS[preset] for preset in CPU_PRESETS))
"""Networks for processors, as `pipeline.network` and `/models` name them; "" is a new cluster's."""


def _trained(data: Path) -> set[str]:
    """The architectures of the networks of the cluster, and the one that is to be trained."""
    with Client(node_socket_path(data)) as client:
        settings, status = client.settings().settings, client.status()
    chosen = {json.loads(one.value) for one in settings if one.name == "pipeline.network"}
    return chosen | {one.name or "" for one in status.architectures or ()}


def check_architecture(
    data: Path,
    list_gpus: Callable[[], Sequence[object]] = hardware.detect_gpus,
    fetch: Callable[[Path], set[str]] = _trained,
) -> Finding:
    """A cluster that has graphics cards trains networks that are worth them."""
    there = len(list_gpus())
    if not there:
        return not_applicable("this machine has no NVIDIA card")
    try:
        known = fetch(data)
    except ClientError as error:
        return not_applicable(str(error))
    if large := known.difference(SMALL_ARCHITECTURES):
        return ok(", ".join(sorted(large)))
    cause = "the machine that founded this cluster had none, and networks stay as they are"
    fix = _command(data, "config", "set", "pipeline.network=v3")
    return warning(
        f"{there} NVIDIA card{'s' if there > 1 else ''} here, but small networks are trained",
        cause=cause,
        fix=fix,
    )


def _sentinel(port: int) -> SentinelView:
    with Client(f"http://127.0.0.1:{port}") as client:
        return client.sentinel()


def check_sentinel(
    port: int,
    data: Path,
    fetch: Callable[[int], SentinelView] = _sentinel,
    is_foreign: Callable[[int, Path], bool] = _is_foreign,
) -> Finding:
    """The sentinel, if there is one, has a living node and does not restart it again and again."""
    try:
        view = fetch(port)
    except NotRunningError:
        return not_applicable("no sentinel runs here")
    except ClientError as error:
        fix = "see the check of its port: another program may answer there"
        return failed(f"port {port} answers otherwise", cause=str(error), fix=fix)
    if is_foreign(port, data):
        return not_applicable("the sentinel that answers keeps another data directory")
    score = "–" if view.resilience_score is None else f"{view.resilience_score:.2f}"
    value = f"resilience {score}, {view.restarts} restarts"
    fix = f"look at the end of {data / 'node.jsonl'}"
    if not view.node_answers:
        ended = f"; it last ended so: {view.last_exit}" if view.last_exit else ""
        return failed(value, cause=f"its node does not answer{ended}", fix=fix)
    age_s, was_planned = view.last_restart_age_s, view.last_exit == describe_exit_code(EXIT_RESTART)
    if age_s is not None and age_s < RECENT_RESTART_S and not was_planned:
        cause = f"its node restarted {age_s:.0f} s ago"
        return warning(value, cause=f"{cause} ({view.last_exit})", fix=fix)
    if view.resilience_score is None or view.resilience_level == "CRITICAL":
        return warning(value, cause="its node is not ready", fix=_command(data, "health"))
    return ok(value)
