"""Starts the evaluator process of a graphics card when selfplay asks for it.

The node listens at the socket itself and hands it on: who asks while the process starts, or is
started again, waits in line. The process ends when nobody has played on its card for a while.
"""

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
import trio

from ringrift.node.net.server import bind_unix
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.socket_file import SocketFile
from ringrift.node.worker.devices import VISIBLE_DEVICES_VARIABLE
from ringrift.node.worker.helpers import open_helper, wait_for_exit
from ringrift.processes import PYTHON
from ringrift.train.inference.serving import socket_name

COMMAND: Final = (*PYTHON, "-m", "ringrift.train.inference.serving", "cuda")
"""Followed by the number of the listening socket."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("evaluator")


class InferenceServerExitError(RuntimeError):
    """The evaluator process of a card failed, in one sentence; selfplay judges by itself then."""


class InferenceServerLauncher:
    """The evaluator process of one card, for the jobs below `directory`."""

    def __init__(self, directory: Path, gpu: str, command: Sequence[str] = COMMAND) -> None:
        self._directory, self._card, self._command = directory, gpu, command

    async def run(self, pulse: LoopReporter) -> None:
        """Keep it, while it is asked for, until cancelled."""
        path = self._directory / socket_name(self._card)
        while True:
            self._directory.mkdir(exist_ok=True)
            with bind_unix(path) as listener:
                try:
                    file = SocketFile(path)
                    while await self._wait_for_client(listener.fileno(), file, pulse):
                        await self._serve(listener.fileno(), pulse)
                finally:
                    with suppress(FileNotFoundError):
                        path.unlink()

    async def _wait_for_client(self, listener: int, file: SocketFile, pulse: LoopReporter) -> bool:
        """Return True when a client connects, or False if the socket file was removed."""
        pulse.report({"pid": None}, "nobody plays on this card")
        connected = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(file.cancel_when_lost, nursery.cancel_scope)
            await trio.lowlevel.wait_readable(listener)
            connected = True
            nursery.cancel_scope.cancel()
        return connected

    async def _serve(self, listener: int, pulse: LoopReporter) -> None:
        async with open_helper(
            (*self._command, str(listener)),
            self._directory,
            files=[listener],
            variables={VISIBLE_DEVICES_VARIABLE: self._card},
        ) as process:
            pulse.report({"pid": process.pid}, "judges positions for selfplay")
            ended = await wait_for_exit(process, lambda line: log.warning(line, card=self._card))
        if process.returncode:
            raise InferenceServerExitError(ended)
