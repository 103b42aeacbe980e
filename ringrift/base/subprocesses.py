"""Run a command to completion, with a time limit and without access to the terminal."""

import os
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path


class RunError(Exception):
    """A command could not be started, or did not finish."""


class RunTimeoutError(RunError):
    """A command was killed at its time limit. It may have had its effect."""


RunResult = subprocess.CompletedProcess[str]
"""The exit code and output of a command. Undecodable bytes are replaced."""


def run_command(
    command: Sequence[str],
    *,
    timeout_s: float,
    stdin: str = "",
    env: Mapping[str, str] | None = None,
    cwd: Path | None = None,
) -> RunResult:
    """Run a command and return its result, whatever its exit code.

    Raises:
        RunTimeoutError: The command ran for longer than `timeout_s`.
        RunError: The command could not be started.
    """
    try:
        process = subprocess.run(
            command,
            input=os.fsencode(stdin),
            env=env,
            cwd=cwd,
            capture_output=True,
            timeout=timeout_s,
            check=False,
        )
    except OSError as error:
        raise RunError(f"Cannot run {command[0]}: {error.strerror}") from error
    except subprocess.TimeoutExpired as error:
        raise RunTimeoutError(f"{command[0]} did not finish within {timeout_s:g} s") from error
    return subprocess.CompletedProcess(
        command,
        process.returncode,
        process.stdout.decode(errors="replace"),
        process.stderr.decode(errors="replace"),
    )
