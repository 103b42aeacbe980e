"""Find and stop the sentinel and node processes that run in a data directory.

Processes are identified by their command line. A recorded PID could be stale, and there is no node
process to record one while the sentinel waits to restart it.
"""

import os
import socket
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import psutil

from ringrift.base.errors import UserError
from ringrift.base.format import join_names, plural
from ringrift.base.limits import PSUTIL_ERRORS
from ringrift.node.data.stranded import read_report
from ringrift.ops import Reporter
from ringrift.settings.directory import NodePaths
from ringrift.settings.location.roots import list_roots
from ringrift.wire.text import printable

SENTINEL_MODULE: Final = "ringrift.node.lifecycle.sentinel"
NODE_MODULE: Final = "ringrift.node"
CONNECT_TIMEOUT_S = 2.0
POLL_INTERVAL_S = 0.1
MAX_LAUNCH_S = 30.0
"""After this time, `ringrift up` has started its sentinel, which names the directory."""


class NodeProcesses(NamedTuple):
    """The processes of one data directory. `psutil` checks for PID reuse before each signal."""

    sentinels: list[psutil.Process]
    nodes: list[psutil.Process]


def stop_node(
    directory: Path, timeout_s: int, confirm: Callable[[], None], reporter: Reporter
) -> bool:
    """Stop a node and its sentinel gracefully. Return False if neither was running.

    `confirm` is called before the node is signaled, and cancels the stop by raising an error.
    """
    sentinels, nodes = find_node_processes(directory)
    if not (sentinels or nodes):
        if _is_socket_in_use(directory):
            raise UserError(
                f"A node is running in {directory}, but its sentinel was not found. If it belongs "
                "to another user, a container or `ringrift learn`, stop it there",
                exit_code=1,
            )
        return False
    confirm()
    _terminate(sentinels or nodes)
    reporter.note("Stopping the node; running jobs are saving their results.")
    _wait_for_exit([*sentinels, *nodes], timeout_s)
    return True


def require_no_stranded_files(directory: Path) -> None:
    """Raise `UserError` with exit code 1 unless a stopped node's disk may be deleted."""
    if (report := read_report(directory)) is None:
        return
    if report.files:
        examples = join_names(f"{file.kind} {file.sha256[:12]}" for file in report.files)
        finding = f"it has the only safe copy of {plural(len(report.files), 'file')} ({examples})"
    else:
        finding = "it may have the only copy of some files"
    raise UserError(
        f"The node is stopped, but {finding}: {printable(report.reason)}.\nKeep {directory}. To "
        "delete it, start the node again and run `ringrift drain` first",
        exit_code=1,
    )


def find_node_processes(directory: Path) -> NodeProcesses:
    """Return the visible sentinels and nodes whose `--data` is `directory`."""
    found = NodeProcesses([], [])
    for pid in psutil.pids():
        with suppress(*PSUTIL_ERRORS):  # The process exited or cannot be inspected.
            process = psutil.Process(pid)
            parsed = parse_command_line(process.cmdline())
            if parsed is not None and _resolve_path(process, parsed[1]).samefile(directory):
                (found.sentinels if parsed[0] == SENTINEL_MODULE else found.nodes).append(process)
    return found


def is_node_expected(directory: Path | None) -> bool:
    """Return whether a process runs or is about to start a node in `directory`.

    None stands for any default directory.
    """
    for process in psutil.process_iter():
        with suppress(*PSUTIL_ERRORS):  # The process exited or cannot be inspected.
            if _starts_node(process, directory):
                return True
    return False


def _starts_node(process: psutil.Process, directory: Path | None) -> bool:
    arguments = process.cmdline()
    # These commands inspect the hardware and the network before they start the sentinel.
    is_launcher = any(
        Path(program).name == "ringrift" and command in ("node", "up")
        for program, command in pairwise(arguments[:4])
    )
    if not is_launcher and parse_command_line(arguments) is None:
        return False
    data = _find_data_option(arguments)
    if data is None:
        is_default = directory is None or directory.parent in list_roots()
        is_recent = time.time() - process.create_time() < MAX_LAUNCH_S
        return is_default and is_recent and process.environ().get("HOME") == os.environ.get("HOME")
    data = process.cwd() / data
    if directory is None:
        return data.parent in list_roots()
    return data.resolve() == directory.resolve()


def _find_data_option(arguments: Sequence[str]) -> Path | None:
    values = [value for name, value in pairwise(arguments) if name == "--data"]
    return Path(values[-1]) if values else None


def parse_command_line(arguments: Sequence[str]) -> tuple[str, Path] | None:
    """Return the module and `--data` of a sentinel or node, or None for any other command."""
    rest = [argument for argument in arguments[1:] if argument != "-P"]
    if rest[:2] not in (["-m", SENTINEL_MODULE], ["-m", NODE_MODULE]):
        return None
    data = _find_data_option(rest)
    return None if data is None else (rest[1], data)


def has_exited(process: psutil.Process) -> bool:
    """Return whether a process has exited, even if its parent has not reaped it yet."""
    try:
        return not process.is_running() or process.status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


def _resolve_path(process: psutil.Process, path: Path) -> Path:
    """Resolve a path as the process sees it. In a container, it names a different directory."""
    if not path.is_absolute():
        path = process.cwd() / path
    if psutil.LINUX:
        return Path(f"/proc/{process.pid}/root", *path.parts[1:])
    return path


def _is_socket_in_use(directory: Path) -> bool:
    """Return whether any process listens on the node's socket, even if it does not respond."""
    with socket.socket(socket.AF_UNIX) as probe:
        probe.settimeout(CONNECT_TIMEOUT_S)
        try:
            probe.connect(str(NodePaths(directory).socket))
        except FileNotFoundError, NotADirectoryError, ConnectionRefusedError:
            return False
        except BlockingIOError, TimeoutError:  # The listener's queue is full.
            return True
        except OSError as error:
            raise UserError(
                f"Cannot check {directory}: {error.strerror}. Run the command as its owner",
                exit_code=1,
            ) from error
    return True


def _terminate(processes: list[psutil.Process]) -> None:
    for process in processes:
        try:
            process.terminate()
        except psutil.NoSuchProcess:
            continue
        except psutil.AccessDenied:
            raise UserError(
                f"Process {process.pid} belongs to another user. Run the command as that user",
                exit_code=1,
            ) from None


def _wait_for_exit(processes: list[psutil.Process], timeout_s: int) -> None:
    deadline = time.monotonic() + timeout_s
    while running := [process for process in processes if not has_exited(process)]:
        if time.monotonic() >= deadline:
            raise UserError(
                f"Timed out after {timeout_s} s; process {running[0].pid} is still shutting down. "
                "Run the command again to keep waiting",
                exit_code=1,
            )
        time.sleep(POLL_INTERVAL_S)
