"""Check that a node's ports are available, and check the sentinel on its port."""

import errno
import socket
from http import HTTPStatus
from pathlib import Path

import psutil

from ringrift.base.limits import PSUTIL_ERRORS
from ringrift.base.listen import LOOPBACK, is_local_address, list_listen_addresses
from ringrift.client import Client, ClientError, NotRunningError, RefusedError
from ringrift.doctor.check import Finding, failed, not_applicable, ok, skipped, warning
from ringrift.doctor.context import Context

RECENT_RESTART_S = 300.0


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
    except PSUTIL_ERRORS:
        return False


def check_status_port(context: Context) -> Finding:
    """Check the port that serves the node's status and metrics, and report if it is exposed."""
    http = context.require_settings().http
    findings = [
        _check_port(context, host, http.port, "http.listen")
        for host in list_listen_addresses(http.listen)
    ]
    finding = next((each for each in findings if each.state != "ok"), findings[0])
    if finding.state != "ok" or is_local_address(http.listen):
        return finding
    return ok(f"{finding.value}; exposed on {http.listen} without authentication")


def check_sentinel_port(context: Context) -> Finding:
    """Check the loopback port that serves the sentinel's status."""
    return _check_port(context, LOOPBACK, context.require_settings().http.sentinel_port)


def check_peer_port(context: Context) -> Finding:
    """Check that the node can listen for peers at `peers.listen`."""
    peers = context.require_settings().peers
    context.require_cluster()
    if context.holds_user_credentials:
        return not_applicable("operators and viewers do not listen")
    if peers.inbound is False:
        return not_applicable("peers.inbound is false")
    return _check_port(context, peers.listen, peers.port, "peers.listen")


def _check_port(context: Context, host: str, base_port: int, setting: str = "") -> Finding:
    """Check that a port is free or in use by this data directory's node."""
    port = base_port + context.port_offset
    try:
        _try_binding(host, port)
    except (OSError, OverflowError) as error:
        if isinstance(error, OSError) and error.errno == errno.EADDRINUSE:
            return _check_port_owner(port, context.data)
        fix = f"correct the port{f', {setting}' if setting else ''} or --port-offset"
        return failed(f"cannot listen on port {port} of {host}", cause=str(error), fix=fix)
    return ok(f"{port} is free")


def _try_binding(host: str, port: int) -> None:
    host = "0.0.0.0" if host == "::" else host  # IPv6 may be unavailable.
    with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        probe.bind((host, port))


def _check_port_owner(port: int, data: Path) -> Finding:
    fix = "stop that process, or use different ports with --port-offset"
    try:
        process = _find_listener(port)
        command = process.cmdline() if process else []
    except PSUTIL_ERRORS:
        process = None
        command = []
    if process is None:
        cause = "the port is held by another user's process"
        return failed(f"{port} is in use", cause=cause, fix=fix)
    if _is_own_node_command(command, data):
        return ok(f"{port} is held by this node, process {process.pid}")
    cause = f"the port is held by process {process.pid}: {' '.join(command)[:80]}"
    return failed(f"{port} is in use", cause=cause, fix=fix)


def check_sentinel(context: Context) -> Finding:
    """Check that the sentinel, if running, has a responsive node that did not crash recently."""
    from ringrift.node.lifecycle.restarts import is_planned_restart  # Imports trio.

    port = context.require_settings().http.sentinel_port + context.port_offset
    if _is_foreign_port(port, context.data):
        return not_applicable("the process on the sentinel port does not belong to this node")
    try:
        with Client(f"http://{LOOPBACK}:{port}") as client:
            view = client.sentinel()
    except NotRunningError:
        return not_applicable("no sentinel is running")
    except ClientError as error:
        if isinstance(error, RefusedError) and error.status == HTTPStatus.FORBIDDEN:
            return not_applicable("only the node's account can read the sentinel's status")
        fix = "see the sentinel-port check: another program may be using the port"
        return failed(f"unexpected response on port {port}", cause=str(error), fix=fix)
    score = "–" if view.resilience_score is None else f"{view.resilience_score:.2f}"
    value = f"resilience {score}, {view.restarts} restarts"
    fix = f"check the end of {context.paths.logs}"
    if not view.node_answers:
        ended = f"; last exit: {view.last_exit}" if view.last_exit else ""
        return failed(value, cause=f"the node is not responding{ended}", fix=fix)
    age_s = view.last_restart_age_s
    was_planned = is_planned_restart(view.last_exit)
    if age_s is not None and age_s < RECENT_RESTART_S and not was_planned:
        cause = f"the node restarted {age_s:.0f} s ago"
        return warning(value, cause=f"{cause} ({view.last_exit})", fix=fix)
    if view.resilience_score is None or view.resilience_level == "CRITICAL":
        if context.status is not None and not context.status.voter_quorum_ok:
            return skipped("the node has no leader")
        return warning(value, cause="the node is not ready", fix=context.format_command("health"))
    return ok(value)
