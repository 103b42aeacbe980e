"""Runs processes that help children. They end with their stdin, so none outlives the node."""

import os
import subprocess
from collections.abc import AsyncGenerator, Callable, Collection, Mapping, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import trio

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
    """A process with pipes, these open files and variables, which is gone after the block."""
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
    """Wait until a helper ends by itself; return how, with the last line of its stderr.

    `heard` is told each line when it comes.
    """
    assert process.stderr is not None
    partial, last = b"", ""
    while more := await process.stderr.receive_some(MAX_STDERR_LINE_BYTES):
        *lines, partial = (partial + bytes(more)).split(b"\n")
        partial = partial[-MAX_STDERR_LINE_BYTES:]
        for line in lines:
            if text := line.decode(errors="replace").strip():
                last = text[-MAX_STDERR_LINE_BYTES:]
                on_stderr(last)
    await process.wait()
    last = partial.decode(errors="replace").strip() or last
    return f"it ended with exit code {process.returncode}{last and f': {last}'}"
