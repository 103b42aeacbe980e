"""Keeps the template on this machine: the process that later jobs are copies of.

A job that imports all it needs by itself takes seconds of a core for that. It is no loss without a
template: whoever finds none starts a job anew.
"""

import sys
from pathlib import Path
from typing import Final

import trio

from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.socket_file import SocketFile
from ringrift.node.worker.helpers import open_helper, wait_for_exit
from ringrift.processes import PYTHON
from ringrift.train.runner import launch

SOCKET: Final = "template.sock"
SPAWN_COMMAND: Final = (*PYTHON, "-m", "ringrift.train.job")
COMMAND: Final = (sys.executable, "-I", "-S", launch.__file__, f"../{SOCKET}")
"""Starts a job in the directory of its claim, which lies beside the socket."""


class ForkServerError(RuntimeError):
    """The template ended by itself, in one sentence."""


class ForkServerLauncher:
    """Starts the template once it is `worth` it: when a job has ended, and others will follow."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.start_requested = trio.Event()

    async def run(self, pulse: LoopReporter) -> None:
        """Keep it until cancelled."""
        pulse.ready("jobs start by themselves: none has ended yet")
        await self.start_requested.wait()
        while True:
            await trio.Path(self._directory).mkdir(exist_ok=True)
            await self._serve(pulse)

    async def _serve(self, pulse: LoopReporter) -> None:
        """Run the fork server until its socket file is removed. Running jobs outlive it."""
        command = (*PYTHON, "-m", "ringrift.train.runner.forkserver", SOCKET)
        reason = ""
        async with open_helper(command, self._directory) as process, trio.open_nursery() as nursery:
            assert process.stdout is not None
            if await process.stdout.receive_some(64):
                pulse.report({"pid": process.pid}, "jobs are copies of it")
                file = SocketFile(self._directory / SOCKET)
                nursery.start_soon(file.cancel_when_lost, nursery.cancel_scope)
            reason = await wait_for_exit(process)
            nursery.cancel_scope.cancel()
        if reason:
            raise ForkServerError(reason)
