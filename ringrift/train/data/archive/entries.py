"""The unit in which files are read, and helpers for compressed files."""

import gzip
import io
import zlib
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final

from ringrift.base.bounded import MIB, UnsuitableFileError, open_bounded
from ringrift.train.data.archive.errors import RejectedGameError, SourceError
from ringrift.train.data.archive.records import RecordedGame

MAX_COMPRESSION_RATIO: Final = 200
"""Limit on the compression ratio of a gzip file. Game records compress 10 to 50 times."""
RATIO_EXEMPT_BYTES: Final = 64 * MIB


@dataclass(frozen=True, slots=True)
class Entry:
    """One record of a file.

    Attributes:
        position: The line number or row ID, which increases through the file.
        location: The record's place in the file, for messages.
        fraction: The part of the file that has been read, from 0 to 1.
        game: The game, or the reason why it cannot be parsed.
    """

    position: int
    location: str
    fraction: float
    game: RecordedGame | RejectedGameError


class _BoundedGzipStream(io.RawIOBase):
    def __init__(self, file: io.BufferedReader) -> None:
        self._file, self._gzip = file, gzip.GzipFile(fileobj=file)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        count = self._gzip.readinto1(buffer)
        if self._gzip.tell() > RATIO_EXEMPT_BYTES + MAX_COMPRESSION_RATIO * self._file.tell():
            raise UnsuitableFileError(
                f"it decompresses to more than {MAX_COMPRESSION_RATIO} times its size; if that is "
                "expected, decompress it first"
            )
        return count


@contextmanager
def open_decompressed(path: Path) -> Generator[tuple[io.BufferedReader, io.BufferedReader]]:
    """Yield a file's content and the file itself, which are the same unless it uses gzip.

    Raises:
        SourceError: The file cannot be opened or read, even inside the `with` block.
    """
    try:
        with open_bounded(path, None) as file:
            compressed = file.peek(2)[:2] == b"\x1f\x8b"
            yield (io.BufferedReader(_BoundedGzipStream(file)) if compressed else file), file
    except (EOFError, zlib.error, gzip.BadGzipFile) as error:
        raise SourceError(
            f"{path} is a truncated or damaged gzip file ({error}). Copy it again."
        ) from error
    except OSError as error:
        raise SourceError(f"{path} cannot be read ({error.strerror}).") from error
