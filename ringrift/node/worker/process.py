"""Run and supervise one job in its own process group.

A job succeeds if it prints `Finished` and exits with code 0. `stop` sends SIGTERM, followed by
SIGKILL after a grace period. A job that misses its heartbeat, stalls, times out or prints invalid
output is stopped in the same way and fails.

The process has always exited when `JobProcess.run` returns. Its stdin stays open until then, so the
job can treat EOF as a sign that the node died.
"""

import math
import os
import signal
import subprocess
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from os import killpg
from pathlib import Path

import msgspec
import trio

from ringrift.base.clock import Clock
from ringrift.node.worker.devices import VISIBLE_DEVICES_VARIABLE
from ringrift.node.worker.stall import REPORT_FRACTION, StallDetector, measure_cpu_usage
from ringrift.settings.logs.setup import signal_name
from ringrift.wire.decoding import json_decoder
from ringrift.wire.job import CheckJob, Failed, Finished, JobLine, JobSpec, Progress, Weights
from ringrift.wire.redaction import REDACTOR

MAX_LINE_BYTES = 2 << 20
"""Maximum size of a job message: twice the largest match result (10,000 openings)."""
MAX_EXCERPT_BYTES = 16 * 1024
"""The amount of output that is redacted before an error message quotes part of it."""

_decoder: msgspec.json.Decoder[JobLine] = json_decoder(JobLine)


class LineError(ValueError):
    """A job printed output that violates the job protocol."""


class LineReader:
    """An incremental decoder for job output. It cannot be reused after an error."""

    def __init__(self) -> None:
        self._partial = b""

    def feed(self, data: bytes) -> list[JobLine]:
        """Buffer `data` and return the completed lines. Raise `LineError` if a line is invalid."""
        *complete, self._partial = (self._partial + data).split(b"\n")
        if max(map(len, (*complete, self._partial))) > MAX_LINE_BYTES:
            raise LineError(f"job printed a line of more than {MAX_LINE_BYTES} bytes")
        return [_decode(line) for line in complete if line.strip()]


def _decode(line: bytes) -> JobLine:
    try:
        return _decoder.decode(line)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        excerpt = REDACTOR.redact(line[:MAX_EXCERPT_BYTES].decode(errors="backslashreplace"))[:80]
        raise LineError(f"job printed invalid output: {error} in {excerpt!r}") from error


STDERR_READ_INTERVAL_S = 0.01
"""Pause between reads of stderr, so that a flood slows the job instead of the node."""
STDERR_DRAIN_TIMEOUT_S = 1.0
DRAIN_TIMEOUT_S = 2.0
"""Time to wait for EOF after the job exits. Only its subprocesses can hold the pipe open."""
CLOCK_POLL_INTERVAL_S = 10.0
"""Maximum time between clock readings, because a clock may treat long gaps as suspension."""
STALL_CHECKS = 10
"""The minimum number of checks for progress within the stall timeout."""


@dataclass(frozen=True, slots=True)
class ProcessLimits:
    """The timeouts of a job process.

    Attributes:
        silence_s: Maximum time between two output lines.
        run_s: Maximum total run time.
        grace_s: Time between SIGTERM and SIGKILL.
        stall_s: Maximum time without progress, as `StallDetector` counts it.
    """

    silence_s: float
    run_s: float
    grace_s: float
    stall_s: float = math.inf


class JobProcess:
    """A job process that can be run once, and stopped from another task."""

    def __init__(
        self,
        command: Sequence[str],
        spec: JobSpec | CheckJob,
        directory: Path,
        limits: ProcessLimits,
        clock: Clock,
    ) -> None:
        self._command, self._spec, self._directory = command, spec, directory
        self._limits, self._clock = limits, clock
        self._stall = StallDetector(limits.stall_s)
        self._stop = trio.Event()
        self._error: str | None = None
        self._process: trio.Process | None = None
        self.final_line: Finished | Failed | None = None
        """The result that the job reported, or None if it has not reported one."""
        self._handling_line = False
        self._stderr = b""
        self.on_exit: Callable[[], object] = lambda: None
        """Called when the process exits, possibly before all its output has been handled."""
        self.on_stderr: Callable[[bytes], object] = lambda _data: None
        """Called with each chunk of stderr. It must not block."""

    def describe_stall(self) -> str | None:
        """Describe a stall that has lasted long enough to be reported, if there is one."""
        return self._stall.describe_stall(REPORT_FRACTION)

    def stop(self) -> None:
        """Request that the job save its results and exit. It is killed after the grace period."""
        self._stop.set()

    def abort(self, reason: str) -> None:
        """Stop the job and fail it with `reason`, even if it reports success."""
        self._error = self._error or reason
        self._stop.set()

    async def send_model(self, weights: Weights) -> None:
        """Request that a job that has reported `ModelLoaded` switch to another model."""
        assert self._process is not None and self._process.stdin is not None
        with suppress(trio.BrokenResourceError, trio.ClosedResourceError):
            await self._process.stdin.send_all(msgspec.json.encode(weights) + b"\n")

    def send_signal(self, number: signal.Signals) -> None:
        """Send a signal to the job's process group, if it is running."""
        if self._process is not None:
            _signal_group(self._process, number)

    async def run(
        self,
        on_start: Callable[[int], Awaitable[None]],
        on_line: Callable[[JobLine], Awaitable[None]],
        device: str | None = None,
    ) -> Finished | Failed:
        """Run the job until it exits. Cancellation, or an exception in a callback, kills it.

        Args:
            on_start: Called with the process ID.
            on_line: Called with each line of output.
            device: The job's `CUDA_VISIBLE_DEVICES`, or None to inherit it.

        Returns:
            The job's own result, or else `Failed` with the cause and the last line of stderr.
        """
        process = await trio.lowlevel.open_process(
            list(self._command),
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            cwd=self._directory,
            process_group=0,
            env=None if device is None else {**os.environ, VISIBLE_DEVICES_VARIABLE: device},
        )
        self._process = process
        try:
            await on_start(process.pid)
            await self._communicate(process, on_line)
        finally:
            with trio.CancelScope(shield=True):
                if process.returncode is None:
                    _signal_group(process, signal.SIGKILL)
                await process.wait()
                await _close_pipes(process)
        return self._determine_result(process.returncode)

    async def _communicate(
        self, process: trio.Process, on_line: Callable[[JobLine], Awaitable[None]]
    ) -> None:
        async with trio.open_nursery() as nursery:
            stderr_done = trio.Event()
            nursery.start_soon(self._capture_stderr, process, stderr_done)
            nursery.start_soon(self._terminate_on_request, process)
            nursery.start_soon(self._enforce_timeout)
            nursery.start_soon(self._detect_stall, process)
            nursery.start_soon(self._send_spec, process)
            async with trio.open_nursery() as readers:
                output_done = trio.Event()
                readers.start_soon(self._read_output, process, on_line, output_done)
                await process.wait()
                self.on_exit()
                # Handle all remaining lines, however long that takes, but do not wait for a
                # subprocess that inherited the pipe.
                while not output_done.is_set():
                    with trio.move_on_after(DRAIN_TIMEOUT_S):
                        await output_done.wait()
                    if not self._handling_line:
                        break
                readers.cancel_scope.cancel()
            with trio.move_on_after(STDERR_DRAIN_TIMEOUT_S):
                await stderr_done.wait()  # A traceback may still be in the pipe.
            nursery.cancel_scope.cancel()

    async def _send_spec(self, process: trio.Process) -> None:
        assert process.stdin is not None
        # If the job died immediately, report its exit status instead of the broken pipe.
        with suppress(trio.BrokenResourceError):
            await process.stdin.send_all(msgspec.json.encode(self._spec) + b"\n")

    async def _read_output(
        self,
        process: trio.Process,
        on_line: Callable[[JobLine], Awaitable[None]],
        output_done: trio.Event,
    ) -> None:
        reader = LineReader()
        last_line_at = self._clock.now()
        while True:
            timeout_s = self._limits.silence_s - (self._clock.now() - last_line_at)
            data = await self._receive(process, max(0.0, min(timeout_s, CLOCK_POLL_INTERVAL_S)))
            if data is None:
                if self._clock.now() - last_line_at < self._limits.silence_s:
                    continue  # The clock does not count time for which the node was suspended.
                self.abort(f"job sent no heartbeat for {self._limits.silence_s:g} s")
                break
            if not data:
                break
            try:
                lines = reader.feed(data)
            except LineError as error:
                self.abort(str(error))
                break
            for line in lines:
                if isinstance(line, Finished | Failed):
                    self.final_line = line
                elif isinstance(line, Progress):
                    self._stall.record_progress(line)
                self._handling_line = True
                await on_line(line)
                self._handling_line = False
                last_line_at = self._clock.now()
        output_done.set()

    async def _receive(self, process: trio.Process, timeout_s: float) -> bytes | None:
        """Read from stdout. Return empty bytes at EOF, or None on timeout."""
        assert process.stdout is not None
        if self._stop.is_set():
            timeout_s = float("inf")  # The grace period applies instead.
        with trio.move_on_after(timeout_s):
            return bytes(await process.stdout.receive_some(65_536))
        return None

    async def _enforce_timeout(self) -> None:
        run_s = self._limits.run_s
        with trio.move_on_after(run_s):
            await trio.sleep_forever()
        self.abort(f"job timed out after {run_s:g} s")

    async def _detect_stall(self, process: trio.Process) -> None:
        interval_s = min(CLOCK_POLL_INTERVAL_S, self._limits.stall_s / STALL_CHECKS)
        while not self._stop.is_set():
            advances = self._stall.advances
            await self._clock.sleep(interval_s)
            # While the node handles a line, later reports wait in the pipe.
            if self._stall.advances != advances or self._handling_line:
                continue
            usage = await trio.to_thread.run_sync(measure_cpu_usage, process.pid)
            # Charging the interval, instead of reading the clock, excludes any suspension.
            if reason := self._stall.charge(interval_s, usage):
                self.abort(reason)

    async def _capture_stderr(self, process: trio.Process, done: trio.Event) -> None:
        assert process.stderr is not None
        while data := bytes(await process.stderr.receive_some(65_536)):
            self._stderr = (self._stderr + data)[-MAX_EXCERPT_BYTES:]
            self.on_stderr(data)
            with trio.move_on_after(STDERR_READ_INTERVAL_S):
                await process.wait()
        done.set()

    async def _terminate_on_request(self, process: trio.Process) -> None:
        await self._stop.wait()
        _signal_group(process, signal.SIGTERM)
        with trio.move_on_after(self._limits.grace_s):
            await trio.sleep_forever()
        self._error = (
            self._error or f"job did not exit within {self._limits.grace_s:g} s of SIGTERM"
        )
        _signal_group(process, signal.SIGKILL)

    def _determine_result(self, returncode: int | None) -> Finished | Failed:
        reported = self.final_line
        if isinstance(reported, Finished) and returncode == 0 and self._error is None:
            return reported
        if isinstance(reported, Failed):
            return msgspec.structs.replace(
                reported, reason=REDACTOR.redact(reported.reason[:MAX_EXCERPT_BYTES])
            )
        if self._stop.is_set() and self._error is None and returncode == -signal.SIGTERM:
            # The signal arrived during startup or exit, when the job does not handle it.
            return reported or Finished(result=None, partial=True)
        reason = self._error or f"job exited without a result ({_describe_exit(returncode)})"
        stderr = _summarize_stderr(self._stderr)
        return Failed(f"{reason}; stderr: {stderr}" if stderr else reason)


def _summarize_stderr(tail: bytes) -> str:
    """Return the interpreter's report of a fatal signal, or else the last line, redacted."""
    lines = REDACTOR.redact(tail.decode(errors="replace")).strip().splitlines() or [""]
    fatal = (line for line in lines if line.startswith("Fatal Python error"))
    return next(fatal, lines[-1])[-300:]


def _signal_group(process: trio.Process, number: signal.Signals) -> None:
    # The group leader has not been reaped, so its ID cannot have been reused. An empty group is not
    # an error. macOS raises PermissionError if the group contains only zombies.
    if process.returncode is None:
        with suppress(ProcessLookupError, PermissionError):
            killpg(process.pid, number)


async def _close_pipes(process: trio.Process) -> None:
    for stream in (process.stdin, process.stdout, process.stderr):
        if stream is not None:
            await stream.aclose()


def _describe_exit(returncode: int | None) -> str:
    if returncode is not None and returncode < 0:
        return f"killed by {signal_name(-returncode)}"
    return f"exit code {returncode}"
