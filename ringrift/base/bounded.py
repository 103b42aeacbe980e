"""Read user-supplied files in bounded time and memory."""

import errno
import io
import os
import select
import stat
from pathlib import Path

from ringrift.base.format import format_limit

KIB = 1 << 10
MIB = 1 << 20
GIB = 1 << 30

PIPE_WRITER_TIMEOUT_S = 2.0
"""How long to wait for a process to open a named pipe for writing."""


class UnsuitableFileError(OSError):
    """A file is too large or is not a regular file. `strerror` gives the reason."""

    def __init__(self, reason: str, path: Path | None = None) -> None:
        super().__init__(errno.EINVAL, reason, None if path is None else str(path))

    def __reduce__(self) -> tuple[object, ...]:
        return type(self), (self.strerror, self.filename)

    def __str__(self) -> str:
        return f"{self.filename}: {self.strerror}" if self.filename else str(self.strerror)


def open_bounded(path: Path, max_bytes: int | None, *, pipes: bool = False) -> io.BufferedReader:
    """Open a file for reading after checking its type and size.

    Args:
        path: The file to open.
        max_bytes: Maximum size of a regular file, or None if the caller streams it.
        pipes: Also accept pipes, such as `/dev/stdin` or `<(command)`. Their size is unknown, so
            the caller must limit how much it reads.

    Raises:
        UnsuitableFileError: The file is too large, a device, or a pipe that cannot be used.
        OSError: The file cannot be opened.
    """
    # Without O_NONBLOCK, opening a named pipe blocks until it has a writer.
    raw = io.FileIO(
        os.fspath(path), opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)
    )
    file: io.BufferedReader = io.BufferedReader(raw)
    try:
        os.set_blocking(file.fileno(), True)
        status = os.fstat(file.fileno())
        if stat.S_ISFIFO(status.st_mode):
            if not pipes:
                raise UnsuitableFileError("expected a regular file, found a pipe", path)
            _wait_for_writer(file, path)
        elif not stat.S_ISREG(status.st_mode):
            if not path.samefile(os.devnull):  # the conventional empty file
                raise UnsuitableFileError("expected a regular file, found a device", path)
        elif max_bytes is not None and status.st_size > max_bytes:
            raise too_large_error(max_bytes, path)
    except BaseException:
        file.close()
        raise
    return file


def read_bounded(path: Path, max_bytes: int, *, pipes: bool = False) -> bytes:
    """Return the contents of a file of at most `max_bytes`. See `open_bounded`."""
    content = io.BytesIO()
    with open_bounded(path, max_bytes, pipes=pipes) as file:
        # read(max_bytes) would allocate that much memory even for a small file.
        while chunk := file.read(64 * KIB):
            content.write(chunk)
            if content.tell() > max_bytes:
                raise too_large_error(max_bytes, path)
    return content.getvalue()


def too_large_error(max_bytes: int, path: Path | None = None) -> UnsuitableFileError:
    """Return the error for a file that exceeds `max_bytes`."""
    return UnsuitableFileError(f"file is too large; the limit is {format_limit(max_bytes)}", path)


def _wait_for_writer(pipe: io.BufferedReader, path: Path) -> None:
    poller = select.poll()
    poller.register(pipe, select.POLLIN)
    # peek() waits for a slow writer, but returns immediately if there is none.
    if not poller.poll(PIPE_WRITER_TIMEOUT_S * 1000) and not pipe.peek(1):
        raise UnsuitableFileError("no process is writing to this pipe", path)
