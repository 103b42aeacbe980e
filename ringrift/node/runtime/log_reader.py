"""Read a rotating log file from its end or from a saved position. All functions block.

A position identifies a file by the hash and the time of its first record. It therefore stays valid
when the file is rotated or the node restarts. A cursor lists a position for each node whose log was
read, with the current node last, so that a client can follow a work item whose attempts run on
different nodes.
"""

import hashlib
import os
import re
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

import msgspec

from ringrift.base.bounded import open_bounded
from ringrift.settings.logs.files import FILES_KEPT
from ringrift.settings.logs.records import decode_record
from ringrift.wire.logs import LogLevel, LogLineView

MAX_PAGE_BYTES: Final = 400 * 1024
"""The default size limit for the encoded lines of a page. It fits in a query response."""
MAX_RECORD_BYTES: Final = 1 << 20
MAX_CURSOR_NODES: Final = 8
BLOCK_BYTES: Final = 64 * 1024
_HASH_DIGITS: Final = 6
_TIME_DIGITS: Final = 10
"""Hundredths of a second, in hex. Older nodes accept file IDs of up to 16 digits."""
GAP_NOTICE: Final = LogLineView(
    at=None, level="warning", source="log", text="some lines were deleted before they were read"
)


class Position(NamedTuple):
    """A position in a log: a file's ID, a record's offset, and the lines of it already read."""

    file: str = "0"
    offset: int = 0
    line: int = 0

    def __str__(self) -> str:
        return f"{self.file}-{self.offset}-{self.line}"

    @staticmethod
    def parse(text: str) -> Position:
        """Parse the output of `str`. Raise `ValueError` if it is invalid."""
        match = re.fullmatch(r"([0-9a-f]{1,16})-([0-9]{1,15})-([0-9]{1,9})", text)
        if match is None:
            raise ValueError(f"invalid log position {text[:60]!r}")
        return Position(match[1], int(match[2]), int(match[3]))


START: Final = Position()
"""The position before the oldest record."""


def parse_cursor(cursor: str) -> dict[str, Position]:
    """Return the position for each node in a cursor. Raise `ValueError` if it is invalid."""
    parts = [part.rpartition(":") for part in cursor.split(",")]
    if len(parts) > MAX_CURSOR_NODES or not all(0 < len(node) <= 64 for node, _, _ in parts):
        raise ValueError(f"invalid log cursor {cursor[:60]!r}")
    return {node: Position.parse(position) for node, _, position in parts}


def format_cursor(earlier: Mapping[str, Position], node: str, position: Position) -> str:
    """Return the cursor that continues from `position` on `node`."""
    parts = [f"{other}:{earlier[other]}" for other in earlier if other != node]
    return ",".join([*parts, f"{node}:{position}"][-MAX_CURSOR_NODES:])


class Page(NamedTuple):
    """Consecutive lines of a log. `end` follows them, and is `START` if the log is empty."""

    lines: list[LogLineView]
    end: Position
    has_more: bool = False


def read_log(
    path: Path,
    limit: int,
    after: Position | None = None,
    level: LogLevel = "debug",
    max_bytes: int = MAX_PAGE_BYTES,
) -> Page:
    """Read a log and its rotated files. A missing log is empty; other errors raise `OSError`.

    Args:
        path: The current log file.
        limit: The maximum number of lines.
        after: The position to continue from, or None for the last lines.
        level: The lowest severity to return.
        max_bytes: The size limit for the JSON encoding of the lines.
    """
    with ExitStack() as stack:
        files, has_current = _open_files(path, stack)
        if not files:
            return Page([], after or START)
        if after is None:
            return _read_last(files, limit, level, max_bytes)
        position, has_gap = _find_position(list(files), after, has_current)
        if position is None:
            return Page([], after)
        return _read_from(files, position, has_gap, limit, level, max_bytes)


def _open_files(path: Path, stack: ExitStack) -> tuple[dict[str, BinaryIO], bool]:
    """Open the files that have a complete record.

    Returns:
        The files by ID, oldest first, and whether they include the current file.
    """
    files: dict[str, BinaryIO] = {}
    has_current = False
    # Rotation moves files to higher numbers, so this order cannot skip a file that is being moved.
    for name in (str(path), *(f"{path}.{number}" for number in range(1, FILES_KEPT + 1))):
        with suppress(FileNotFoundError, NotADirectoryError):
            file = stack.enter_context(open_bounded(Path(name), None))
            if _is_complete(first := file.readline(MAX_RECORD_BYTES)):
                files.setdefault(_identify_file(first), file)
                has_current |= name == str(path)
    return dict(reversed(files.items())), has_current


def _identify_file(first_record: bytes) -> str:
    started_at = decode_record(first_record)[0].at or 0.0
    digest = hashlib.sha256(first_record).hexdigest()[:_HASH_DIGITS]
    return f"{digest}{int(100 * started_at) % 16**_TIME_DIGITS:0{_TIME_DIGITS}x}"


def _find_position(
    ids: list[str], after: Position, has_current: bool
) -> tuple[Position | None, bool]:
    """Return the position to continue from, and whether lines were deleted before it.

    The position is None while only older files exist.
    """
    if after == START:
        return Position(ids[0]), False
    for file_id in ids:
        if file_id[:_HASH_DIGITS] == after.file[:_HASH_DIGITS]:  # Older versions send only a hash.
            return after._replace(file=file_id), False
    # A file that another program renamed or deleted can leave older files behind.
    started_at = after.file[_HASH_DIGITS:] if len(after.file) == len(ids[0]) else ""
    for file_id in ids:
        if file_id[_HASH_DIGITS:] >= started_at:
            return Position(file_id), True
    # The current file is new regardless of its time, because the clock can be set back.
    return (Position(ids[-1]) if has_current else None), True


def _is_complete(record: bytes) -> bool:
    return record.endswith(b"\n") or len(record) == MAX_RECORD_BYTES


def _read_from(
    files: dict[str, BinaryIO],
    position: Position,
    has_gap: bool,
    limit: int,
    level: LogLevel,
    max_bytes: int,
) -> Page:
    ids = list(files)
    lines = [GAP_NOTICE] if has_gap else []
    for file_id in ids[ids.index(position.file) :]:
        file = files[file_id]
        if file_id != position.file:
            position = Position(file_id)
        file.seek(position.offset)
        while _is_complete(record := file.readline(MAX_RECORD_BYTES)):
            for line in decode_record(record, level)[position.line :]:
                max_bytes -= len(msgspec.json.encode(line))
                if len(lines) == limit or max_bytes < 0:
                    return Page(lines, position, has_more=True)
                lines.append(line)
                position = position._replace(line=position.line + 1)
            position = Position(file_id, position.offset + len(record))
    return Page(lines, position)


def _read_last(files: dict[str, BinaryIO], limit: int, level: LogLevel, max_bytes: int) -> Page:
    lines: list[LogLineView] = []
    end: Position | None = None
    for file_id, file in reversed(files.items()):
        for record, end_offset in _read_backwards(file):
            end = end or Position(file_id, end_offset)
            for line in reversed(decode_record(record, level)):
                max_bytes -= len(msgspec.json.encode(line))
                if len(lines) == limit or max_bytes < 0:
                    return Page(lines[::-1], end)
                lines.append(line)
    return Page(lines[::-1], end or START)


def _read_backwards(file: BinaryIO) -> Iterator[tuple[bytes, int]]:
    """Yield each complete record and the offset that follows it, newest first."""
    start = file.seek(0, os.SEEK_END)
    record_end: int | None = None  # None while in the last record, which is still being written.
    rest = b""
    while start > 0:
        size = min(start, BLOCK_BYTES)
        start = file.seek(start - size)
        block = file.read(size)
        while (newline := block.rfind(b"\n")) >= 0:
            if record_end is not None:
                yield block[newline + 1 :] + rest, record_end
            block, rest, record_end = block[:newline], b"", start + newline + 1
        rest = (block + rest)[:MAX_RECORD_BYTES]
    if record_end is not None:
        yield rest, record_end
