"""Find and stop the processes of a node."""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

from ringrift.deploy.agent.system import AgentError, read_arguments

SENTINEL = "ringrift.node.lifecycle.sentinel"
NODE = "ringrift.node"
STOP_TIMEOUT_S = 90
"""Longer than the 60 s after which the sentinel kills a node with default settings."""
KILL_TIMEOUT_S = 30
POLL_INTERVAL_S = 0.1
_PARENT_FIELD = 1
_START_TIME_FIELD = 19


def find(module: str, data: Path) -> list[int]:
    """Return the processes that run a Python module on a data directory."""
    found: list[int] = []
    for pid in _list_pids():
        arguments = read_arguments(pid)
        directory = find_option(arguments, "--data")
        if module in arguments and directory is not None:
            with suppress(OSError):
                if Path("/proc", str(pid), "cwd", directory).samefile(data):
                    found.append(pid)
    return found


def find_option(arguments: list[str], name: str) -> str | None:
    """Return the value of an option in a command line."""
    return arguments[arguments.index(name) + 1] if name in arguments[:-1] else None


def identify(pid: int) -> str:
    """Return an ID that no later process shares, or an empty string if the process has exited."""
    fields = _read_stat(pid)
    return f"{pid}-{fields[_START_TIME_FIELD]}" if fields and read_arguments(pid) else ""


def stop(pids: list[int]) -> None:
    """Stop processes gracefully, even if they are suspended. Kill what remains of their trees."""
    tree = {pid: identify(pid) for pid in _add_descendants(pids)}
    _send(pids, signal.SIGTERM)
    _send(tree, signal.SIGCONT)
    _await_exit({pid: tree[pid] for pid in pids}, STOP_TIMEOUT_S)
    _send(_list_running(tree), signal.SIGKILL)
    if not _await_exit(tree, KILL_TIMEOUT_S):
        raise AgentError(f"the node (PID {_list_running(tree)[0]}) cannot be stopped")


def _list_pids() -> list[int]:
    return [int(path.name) for path in Path("/proc").glob("[0-9]*")]


def _read_stat(pid: int) -> list[str]:
    """Return the fields after the process's name, which may itself contain spaces."""
    try:
        return Path(f"/proc/{pid}/stat").read_text(errors="replace").rpartition(")")[2].split()
    except OSError:
        return []


def _add_descendants(pids: list[int]) -> list[int]:
    parents = {pid: int(stat[_PARENT_FIELD]) for pid in _list_pids() if (stat := _read_stat(pid))}
    tree = list(pids)
    for member in tree:
        tree += [pid for pid, parent in parents.items() if parent == member and pid not in tree]
    return tree


def _send(pids: Iterable[int], number: signal.Signals) -> None:
    for pid in pids:
        with suppress(ProcessLookupError):
            os.kill(pid, number)


def _list_running(identities: dict[int, str]) -> list[int]:
    return [pid for pid, identity in identities.items() if identity and identify(pid) == identity]


def _await_exit(identities: dict[int, str], timeout_s: float) -> bool:
    deadline = time.monotonic() + timeout_s
    while _list_running(identities):
        if time.monotonic() >= deadline:
            return False
        time.sleep(POLL_INTERVAL_S)
    return True
