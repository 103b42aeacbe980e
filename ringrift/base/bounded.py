"""Read user-supplied files in bounded memory."""

import errno
import io
from pathlib import Path

from ringrift.base.format import format_limit

KIB = 1 << 10
MIB = 1 << 20
GIB = 1 << 30


class UnsuitableFileError(OSError):
    """A file is too large or has an unsuitable form. `strerror` gives the reason."""

    def __init__(self, reason: str, path: Path | None = None) -> None:
        super().__init__(errno.EINVAL, reason, None if path is None else str(path))

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.strerror, self.filename)

    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}" if self.filename else str(self.strerror)


def open_bounded(path: Path, max_bytes: int | None) -> io.BufferedReader:
    """Open a file for reading, unless it is larger than `max_bytes`.

    The size of a pipe is unknown, so the caller must also limit how much it reads.

    Raises:
        OSError: The file is too large or cannot be opened.
    """
    if max_bytes is not None and path.stat().st_size > max_bytes:
        raise too_large_error(max_bytes, path)
    return path.open("rb")


def read_bounded(path: Path, max_bytes: int) -> bytes:
    """Return the contents of a file of at most `max_bytes`. See `open_bounded`."""
    content = io.BytesIO()
    with open_bounded(path, max_bytes) as file:
        # read(max_bytes) would allocate that much memory even for a small file.
        while chunk := file.read(64 * KIB):
            content.write(chunk)
            if content.tell() > max_bytes:
                raise too_large_error(max_bytes, path)
    return content.getvalue()


def too_large_error(max_bytes: int, path: Path | None = None) -> UnsuitableFileError:
    """Return the error for a file that exceeds `max_bytes`."""
    return UnsuitableFileError(f"file is too large; the limit is {format_limit(max_bytes)}", path)
