"""Start a GPU's inference server on demand, using socket activation.

The node owns the listening socket and passes it to the server, so clients queue while the server
starts or restarts. The server exits after an idle period.
"""

import signal
from collections.abc import Callable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

import structlog
import trio

from ringrift.base.clock import SystemClock
from ringrift.base.processes import PYTHON
from ringrift.node.net.server import bind_unix
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.runtime.socket_file import SocketFile
from ringrift.node.worker.devices import VISIBLE_DEVICES_VARIABLE, GpuAllocator
from ringrift.node.worker.helpers import open_helper, wait_for_exit
from ringrift.train.inference.serving import INFO_PREFIX, socket_name

COMMAND: Final = (*PYTHON, "-m", "ringrift.train.inference.serving", "cuda")
"""The server's command line. The listening socket's file descriptor and the disabled GPU features
are appended."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("evaluator")


class InferenceServerExitError(RuntimeError):
    """An inference server failed. Self-play jobs fall back to running inference themselves."""


class InferenceServerLauncher:
    """The launcher of one GPU's inference server, which serves the jobs under `directory`.

    The server's output goes to `on_output`, or else to the node's log.
    """

    def __init__(
        self,
        directory: Path,
        gpu: str,
        command: Sequence[str] = COMMAND,
        devices: GpuAllocator | None = None,
        on_output: Callable[[str], object] | None = None,
    ) -> None:
        self._directory, self._gpu, self._command = directory, gpu, command
        self._devices = devices or GpuAllocator(())
        self._on_output = on_output or self._log_line

    async def run(self, reporter: LoopReporter) -> NoReturn:
        """Start the server whenever a client connects, until cancelled."""
        path = self._directory / socket_name(self._gpu)
        while True:
            self._directory.mkdir(exist_ok=True)
            with bind_unix(path) as listener:
                try:
                    file = SocketFile(path)
                    while await self._wait_for_client(listener.fileno(), file, reporter):
                        await self._serve(listener.fileno(), reporter)
                finally:
                    with suppress(FileNotFoundError):
                        path.unlink()

    async def _wait_for_client(
        self, listener: int, file: SocketFile, reporter: LoopReporter
    ) -> bool:
        """Return True when a client connects, or False if the socket file was removed."""
        reporter.report({"pid": None}, "idle: no self-play on this GPU")
        connected = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(file.cancel_when_lost, nursery.cancel_scope)
            await trio.lowlevel.wait_readable(listener)
            connected = True
            nursery.cancel_scope.cancel()
        return connected

    async def _serve(self, listener: int, reporter: LoopReporter) -> None:
        async with open_helper(
            (*self._command, str(listener), *self._devices.disabled_features),
            self._directory,
            files=[listener],
            variables={VISIBLE_DEVICES_VARIABLE: self._gpu},
        ) as process:
            reporter.report({"pid": process.pid}, "serving inference for self-play")
            reason = await wait_for_exit(process, self._on_output)
        if process.returncode:
            if -process.returncode not in (signal.SIGKILL, signal.SIGTERM):
                self._devices.record_fallback("graphs", f"the inference server crashed: {reason}")
            raise InferenceServerExitError(reason)

    def _log_line(self, line: str) -> None:
        write = log.info if line.startswith(INFO_PREFIX) else log.warning
        write(line.removeprefix(INFO_PREFIX), gpu=self._gpu)


async def serve_alone(
    directory: Path, gpu: str, command: Sequence[str], devices: GpuAllocator
) -> str:
    """Serve the jobs under `directory` without a node. If the server fails, return the reason."""
    reporter = LoopReporter(LoopRecord(), SystemClock(), lambda: None)
    try:
        await InferenceServerLauncher(directory, gpu, command, devices, lambda _: None).run(
            reporter
        )
    except InferenceServerExitError as error:
        return str(error)
