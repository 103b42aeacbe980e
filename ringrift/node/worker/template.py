"""Keeps the template on this machine: the process that later jobs are copies of.

A job that imports all it needs by itself takes seconds of a core for that. It is no loss without a
template: whoever finds none starts a job anew.
"""

import sys
from pathlib import Path
from typing import Final

import trio

from ringrift.node.runtime.loops import Pulse
from ringrift.node.worker.helpers import helper, last_words
from ringrift.processes import PYTHON
from ringrift.train import launch

SOCKET: Final = "template.sock"
ANEW: Final = (*PYTHON, "-m", "ringrift.train.job")
COMMAND: Final = (sys.executable, "-I", "-S", launch.__file__, f"../{SOCKET}")
"""Starts a job in the directory of its claim, which lies beside the socket."""


class TemplateError(RuntimeError):
    """The template ended by itself, in one sentence."""


class Template:
    """Starts the template once it is `worth` it: when a job has ended, and others will follow."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.worth = trio.Event()

    async def run(self, pulse: Pulse) -> None:
        """Keep it until cancelled."""
        pulse.ready("jobs start by themselves: none has ended yet")
        await self.worth.wait()
        command = (*PYTHON, "-m", "ringrift.train.template", SOCKET)
        async with helper(command, self._directory) as process:
            assert process.stdout is not None
            if await process.stdout.receive_some(64):
                pulse.ran({"pid": process.pid}, "jobs are copies of it")
            raise TemplateError(await last_words(process))
