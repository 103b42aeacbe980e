"""Reads text as people hand it over: files as their editors saved them, lines as they typed them.

Everything that a person writes or passes on comes in through here: profiles, recorded games, raw
results, moves. An editor may add a byte-order mark, save as UTF-16 or end lines as Windows does; a
keyboard may write full-width digits, a word processor other quotes and dashes.
"""

import gzip
import io
import json
import unicodedata
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final, TextIO, cast

from ringrift.bounded import MIB, UnsuitableFileError, format_size, open_bounded, too_large

MAX_RECORD_BYTES = 16 * MIB
"""Limit for one line or record. A long game on the largest board takes less than 1 MiB."""
MAX_RECORD_LINES = 1_000_000
"""Limit for the lines of one indented record, including the blank lines before it."""

_GZIP = b"\x1f\x8b"
_MARK = "\ufeff"  # the byte-order mark, where files were joined also at the start of later lines
_PLAIN: Final = str.maketrans(
    {**dict.fromkeys("“”„‟«»", '"'), **dict.fromkeys("‘’‚‛", "'")}
    | {**dict.fromkeys("‐‒–−", "-"), "—": "--", _MARK: None, "\u200b": None, "\u00ad": None}
)


@contextmanager
def open_text(path: Path, max_bytes: int | None = None) -> Generator[TextIO]:
    """Open a text file or pipe, optionally gzip-compressed, with universal newlines.

    Undecodable bytes become lone surrogates, so they are harmless in comments.

    Args:
        path: The file to open.
        max_bytes: Size limit, before and after decompression. Without a limit, read the file
            through `bounded_lines`.

    Raises:
        OSError: The file cannot be read, is a device or exceeds the limit.
    """
    with open_bounded(path, max_bytes, pipes=True) as file:
        source = gzip.GzipFile(fileobj=file) if file.peek(2)[:2] == _GZIP else file
        if max_bytes is not None:
            content = source.read(max_bytes + 1)
            if len(content) > max_bytes:
                raise too_large(max_bytes, path)
            source = io.BufferedReader(io.BytesIO(content))
        yield decode_stream(source)


def bounded_lines(text: TextIO) -> Iterator[str]:
    """Yield the lines of `text`. Raises UnsuitableFileError if a line is too long."""
    while line := text.readline(MAX_RECORD_BYTES + 1):
        if len(line) > MAX_RECORD_BYTES:
            raise UnsuitableFileError(f"a line is longer than {format_size(MAX_RECORD_BYTES)}")
        yield line


def decode_stream(file: BinaryIO | gzip.GzipFile) -> TextIO:
    """The text of an open file or pipe, whose first bytes tell its encoding."""
    start = cast(io.BufferedReader, file).peek(4)[:4]
    return io.TextIOWrapper(file, json.detect_encoding(start), "surrogateescape")


def read_input_lines(file: BinaryIO) -> Iterator[str]:
    """The lines of a pipe; it is not looked at before the first is wanted."""
    yield from bounded_lines(decode_stream(file))


def json_lines(lines: Iterable[str]) -> Iterator[tuple[int, str]]:
    """Every record of a JSON-lines text, with the number of the line on which it begins.

    Blank lines are left out, and so is a title: a first line without any bracket, before a record.
    """
    found = _records(lines)
    for first in found:
        if set("{}[]").isdisjoint(first[1]):
            second = next(found, None)
            if second is None or not second[1].startswith("{"):
                yield first
            if second is not None:
                yield second
        else:
            yield first
        yield from found


def _records(lines: Iterable[str]) -> Iterator[tuple[int, str]]:
    spread: list[str] = []  # an editor that formats JSON spreads a record over many lines
    begun = previous_end = size = 0
    for number, line in enumerate(lines, 1):
        size += len(line)
        if size > MAX_RECORD_BYTES or number - previous_end > MAX_RECORD_LINES:
            raise UnsuitableFileError(f"the record from line {previous_end + 1} is too long")
        text = line.strip(f"{_MARK} \t\n")
        if spread or text == "{":
            begun = begun if spread else number
            spread.append(text)
            if line.startswith("}"):
                yield begun, " ".join(spread)
                spread, previous_end, size = [], number, 0
        elif text:
            yield number, text
            previous_end, size = number, 0
    if spread:
        yield begun, " ".join(spread)


def normalize_input(text: str) -> str:
    """The text in the signs of a plain keyboard: `３，４` is `3,4`, and `−1` is `-1`."""
    return unicodedata.normalize("NFKC", text.translate(_PLAIN))
