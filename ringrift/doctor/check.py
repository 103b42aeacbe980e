"""Check and result types, and a helper that runs expensive probes in a subprocess."""

import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, cast

import msgspec

from ringrift.processes import PYTHON, existing_cwd

State = Literal["ok", "warning", "failed", "crashed", "not applicable"]


class Finding(msgspec.Struct, frozen=True):
    """The value that a check observed, with a cause and a fix if there is a problem."""

    state: State
    value: str
    cause: str = ""
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Check:
    """A named diagnostic. `run` may block; if it raises, the check is reported as crashed."""

    family: str
    name: str
    run: Callable[[], Finding]


@dataclass(frozen=True, slots=True)
class Installation:
    """The profile, data directory and port offset to check."""

    profile: str
    data: Path
    port_offset: int


def ok(value: str) -> Finding:
    return Finding("ok", value)


def not_applicable(value: str) -> Finding:
    return Finding("not applicable", value)


def warning(value: str, *, cause: str, fix: str) -> Finding:
    return Finding("warning", value, cause, fix)


def failed(value: str, *, cause: str, fix: str) -> Finding:
    return Finding("failed", value, cause, fix)


class ScriptError(Exception):
    """A probe script failed. The message is its last line of error output, if any."""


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
    command = [*PYTHON, "-c", script, *arguments]
    try:
        process = subprocess.run(
            command,
            cwd=existing_cwd(),
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
            env=environment,
        )
    except subprocess.TimeoutExpired as error:
        raise ScriptError(f"timed out after {timeout_s:.0f} s") from error
    if process.returncode != 0:
        lines = process.stderr.strip().splitlines()
        raise ScriptError(lines[-1] if lines else f"exit status {process.returncode}")
    try:
        result: object = msgspec.json.decode(process.stdout.strip().splitlines()[-1])
    except (IndexError, msgspec.DecodeError) as error:
        raise ScriptError("the script printed no result") from error
    return cast("dict[str, Any]", result)
