"""Write one attempt's stderr and lifecycle messages to its job log.

The event loop only appends to a bounded buffer. A thread redacts and writes the buffer at a limited
rate. If a job prints faster than that, its oldest output is dropped, because a traceback comes
last. Write errors never affect the job.
"""

import re
import time
from collections import deque
from collections.abc import AsyncGenerator, Iterator
from contextlib import asynccontextmanager
from functools import partial
from typing import NamedTuple

import msgspec
import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.node.runtime.job_log_files import JobLogFiles
from ringrift.settings.logs.records import clip_line, encode_record
from ringrift.wire.job import JobSpec, Progress, format_unit
from ringrift.wire.logs import LogLevel
from ringrift.wire.redaction import REDACTOR, LineRedactor

FLUSH_INTERVAL_S = 0.25
PROGRESS_INTERVAL_S = 30.0
MAX_BUFFER_BYTES = 256 * 1024
MAX_BATCH_LINES = 2_000
MAX_LINES_PER_S = 200
MAX_BYTES_PER_S = 32 * 1024
MAX_RAW_LINE_BYTES = 16 * 1024
CUT_MARGIN_CHARS = 4_096
"""Text removed from the end of a line that was cut, which may be the first part of a secret."""

_TRACEBACK = re.compile(r"Traceback \(most recent call last\)|^Fatal Python error")
_RANK_PREFIX = re.compile(r"^\[rank\d+\]: ?")
_ERROR = re.compile(r"\b(?:ERROR|CRITICAL|FATAL)\b|^[\w.]+Error: ")
_WARNING = re.compile(r"\bWARN(?:ING)?\b|Warning: ")

log: structlog.stdlib.BoundLogger = structlog.get_logger("worker")


class _Entry(NamedTuple):
    """Complete lines of stderr, or a message from the worker if `level` is set."""

    at: float
    data: bytes
    level: LogLevel | None = None

    @property
    def line_count(self) -> int:
        return self.data.count(b"\n") + 1


class LevelDetector:
    """Assigns a level to each consecutive line of stderr, so that a traceback stays together."""

    def __init__(self) -> None:
        self._in_traceback = self._crashed = False

    def detect(self, line: str) -> LogLevel:
        """Return the level of the next line."""
        line = _RANK_PREFIX.sub("", line)
        if _TRACEBACK.search(line):
            self._in_traceback = True
            self._crashed |= line.startswith("Fatal")
            return "error"
        if self._in_traceback or self._crashed:
            self._in_traceback = line.startswith(" ")  # The exception is the first unindented line.
            return "error"
        return "error" if _ERROR.search(line) else "warning" if _WARNING.search(line) else "info"


class JobLog:
    """The log of one attempt. Lines are buffered until `flush`, which `writing` calls."""

    def __init__(
        self, files: JobLogFiles, item: int, clock: Clock, blocking: BlockingRunner
    ) -> None:
        self._files, self._item, self._clock, self._blocking = files, item, clock, blocking
        self._entries: deque[_Entry] = deque()
        self._buffered_bytes = self._dropped_lines = 0
        self._partial_line = b""
        self._failed = self._write_failed = False
        self._progress_unit, self._progress_at = "", 0.0
        self._redactor, self._levels = LineRedactor(REDACTOR), LevelDetector()

    @asynccontextmanager
    async def writing(self) -> AsyncGenerator[None]:
        """Write the log in the background, and write all remaining lines when the block exits."""
        try:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._flush_periodically)
                yield
                nursery.cancel_scope.cancel()
        except Exception as error:
            self.write_failure(f"the worker failed during this attempt: {_find_cause(error)!r}")
            raise
        finally:
            self.end_output()
            await self.flush()

    def write(self, message: str, level: LogLevel = "info") -> None:
        """Add a message from the worker."""
        self._add(message.encode(errors="backslashreplace"), level)

    def write_failure(self, message: str) -> None:
        """Add an error message, and keep the log as that of a failed job."""
        self._failed = True
        self.write(message, "error")

    def write_start(self, job: JobSpec, gpus: str) -> None:
        """Add the job's device and parameters."""
        device = f"GPU {gpus}" if gpus else "CPU"
        self.write(f"starting the job process on {device}: {format_fields(job)}")

    def write_progress(self, progress: Progress) -> None:
        """Add a progress report if it starts a new phase or the previous report is old."""
        now = self._clock.now()
        if progress.unit == self._progress_unit and now - self._progress_at < PROGRESS_INTERVAL_S:
            return
        self._progress_unit, self._progress_at = progress.unit, now
        rate = "" if progress.rate is None else f" at {progress.rate:.4g}/s"
        metrics = "".join(f" {name}={value:.4g}" for name, value in progress.metrics.items())
        unit = format_unit(progress.unit)
        self.write(f"progress: {progress.done} of {progress.total} {unit}{rate}{metrics}")

    def feed_output(self, data: bytes) -> None:
        """Add bytes from the job's stderr. Only whole lines are redacted and written."""
        data = (self._partial_line + data).replace(b"\r\n", b"\n").replace(b"\r", b"\n")
        lines, newline, rest = data.rpartition(b"\n")
        if len(self._partial_line) > MAX_RAW_LINE_BYTES:  # Skip the rest of an overlong line.
            lines = b"\n".join([self._partial_line, *lines.split(b"\n", 1)[1:]])
        self._partial_line = rest[: MAX_RAW_LINE_BYTES + 1]
        if newline:
            self._add(lines, None)

    def end_output(self) -> None:
        """Add the job's last line if it has no newline."""
        if self._partial_line:
            self.feed_output(b"\n")

    def _add(self, data: bytes, level: LogLevel | None) -> None:
        self._entries.append(_Entry(self._clock.wall_ms() / 1000, data, level))
        self._buffered_bytes += len(data) + 1
        messages: list[_Entry] = []
        while self._buffered_bytes > MAX_BUFFER_BYTES and len(self._entries) > 1:
            oldest = self._entries.popleft()
            if oldest.level is not None and len(messages) < MAX_BATCH_LINES:
                messages.append(oldest)
            else:
                self._buffered_bytes -= len(oldest.data) + 1
                self._dropped_lines += oldest.line_count
        self._entries.extendleft(reversed(messages))

    async def _flush_periodically(self) -> None:
        while True:
            await self._clock.sleep(FLUSH_INTERVAL_S)
            lines = min(sum(entry.line_count for entry in self._entries), MAX_BATCH_LINES)
            pause_s = max(lines / MAX_LINES_PER_S, self._buffered_bytes / MAX_BYTES_PER_S)
            await self.flush()
            await self._clock.sleep(pause_s)

    async def flush(self) -> None:
        """Write the buffer, even if the task is cancelled."""
        if not self._entries:
            return
        entries, dropped = list(self._entries), self._dropped_lines
        self._entries.clear()
        self._buffered_bytes = self._dropped_lines = 0
        with trio.CancelScope(shield=True):
            await self._blocking(partial(self._write_batch, entries, dropped))

    def _write_batch(self, entries: list[_Entry], dropped: int) -> None:
        records = b"".join(self._encode_batch(entries, dropped))
        try:
            self._files.append(self._item, records)
            if self._failed:
                self._files.mark_failed(self._item)
        except OSError as error:
            if not self._write_failed:
                log.warning("cannot write the job log", item=self._item, reason=str(error))
            self._write_failed = True

    def _encode_batch(self, entries: list[_Entry], dropped: int) -> Iterator[bytes]:
        output_lines = sum(entry.line_count for entry in entries if entry.level is None)
        skip = max(0, output_lines - MAX_BATCH_LINES)
        dropped += skip
        for at, data, level in entries:
            if level is not None:
                text = clip_line(REDACTOR.redact(data.decode()))
                yield encode_record(at, level, "worker", text)
                continue
            lines = data.split(b"\n")
            lines, skip = lines[skip:], max(0, skip - len(lines))
            if dropped and lines:
                notice = f"dropped {dropped:,} lines because the job printed too quickly"
                yield encode_record(at, "warning", "worker", notice)
                dropped = 0
            for text in map(self._sanitize_output, lines):
                yield encode_record(at, self._levels.detect(text), "job", text)
                time.sleep(0)  # Release the GIL for the event loop.

    def _sanitize_output(self, line: bytes) -> str:
        text = self._redactor.redact(line[:MAX_RAW_LINE_BYTES].decode(errors="backslashreplace"))
        return clip_line(text[:-CUT_MARGIN_CHARS] + "…" if len(line) > MAX_RAW_LINE_BYTES else text)


def format_fields(struct: msgspec.Struct) -> str:
    """Format a job's parameters or result as `name=value` pairs, without paths and empty values."""
    pairs: list[str] = []
    for name, value in msgspec.structs.asdict(struct).items():
        if value in (None, msgspec.UNSET, "", ()) or name.endswith(("path", "_dir", "carry")):
            continue
        match value:
            case float():
                text = f"{value:.4g}"
            case tuple():
                text = str(len(getattr(struct, name)))
            case _:
                text = str(getattr(value, "sha256", value))
        pairs.append(f"{name}={text[:12] if re.fullmatch('[0-9a-f]{64}', text) else text}")
    return " ".join(pairs)


def _find_cause(error: BaseException) -> BaseException:
    match error:
        case BaseExceptionGroup(exceptions=[first, *_]):
            return _find_cause(first)
        case _:
            return error
