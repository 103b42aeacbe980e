"""Convert the JSON records of log files to lines that are safe to display."""

import json
import os
from collections.abc import Mapping
from datetime import UTC, datetime, tzinfo
from typing import Final, TextIO, cast

from ringrift.wire.logs import LOG_LEVELS, LogLevel, LogLineView
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.text import escape_controls

MAX_LINE_CHARS: Final = 2_000
MAX_SOURCE_CHARS: Final = 40
_STANDARD_FIELDS: Final = frozenset({"timestamp", "level", "logger", "event", "exception"})
_COLORS: Final[dict[LogLevel, str]] = {"debug": "2", "info": "32", "warning": "33", "error": "1;31"}


def encode_record(at: float, level: LogLevel, source: str, text: str) -> bytes:
    """Encode one line in the format of the node log. The caller must redact `text`."""
    timestamp = datetime.fromtimestamp(at, UTC).isoformat().replace("+00:00", "Z")
    record = {"timestamp": timestamp, "level": level, "logger": source, "event": text}
    return json.dumps(record).encode() + b"\n"


def decode_record(record: bytes, min_level: LogLevel = "debug") -> list[LogLineView]:
    """Return the lines of a record, or no lines if it is less severe than `min_level`.

    A damaged record, such as one that was cut off by a full disk, is returned as a warning.
    """
    text = record.decode(errors="replace").rstrip("\n")
    try:
        fields: object = json.loads(text)
    except ValueError, RecursionError:
        fields = None
    if not isinstance(fields, dict):
        fields = {"level": "warning", "logger": "log", "event": f"damaged record: {text}"}
    return convert_record(cast(dict[str, object], fields), min_level)


def convert_record(
    fields: Mapping[str, object], min_level: LogLevel = "debug"
) -> list[LogLineView]:
    """Return a record's message with its fields, followed by the lines of its traceback."""
    level = _parse_level(fields.get("level"))
    if LOG_LEVELS.index(level) < LOG_LEVELS.index(min_level):
        return []
    details = (
        f"{name}={_format_value(value)}"
        for name, value in fields.items()
        if name not in _STANDARD_FIELDS
    )
    text = " ".join([str(fields.get("event", "")), *details])
    if traceback := fields.get("exception"):
        text += f"\n{traceback}"
    at = _parse_timestamp(fields.get("timestamp"))
    source = escape_controls(str(fields.get("logger", "")))[:MAX_SOURCE_CHARS]
    return [
        LogLineView(at=at, level=level, source=source, text=clip_line(line))
        for line in REDACTOR.redact(text).split("\n")
    ]


def clip_line(redacted: str) -> str:
    """Escape the control characters of a redacted line and limit its length."""
    text = escape_controls(redacted[: MAX_LINE_CHARS + 1].expandtabs(4))
    return text if len(text) <= MAX_LINE_CHARS else text[: MAX_LINE_CHARS - 1] + "…"


def format_line(line: LogLineView, *, color: bool = False, zone: tzinfo | None = None) -> str:
    """Format a line with its time (local by default), level and source."""
    timestamp, level = f"{_format_time(line.at, zone):<19}", f"{line.level.upper():<7}"
    if color:
        timestamp, level = (
            f"\x1b[2m{timestamp}\x1b[0m",
            f"\x1b[{_COLORS[line.level]}m{level}\x1b[0m",
        )
    return f"{timestamp} {level} {line.source:<8} {line.text}"


def supports_color(stream: TextIO) -> bool:
    """Return whether `stream` is a terminal and the user has not disabled colors."""
    return stream.isatty() and not os.environ.get("NO_COLOR") and os.environ.get("TERM") != "dumb"


def _format_time(at: float | None, zone: tzinfo | None) -> str:
    try:
        return "-" if at is None else f"{datetime.fromtimestamp(at, zone):%Y-%m-%d %H:%M:%S}"
    except ValueError, OverflowError, OSError:  # Another node may report any number.
        return "-"


def _format_value(value: object) -> str:
    is_word = isinstance(value, str) and value.split() == [value]
    return str(value) if is_word else json.dumps(value, ensure_ascii=False)


def _parse_level(level: object) -> LogLevel:
    return "error" if level == "critical" else level if level in LOG_LEVELS else "info"


def _parse_timestamp(timestamp: object) -> float | None:
    try:
        return datetime.fromisoformat(str(timestamp)).timestamp()
    except ValueError, OverflowError:
        return None
