"""A minimal disk interface for durable state: one flat directory with explicit syncs.

A crash may lose, tear or reorder unsynced changes. File contents need `fsync`; creating, renaming
or removing a file needs `fsync_dir`. The simulator's `MemoryDisk` injects these failures. All calls
block, so drivers make them one at a time in a worker thread.
"""

import os
from collections.abc import Generator, Iterable
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

from ringrift.base.writing import create_directory, fsync_descriptor, fsync_path, is_disk_full

TEMP_SUFFIX = ".tmp"
"""The suffix of a file that is being written. At startup, such files are left over from a crash."""


class DiskFullError(OSError):
    """The disk is full. The call can be retried once space is available.

    No other error is retryable, not even ENOSPC from a sync, which leaves the contents unknown.
    """


class Disk(Protocol):
    """A flat directory of files. Methods take plain file names and raise `OSError`."""

    def names(self) -> list[str]:
        """Return the sorted file names."""
        ...

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """Read up to `length` bytes from `offset`, or to the end if `length` is None."""
        ...

    def append(self, name: str, data: bytes) -> None:
        """Append to a file, creating it if necessary. The data is not durable until `fsync`.

        Raises `DiskFullError` if the disk is full. Part of `data` may have been written.
        """
        ...

    def truncate(self, name: str, size: int) -> None:
        """Truncate a file to `size` bytes. The change is not durable until `fsync`."""
        ...

    def fsync(self, name: str) -> None:
        """Sync a file to disk. A failure leaves its contents unknown, so the process must exit."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Rename a file, atomically replacing `new`. The change is not durable until `fsync_dir`.

        Raises `DiskFullError`, without changing anything, if the disk is full.
        """
        ...

    def remove(self, name: str) -> None:
        """Remove a file. The change is not durable until `fsync_dir`."""
        ...

    def fsync_dir(self) -> None:
        """Make file creations, renames and removals durable."""
        ...


def write_atomically(disk: Disk, name: str, parts: Iterable[bytes]) -> None:
    """Replace a file durably, so that a crash leaves either the old or the new contents.

    Raises `DiskFullError`, leaving the old file in place, if the disk is full.
    """
    temporary = name + TEMP_SUFFIX
    if temporary in disk.names():
        disk.remove(temporary)
    for part in parts:
        disk.append(temporary, part)
    disk.fsync(temporary)
    disk.rename(temporary, name)
    disk.fsync_dir()


class RealDisk:
    """A `Disk` backed by a directory, which is created durably if it is missing.

    A written file stays open until it is renamed or removed, because write-back errors are reported
    only on descriptors that were open when they occurred.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._open: dict[str, int] = {}
        create_directory(root, 0o700)

    def names(self) -> list[str]:
        return sorted(entry.name for entry in os.scandir(self._root) if entry.is_file())

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        with (self._root / name).open("rb") as file:
            file.seek(offset)
            return file.read() if length is None else file.read(length)

    def append(self, name: str, data: bytes) -> None:
        with _translate_disk_full():
            descriptor = self._descriptor(name)
            remaining = memoryview(data)
            while remaining:
                remaining = remaining[os.write(descriptor, remaining) :]

    def truncate(self, name: str, size: int) -> None:
        os.ftruncate(self._descriptor(name), size)

    def fsync(self, name: str) -> None:
        fsync_descriptor(self._descriptor(name))

    def rename(self, old: str, new: str) -> None:
        self._close(old)
        self._close(new)
        with _translate_disk_full():
            (self._root / old).replace(self._root / new)

    def remove(self, name: str) -> None:
        self._close(name)
        (self._root / name).unlink()

    def fsync_dir(self) -> None:
        fsync_path(self._root)

    def close(self) -> None:
        """Close every descriptor."""
        for name in list(self._open):
            self._close(name)

    def _descriptor(self, name: str) -> int:
        descriptor = self._open.get(name)
        if descriptor is None:
            flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND | os.O_CLOEXEC
            descriptor = self._open[name] = os.open(self._root / name, flags, 0o600)
        return descriptor

    def _close(self, name: str) -> None:
        descriptor = self._open.pop(name, None)
        if descriptor is not None:
            os.close(descriptor)


@contextmanager
def _translate_disk_full() -> Generator[None]:
    try:
        yield
    except OSError as error:
        if is_disk_full(error):
            raise DiskFullError(error.errno, error.strerror) from error
        raise
