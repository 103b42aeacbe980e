"""Run helper processes for jobs. A helper exits on stdin EOF, so it cannot outlive the node."""

import os
import subprocess
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from ringrift.wire.redaction import REDACTOR

STOP_TIMEOUT_S = 5.0
MAX_STDERR_LINE_BYTES = 4096


@asynccontextmanager
async def open_helper(
    command: Sequence[str],
    directory: Path,
    *,
    files: Collection[int] = (),
    variables: Mapping[str, str] | None = None,
) -> AsyncGenerator[trio.Process]:
    """Start a process with piped standard streams, and stop it when the block exits.

    Args:
        command: The command line.
        directory: The working directory.
        files: File descriptors to pass to the process.
        variables: Additional environment variables.
    """
    process = await trio.lowlevel.open_process(
        list(command),
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=directory,
        process_group=0,
        pass_fds=tuple(files),
        env={**os.environ, **(variables or {})},
    )
    assert process.stdin is not None
    assert process.stdout is not None
    assert process.stderr is not None
    try:
        yield process
    finally:
        with trio.CancelScope(shield=True):
            await process.stdin.aclose()
            with trio.move_on_after(STOP_TIMEOUT_S):
                await process.wait()
            if process.returncode is None:
                process.kill()
                await process.wait()
            await process.stdout.aclose()
            await process.stderr.aclose()


async def wait_for_exit(
    process: trio.Process, on_stderr: Callable[[str], object] = lambda _line: None
) -> str:
    """Wait for a helper to exit, calling `on_stderr` with each line that it logs.

    Returns:
        A message with the exit code and the last line of stderr.
    """
    assert process.stderr is not None
    partial, last = b"", ""
    while chunk := await process.stderr.receive_some(MAX_STDERR_LINE_BYTES):
        *lines, partial = (partial + bytes(chunk)).split(b"\n")
        partial = partial[-MAX_STDERR_LINE_BYTES:]
        for line in lines:
            if text := line.decode(errors="replace").strip():
                last = REDACTOR.redact(text)[-MAX_STDERR_LINE_BYTES:]
                on_stderr(last)
    await process.wait()
    last = REDACTOR.redact(partial.decode(errors="replace").strip()) or last
    return f"process exited with code {process.returncode}{last and f': {last}'}"
