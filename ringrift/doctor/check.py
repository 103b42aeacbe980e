"""What a check is and finds, and how it tries something heavy in a child process."""

import subprocess
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Literal, cast

import msgspec

from ringrift.processes import PYTHON, existing_cwd

State = Literal["ok", "warning", "failed", "crashed", "not applicable"]


class Finding(msgspec.Struct, frozen=True):
    """What a check found: the value it saw, and if all is not well the cause and the fix."""

    state: State
    value: str
    cause: str = ""
    fix: str = ""


@dataclass(frozen=True, slots=True)
class Check:
    """One thing that can be wrong. `look` may block, and may raise: that is reported as crashed."""

    family: str
    name: str
    run: Callable[[], Finding]


@dataclass(frozen=True, slots=True)
class Installation:
    """What is examined: a profile, its data directory and the offset of its ports."""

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
    """The child failed; the text is the last thing it said."""


def run_script(
    script: str,
    *arguments: str,
    timeout_s: float,
    environment: Mapping[str, str] | None = None,
) -> dict[str, Any]:
    """Run Python source that prints one JSON object as its last line; raises ChildError."""
    command = [*PYTHON, "-c", script, *arguments]
    try:
        done = subprocess.run(
            command,
            cwd=existing_cwd(),
            capture_output=True,
            text=True,
            timeout=timeout_s,
            check=False,
            env=environment,
        )
    except subprocess.TimeoutExpired as error:
        raise ScriptError(f"no answer within {timeout_s:.0f} s") from error
    if done.returncode != 0:
        lines = done.stderr.strip().splitlines()
        raise ScriptError(lines[-1] if lines else f"exit status {done.returncode}")
    try:
        answer: object = msgspec.json.decode(done.stdout.strip().splitlines()[-1])
    except (IndexError, msgspec.DecodeError) as error:
        raise ScriptError("it printed no answer") from error
    return cast("dict[str, Any]", answer)
