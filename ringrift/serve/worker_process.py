"""Start a worker process, and exchange tasks and replies with it."""

import signal
import subprocess
from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager
from typing import Protocol

import msgspec
import trio

from ringrift.base.processes import PYTHON
from ringrift.serve.messages import Limits
from ringrift.serve.tasks import (
    INTERRUPT_SIGNAL,
    LENGTH_BYTES,
    REPLY_DECODER,
    Reply,
    Task,
    encode_frame,
)


class WorkerError(Exception):
    """A worker could not be started, has exited or does not respond."""


class Worker(Protocol):
    """Runs one task at a time."""

    async def run(self, task: Task) -> Reply:
        """Return the task's reply. Raises `WorkerError`."""
        ...

    async def wait_for_exit(self) -> WorkerError:
        """Return the reason once the worker has exited."""
        ...

    def interrupt_evaluation(self) -> None:
        """Make the running evaluation return its estimate so far."""
        ...


class _WorkerProcess:
    def __init__(self, process: trio.Process) -> None:
        assert process.stdio is not None
        self._process = process
        self._stream = process.stdio

    async def run(self, task: Task) -> Reply:
        try:
            await self._stream.send_all(encode_frame(task))
        except trio.BrokenResourceError:
            raise await self.wait_for_exit() from None
        length = int.from_bytes(await self._receive(LENGTH_BYTES))
        return REPLY_DECODER.decode(await self._receive(length))

    async def wait_for_exit(self) -> WorkerError:
        code = await self._process.wait()
        message = f"The worker process exited with code {code}."
        if code == -signal.SIGKILL:
            message += " It probably ran out of memory; raise the limit or lower --workers."
        return WorkerError(message)

    def interrupt_evaluation(self) -> None:
        self._process.send_signal(INTERRUPT_SIGNAL)

    async def _receive(self, length: int) -> bytearray:
        received = bytearray()
        while len(received) < length:
            if not (chunk := await self._stream.receive_some(length - len(received))):
                raise await self.wait_for_exit()
            received += chunk
        return received


@asynccontextmanager
async def open_worker_process(limits: Limits) -> AsyncGenerator[Worker]:
    """Run a worker process, and kill it on exit. Raises `WorkerError`."""
    command = (*PYTHON, "-m", "ringrift.serve.worker", msgspec.json.encode(limits).decode())
    try:
        # In its own session, a worker survives Ctrl-C and finishes its request.
        process = await trio.lowlevel.open_process(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True
        )
    except OSError as error:
        raise WorkerError(f"Cannot start a worker process ({error.strerror}).") from error
    try:
        yield _WorkerProcess(process)
    finally:
        process.kill()
        with trio.CancelScope(shield=True):
            await process.wait()
            assert process.stdio is not None
            await process.stdio.aclose()
