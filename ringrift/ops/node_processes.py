"""Find the sentinel and node processes that run in a data directory.

Processes are identified by their command line. A recorded PID could be stale, and there is no node
process to record one while the sentinel waits to restart it.
"""

from collections.abc import Sequence
from contextlib import suppress
from itertools import pairwise
from pathlib import Path
from typing import Final, NamedTuple

import psutil

SENTINEL_MODULE: Final = "ringrift.node.lifecycle.sentinel"
NODE_MODULE: Final = "ringrift.node"


class NodeProcesses(NamedTuple):
    """The processes of one data directory. `psutil` checks for PID reuse before each signal."""

    sentinels: list[psutil.Process]
    nodes: list[psutil.Process]


def find_node_processes(directory: Path) -> NodeProcesses:
    """Return the visible sentinels and nodes whose `--data` is `directory`."""
    found = NodeProcesses([], [])
    for pid in psutil.pids():
        with suppress(psutil.Error, OSError):  # The process exited or cannot be inspected.
            process = psutil.Process(pid)
            parsed = parse_command_line(process.cmdline())
            if parsed is not None and _resolve_path(process, parsed[1]).samefile(directory):
                (found.sentinels if parsed[0] == SENTINEL_MODULE else found.nodes).append(process)
    return found


def parse_command_line(arguments: Sequence[str]) -> tuple[str, Path] | None:
    """Return the module and `--data` of a sentinel or node, or None for any other command."""
    rest = [argument for argument in arguments[1:] if argument != "-P"]
    if rest[:2] not in (["-m", SENTINEL_MODULE], ["-m", NODE_MODULE]):
        return None
    values = [value for name, value in pairwise(rest) if name == "--data"]
    return (rest[1], Path(values[-1])) if values else None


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
