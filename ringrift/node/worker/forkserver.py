"""Run the fork server, which saves each job several CPU seconds of imports.

The server is optional: without it, jobs start in a new interpreter.
"""

import sys
from pathlib import Path
from typing import Final

import structlog
import trio

from ringrift.base.processes import PYTHON
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.socket_file import SocketFile
from ringrift.node.worker.helpers import open_helper, wait_for_exit
from ringrift.train.runner import launch

SOCKET: Final = "template.sock"
SPAWN_COMMAND: Final = (*PYTHON, "-m", "ringrift.train.job")
COMMAND: Final = (sys.executable, "-I", "-S", launch.__file__, f"../{SOCKET}")
"""The command that starts a job. It runs in the claim directory, whose parent holds the socket."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("forkserver")


class ForkServerError(RuntimeError):
    """The fork server exited unexpectedly."""


class ForkServerLauncher:
    """The fork server's launcher. The node sets `start_requested` after its first job exits."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.start_requested = trio.Event()

    async def run(self, reporter: LoopReporter) -> None:
        """Wait for `start_requested`, then run the server until cancelled."""
        reporter.ready("the fork server starts after the first job")
        await self.start_requested.wait()
        while True:
            await trio.Path(self._directory).mkdir(exist_ok=True)
            await self._serve(reporter)

    async def _serve(self, reporter: LoopReporter) -> None:
        """Run the fork server until its socket file is removed. Running jobs outlive it."""
        command = (*PYTHON, "-m", "ringrift.train.forkserver", SOCKET)
        reason = ""
        async with open_helper(command, self._directory) as process, trio.open_nursery() as nursery:
            assert process.stdout is not None
            if await process.stdout.receive_some(64):
                reporter.report({"pid": process.pid}, "the fork server is running")
                file = SocketFile(self._directory / SOCKET)
                nursery.start_soon(file.cancel_when_lost, nursery.cancel_scope)
            reason = await wait_for_exit(process, log.warning)
            nursery.cancel_scope.cancel()
        if reason:
            raise ForkServerError(reason)
