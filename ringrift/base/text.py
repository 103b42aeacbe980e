"""Read user-supplied text regardless of the editor or keyboard that produced it.

Settings, keys, recorded games, match results and typed moves are all read through this module. It
handles byte-order marks, UTF-16, Windows line endings, full-width digits and typographic
punctuation.
"""

import gzip
import io
import json
import unicodedata
import zlib
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO, Final, TextIO, cast

from ringrift.base.bounded import MIB, UnsuitableFileError, open_bounded, too_large_error
from ringrift.base.format import format_limit

MAX_RECORD_BYTES = 16 * MIB
"""Maximum size of a line or record. A long game on the largest board takes less than 1 MiB."""
MAX_RECORD_LINES = 1_000_000
"""Maximum number of lines in a pretty-printed record, including the blank lines before it."""

_GZIP_MAGIC = b"\x1f\x8b"
_BOM = "\ufeff"  # concatenated files can have a byte-order mark at the start of any line
_FENCE = "```"
_FENCE_REASON = "it contains a Markdown code fence; delete the lines that start with ```"
_ASCII_REPLACEMENTS: Final = str.maketrans(
    {**dict.fromkeys("“”„‟«»", '"'), **dict.fromkeys("‘’‚‛", "'")}
    | {**dict.fromkeys("‐‒–−", "-"), "—": "--", _BOM: None, "\u200b": None, "\u00ad": None}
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
        OSError: The file cannot be read or exceeds the limit.
    """
    with open_bounded(path, max_bytes) as file:
        source = gzip.GzipFile(fileobj=file) if file.peek(2)[:2] == _GZIP_MAGIC else file
        if max_bytes is not None:
            content = source.read(max_bytes + 1)
            if len(content) > max_bytes:
                raise too_large_error(max_bytes, path)
            source = io.BufferedReader(io.BytesIO(content))
        yield decode_stream(source)


def read_text(path: Path, max_bytes: int) -> str:
    """Return the text of a small file or pipe. See `open_text`.

    Raises:
        OSError: The file cannot be read, is too large, is truncated or starts with a code fence.
    """
    try:
        with open_text(path, max_bytes) as file:
            text = file.read()
    except (EOFError, UnicodeError, zlib.error, gzip.BadGzipFile) as error:
        raise UnsuitableFileError("it is truncated or not a text file", path) from error
    if text.lstrip().startswith(_FENCE):
        raise UnsuitableFileError(_FENCE_REASON, path)
    return text


def decode_text(content: bytes) -> str:
    """Decode text that was not read from a file. See `decode_stream`."""
    return decode_stream(io.BufferedReader(io.BytesIO(content))).read()


def bounded_lines(text: TextIO) -> Iterator[str]:
    """Yield the lines of `text`. Raises UnsuitableFileError if a line is too long."""
    while line := text.readline(MAX_RECORD_BYTES + 1):
        if len(line) > MAX_RECORD_BYTES:
            raise UnsuitableFileError(f"a line is longer than {format_limit(MAX_RECORD_BYTES)}")
        yield line


def decode_stream(file: BinaryIO | gzip.GzipFile) -> TextIO:
    """Wrap a binary stream for reading text, detecting the encoding from its first bytes."""
    start = cast(io.BufferedReader, file).peek(4)[:4]
    return io.TextIOWrapper(file, json.detect_encoding(start), "surrogateescape")


def read_input_lines(file: BinaryIO) -> Iterator[str]:
    """Yield decoded lines from a stream. Nothing is read until the first line is requested."""
    yield from bounded_lines(decode_stream(file))


def json_lines(lines: Iterable[str]) -> Iterator[tuple[int, str]]:
    """Yield (starting line number, text) for each record in JSON Lines input.

    Records may be pretty-printed, and may be the elements of an array if each starts on its own
    line. Blank lines are skipped. A first line without brackets is treated as a title and skipped
    if a record follows it.
    """
    records = _split_records(lines)
    for first in records:
        if set("{}[]").isdisjoint(first[1]):
            second = next(records, None)
            if second is None or not second[1].startswith("{"):
                yield first
            if second is not None:
                yield second
        else:
            yield first
        yield from records


def _split_records(lines: Iterable[str]) -> Iterator[tuple[int, str]]:
    pending: list[str] = []  # lines of a pretty-printed record
    closing = "}"  # the start of its last line, which is indented like its first
    in_array = False
    start_line = previous_end = size = 0
    for number, line in enumerate(lines, 1):
        size += len(line)
        if size > MAX_RECORD_BYTES or number - previous_end > MAX_RECORD_LINES:
            raise UnsuitableFileError(f"the record from line {previous_end + 1} is too long")
        text = line.strip(f"{_BOM} \t\n")
        if not pending:
            if text == ("]" if in_array else "["):
                in_array = not in_array
                continue
            if not text:
                continue
            if text.startswith(_FENCE):
                raise UnsuitableFileError(_FENCE_REASON)
            start_line = number
            closing = line.partition("{")[0].lstrip(_BOM) + "}"
        pending.append(text)
        if pending[0] != "{" or line.startswith(("}", closing)):
            yield start_line, " ".join(pending).removesuffix("," if in_array else "")
            pending = []
            previous_end = number
            size = 0
    if pending:
        yield start_line, " ".join(pending)


def normalize_input(text: str) -> str:
    """Normalize full-width and typographic characters: `３，４` becomes `3,4`."""
    return unicodedata.normalize("NFKC", text.translate(_ASCII_REPLACEMENTS))


def normalize_keyword(text: str) -> str:
    """Normalize a word from a fixed list of lowercase choices: ` ＷＡＮ` becomes `wan`."""
    return normalize_input(text).strip().lower()
