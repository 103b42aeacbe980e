"""Set up a process's structured logging, and print its startup errors.

Logging never blocks the event loop: a full queue drops new records, and counts them. Records are
redacted before they are written.
"""

import logging
import logging.handlers
import os
import queue
import signal
import sys
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import TextIO, cast

import structlog

from ringrift.settings.logs.files import LogFileHandler
from ringrift.settings.logs.records import convert_record, format_line, supports_color
from ringrift.wire.redaction import REDACTOR, find_secrets
from ringrift.wire.text import printable_lines

MAX_QUEUED_RECORDS = 10_000
EXIT_LOGGER = "exit"
"""The logger for fatal errors. It skips stderr, where the process reports them itself."""


def signal_name(number: int) -> str:
    """Return a signal's name, or its number for an unnamed real-time signal."""
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"


def print_error(message: str) -> None:
    """Print why a node or its sentinel cannot run. `ringrift up` looks for the prefix."""
    sys.stderr.write(f"ringrift: {printable_lines(REDACTOR.redact(message))}\n")


def print_warning(message: str) -> None:
    """Print a startup warning to stderr, without terminal control characters."""
    sys.stderr.write(f"Warning: {printable_lines(REDACTOR.redact(message))}\n")


class _DroppingQueueHandler(logging.handlers.QueueHandler):
    """A queue handler that counts dropped records instead of printing a traceback for each."""

    dropped = 0

    def prepare(self, record: logging.LogRecord) -> logging.LogRecord:
        # The base class formats the record for pickling, which a listener thread does not need.
        return record

    def enqueue(self, record: logging.LogRecord) -> None:
        try:
            self.queue.put_nowait(record)
        except queue.Full:
            self.dropped += 1


def _redact_record(
    _logger: object, _method: str, fields: structlog.typing.EventDict
) -> structlog.typing.EventDict:
    return cast(structlog.typing.EventDict, REDACTOR.redact_value(fields))


def _select_renderer(stream: TextIO) -> structlog.typing.Processor:
    """Return a renderer of readable lines for a terminal, or of JSON for any other stream."""
    if not stream.isatty():
        return structlog.processors.JSONRenderer()
    color = supports_color(stream)
    return lambda _logger, _method, fields: "\n".join(
        format_line(line, color=color) for line in convert_record(fields)
    )


@contextmanager
def logging_to(path: Path | None, level: str, *, stderr: bool = True) -> Generator[None]:
    """Send this process's logs to `path`, and optionally to stderr, within the context.

    The file contains JSON lines. So does stderr, unless it is a terminal. An exception that leaves
    the context is recorded in the file.
    """
    REDACTOR.add_secrets(find_secrets(os.environ))
    shared: list[structlog.typing.Processor] = [
        structlog.contextvars.merge_contextvars,
        structlog.stdlib.add_log_level,
        structlog.stdlib.add_logger_name,
        structlog.processors.TimeStamper(fmt="iso", utc=True),
        structlog.processors.format_exc_info,
    ]
    structlog.configure(
        processors=[*shared, structlog.stdlib.ProcessorFormatter.wrap_for_formatter],
        logger_factory=structlog.stdlib.LoggerFactory(),
        wrapper_class=structlog.stdlib.BoundLogger,
        cache_logger_on_first_use=False,
    )
    sinks: dict[logging.Handler, structlog.typing.Processor] = {}
    if stderr:
        console = logging.StreamHandler(sys.stderr)
        console.addFilter(lambda record: record.name != EXIT_LOGGER)
        sinks[console] = _select_renderer(sys.stderr)
    if path is not None:
        path.parent.mkdir(parents=True, exist_ok=True)
        sinks[LogFileHandler(path)] = structlog.processors.JSONRenderer()
    remove_metadata = structlog.stdlib.ProcessorFormatter.remove_processors_meta
    for sink, renderer in sinks.items():
        sink.setFormatter(
            structlog.stdlib.ProcessorFormatter(
                foreign_pre_chain=shared, processors=[remove_metadata, _redact_record, renderer]
            )
        )
    records: queue.Queue[logging.LogRecord] = queue.Queue(MAX_QUEUED_RECORDS)
    handler = _DroppingQueueHandler(records)
    listener = logging.handlers.QueueListener(records, *sinks)
    root = logging.getLogger()
    root.addHandler(handler)
    root.setLevel(level.upper())
    # Otherwise dashboard polling would dominate the log file.
    for noisy in ("httpx", "httpcore", "hypercorn.access"):
        logging.getLogger(noisy).setLevel(logging.WARNING)
    listener.start()
    try:
        yield
    except Exception:
        structlog.get_logger(EXIT_LOGGER).exception("exiting after an error")
        raise
    finally:
        root.removeHandler(handler)
        listener.stop()
        if handler.dropped:
            sys.stderr.write(f"{handler.dropped} log records were dropped: the queue was full\n")
        for sink in sinks:
            with suppress(OSError):  # Flushing buffered records fails if the disk is full.
                sink.close()
