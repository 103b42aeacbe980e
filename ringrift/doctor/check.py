"""Check and result types, and a helper that runs expensive probes in a subprocess."""

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, cast

import msgspec

from ringrift.base.processes import PYTHON, existing_cwd
from ringrift.base.subprocesses import RunError, RunTimeoutError, run_command
from ringrift.client import Remote

MAX_LISTED = 5

OnStage = Callable[[str], object]
"""Receives a line about a finished stage of a long check, on the thread of that check."""

State = Literal["ok", "warning", "failed", "crashed", "not applicable", "skipped", "unknown"]

Repair = Callable[[], Iterator[str]]
"""Performs a safe repair and yields a description of each change.

Raises `OSError` or `ScriptError` on failure.
"""


class Finding(msgspec.Struct, frozen=True):
    """The value that a check observed, with a cause and a fix if there is a problem.

    `repair` is the repair that `--fix` performs. `notes` are further lines of the result.
    """

    state: State
    value: str
    cause: str = ""
    fix: str = ""
    repair: Repair | None = None
    notes: tuple[str, ...] = ()


class PrerequisiteError(Exception):
    """A check lacks something that it needs. It is reported with `finding`."""

    def __init__(self, finding: Finding) -> None:
        super().__init__(finding.value)
        self.finding = finding


@dataclass(frozen=True, slots=True)
class Check:
    """A named diagnostic. `run` may block; if it raises, the check is reported as crashed."""

    id: str
    family: str
    name: str
    run: Callable[[], Finding]


@dataclass(frozen=True, slots=True)
class Installation:
    """The node to check.

    Attributes:
        profile: The node's profile or, with `url`, the profile of this command.
        data: The node's data directory or, with `url`, the directory of the local credentials.
        port_offset: The node's port offset. If it is 0, a running node's own offset is used.
        url: The address of a remote node, or None for the node in `data`.
    """

    profile: str
    data: Path
    port_offset: int
    url: Remote | str | None = None


def ok(value: str) -> Finding:
    return Finding("ok", value)


def not_applicable(value: str) -> Finding:
    return Finding("not applicable", value)


def skipped(reason: str) -> Finding:
    return Finding("skipped", f"skipped: {reason}")


def unknown(reason: str) -> Finding:
    return Finding("unknown", f"unknown: {reason}")


def warning(value: str, *, cause: str, fix: str, repair: Repair | None = None) -> Finding:
    return Finding("warning", value, cause, fix, repair)


def failed(value: str, *, cause: str, fix: str) -> Finding:
    return Finding("failed", value, cause, fix)


def format_list(items: Sequence[str], separator: str = ", ") -> str:
    """Join the first few items, and count the rest."""
    rest = len(items) - MAX_LISTED
    return separator.join([*items[:MAX_LISTED], *([f"and {rest} more"] if rest > 0 else [])])


def once[T](function: Callable[[], T]) -> Callable[[], T]:
    """Wrap a function so that all threads share the result or exception of its first call."""
    lock = threading.Lock()
    outcome = Future[T]()

    def call() -> T:
        with lock:
            if not outcome.done():
                try:
                    outcome.set_result(function())
                except Exception as error:  # noqa: BLE001 (raised again below)
                    outcome.set_exception(error)
        return outcome.result()

    return call


class ScriptError(Exception):
    """A probe script failed. The message is its last line of error output, if any."""


# Garbage collection and interpreter shutdown take a third of the time of a PyTorch probe.
_PROLOGUE = "import gc; gc.disable()"
_EPILOGUE = "import os, sys; sys.stdout.flush(); os._exit(0)"


def run_script(
    script: str,
    *arguments: str,
    timeout_s: float,
    environment: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Run Python source and return the JSON object on its last line of output.

    Raises:
        ScriptError: The script failed, timed out or printed no JSON.
    """
    command = [*PYTHON, "-c", f"{_PROLOGUE}\n{script}\n{_EPILOGUE}", *arguments]
    try:
        process = run_command(command, timeout_s=timeout_s, env=environment, cwd=existing_cwd())
    except RunTimeoutError as error:
        raise ScriptError(f"timed out after {timeout_s:.0f} s") from error
    except RunError as error:
        raise ScriptError(str(error)) from error
    if process.returncode != 0:
        lines = process.stderr.strip().splitlines()
        raise ScriptError(lines[-1] if lines else f"exit status {process.returncode}")
    try:
        result: object = msgspec.json.decode(process.stdout.strip().splitlines()[-1])
    except (IndexError, msgspec.DecodeError) as error:
        raise ScriptError("the script printed no result") from error
    return cast("dict[str, Any]", result)
