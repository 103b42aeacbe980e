"""Run commands and replace files on the host."""

from __future__ import annotations

import errno
import json
import os
import subprocess
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path
from typing import Any

COMMAND_TIMEOUT_S = 300
MAX_ERROR_LINES = 8

_running: set[subprocess.Popen[str]] = set()


class AgentError(Exception):
    """An operation failed. `exit_code` is set if a command caused the failure."""

    def __init__(self, message: str, exit_code: int | None = None) -> None:
        super().__init__(message)
        self.exit_code = exit_code


def run(
    description: str,
    command: Sequence[str | Path],
    *,
    env: Mapping[str, str] | None = None,
    stdin: str = "",
    timeout_s: int = COMMAND_TIMEOUT_S,
    exit_codes: Collection[int] = (0,),
) -> str:
    """Run a command without a shell and return its output.

    Args:
        description: What the command does, as the subject of an error message.
        command: The program and its arguments. Other users can see these, so they hold no secrets.
        env: Variables to add to the environment.
        stdin: The command's input.
        timeout_s: Seconds until the command is killed.
        exit_codes: The codes with which it may exit, provided that it has printed something.

    Raises:
        AgentError: The command is missing, timed out or failed.
    """
    try:
        process = subprocess.Popen(
            command,
            env={**os.environ, **(env or {})},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            encoding="utf-8",
            errors="replace",
        )
    except OSError as error:
        raise AgentError(f"{description} failed: {command[0]}: {error.strerror}") from None
    with process:
        _running.add(process)
        try:
            output, errors = process.communicate(stdin, timeout_s)
        except subprocess.TimeoutExpired:
            process.kill()
            raise AgentError(f"{description} timed out after {timeout_s} s") from None
        finally:
            _running.discard(process)
    code = process.returncode
    if code != 0 and not (code in exit_codes and output):
        reason = _summarize(errors or output) or f"exit code {code}"
        raise AgentError(f"{description} failed: {reason}", code)
    return output


def kill_commands() -> None:
    """Kill the commands that other threads are waiting for in `run`."""
    for process in list(_running):
        process.kill()


def write_file(path: Path, content: str | bytes, mode: int = 0o600) -> None:
    """Atomically and durably replace a file that only this user can read."""
    partial = path.with_name(f"{path.name}.partial")
    try:
        with os.fdopen(os.open(partial, os.O_WRONLY | os.O_CREAT | os.O_TRUNC, mode), "wb") as file:
            file.write(content.encode() if isinstance(content, str) else content)
            file.flush()
            os.fsync(file.fileno())
        _rename_durably(partial, path)
    finally:
        partial.unlink(missing_ok=True)


def write_if_space(path: Path, content: str) -> bool:
    """Call `write_file`, and return False if the disk is full."""
    try:
        write_file(path, content)
    except OSError as error:
        if not is_disk_full(error):
            raise
        return False
    return True


def is_disk_full(error: OSError) -> bool:
    """Return whether an operation failed for lack of bytes, inodes or quota."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


def write_link(path: Path, target: Path) -> None:
    """Atomically and durably replace a symbolic link."""
    partial = path.with_name(f"{path.name}.partial")
    partial.unlink(missing_ok=True)
    partial.symlink_to(target)
    _rename_durably(partial, path)


def read_text(path: Path) -> str | None:
    """Return the contents of a file, or None if it does not exist."""
    try:
        return path.read_text(encoding="utf-8", errors="replace")
    except FileNotFoundError:
        return None


def read_json(path: Path) -> dict[str, Any]:
    """Return the object in a JSON file, which is empty if the file does not exist."""
    try:
        return json.loads(read_text(path) or "{}")
    except ValueError as error:
        raise AgentError(f"{path} is damaged: {error}") from None


def read_arguments(pid: int) -> list[str]:
    """Return the command line of a process, which is empty if the process has exited."""
    try:
        return os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).split("\0")[:-1]
    except OSError:
        return []


def _summarize(output: str) -> str:
    """Return the end of a command's output, starting with the exception if it is a traceback."""
    lines = output.strip().splitlines()[-MAX_ERROR_LINES:]
    if "Traceback (most recent call last)" in output:
        lines = [lines[-1], *lines[-4:-1]]
    return "\n".join(lines)


def _rename_durably(source: Path, destination: Path) -> None:
    source.replace(destination)
    directory = os.open(destination.parent, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
