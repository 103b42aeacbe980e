"""Write files so that a crash, a signal or a full disk leaves the old contents or the new ones."""

import errno
import fcntl
import os
import secrets
import shutil
import stat
import time
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import BinaryIO, Final

from ringrift.base.signals import exit_on_termination

PRIVATE: Final = 0o600
"""The mode of a file that only its owner may read."""
MIN_ABANDONED_AGE_S: Final = 1.0
"""A temporary file is unlocked for a moment after it is created, so a new one may be in use."""

_PREFIX: Final = ".ringrift-"
_SUFFIX: Final = ".partial"


class PendingFile:
    """A hidden temporary file, which `commit` moves to its destination in the same directory."""

    def __init__(self, file: BinaryIO, path: Path) -> None:
        self.file = file
        self.path = path

    def commit(self, destination: Path, *, exclusive: bool = False, durable: bool = True) -> None:
        """Give the file its name. See `atomic_write` for the options."""
        self.file.flush()
        if durable:
            fsync_descriptor(self.file.fileno())
        if exclusive:
            destination.touch(PRIVATE, exist_ok=False)  # Fails if the name was taken meanwhile.
        self.path.replace(destination)
        if durable:
            fsync_directory(destination.parent)


@contextmanager
def pending_file(directory: Path, mode: int | None = None) -> Generator[PendingFile]:
    """Yield a readable and writable temporary file, and delete it unless it is committed.

    Use `atomic_write` unless the file's name depends on its contents.
    """
    path = _choose_temporary_path(directory)

    def create(name: str, flags: int) -> int:
        return os.open(name, flags, 0o666 if mode is None else PRIVATE)

    with exit_on_termination():
        try:
            with open(path, "x+b", opener=create) as file:
                _lock(file.fileno())
                if mode not in (None, PRIVATE):
                    os.fchmod(file.fileno(), mode)
                yield PendingFile(file, path)
        finally:
            with suppress(OSError):
                path.unlink()


@contextmanager
def atomic_write(
    path: Path, *, mode: int | None = None, exclusive: bool = False, durable: bool = True
) -> Generator[BinaryIO]:
    """Yield a temporary file that becomes `path` only if the block succeeds.

    A symbolic link is kept, and its target is replaced.

    Args:
        path: The destination. Its directory must exist.
        mode: The permissions. By default, those of the replaced file, or those of any new file.
        exclusive: Fail if `path` exists.
        durable: Flush the file and its name to disk.

    Raises:
        FileExistsError: `exclusive` is set and `path` exists.
        OSError: The file cannot be written, or `path` is not a regular file.
    """
    if exclusive and os.path.lexists(path):
        raise FileExistsError(errno.EEXIST, os.strerror(errno.EEXIST), str(path))
    destination = Path(os.path.realpath(path)) if path.is_symlink() else path
    with suppress(FileNotFoundError):
        existing = destination.stat().st_mode
        if not stat.S_ISREG(existing):
            raise OSError(errno.EINVAL, "Not a regular file", str(path))
        mode = stat.S_IMODE(existing) if mode is None else mode
    with pending_file(destination.parent, mode) as pending:
        yield pending.file
        pending.commit(destination, exclusive=exclusive, durable=durable)


def write_private_file(path: Path, data: bytes) -> None:
    """Write a file atomically and durably, so that only its owner can read it."""
    with atomic_write(path, mode=PRIVATE) as file:
        file.write(data)


@contextmanager
def append_lines(path: Path) -> Generator[BinaryIO]:
    """Open a log for appending, and end its last line if a crash or a full disk cut it short."""
    with path.open("a+b") as file:
        if file.tell() and os.pread(file.fileno(), 1, file.tell() - 1) != b"\n":
            file.write(b"\n")
        yield file


@contextmanager
def lock_file(path: Path) -> Generator[None]:
    """Wait for an exclusive lock on a file, which is created if necessary."""
    with path.open("a") as file:
        with suppress(OSError):  # Some file systems do not support locks.
            fcntl.flock(file, fcntl.LOCK_EX)
        yield


@contextmanager
def scratch_directory(parent: Path) -> Generator[Path]:
    """Yield a private directory for intermediate files that are too large for `/tmp`."""
    path = _choose_temporary_path(parent)
    with exit_on_termination():
        path.mkdir(0o700)
        try:
            with _open_descriptor(path) as descriptor:
                _lock(descriptor)
                yield path
        finally:
            shutil.rmtree(path, ignore_errors=True)


def remove_abandoned(directory: Path) -> None:
    """Delete the temporary files and scratch directories of processes that were killed.

    This lists the directory, so writers of many files do not call it for each one.
    """
    for path in directory.glob(f"{_PREFIX}*{_SUFFIX}"):
        with suppress(OSError), _open_descriptor(path, os.O_NOFOLLOW | os.O_NONBLOCK) as descriptor:
            status = os.fstat(descriptor)
            if time.time() - status.st_mtime < MIN_ABANDONED_AGE_S:  # noqa: TID251 - a file's age
                continue
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)  # Fails while it is in use.
            if stat.S_ISDIR(status.st_mode):
                shutil.rmtree(path)
            else:
                path.unlink()


def is_disk_full(error: OSError) -> bool:
    """Return whether an operation failed for lack of bytes, inodes or quota."""
    return error.errno in (errno.ENOSPC, errno.EDQUOT)


def create_directory(directory: Path, mode: int = 0o777) -> None:
    """Durably create a directory and its parents, unless they exist."""
    if not directory.is_dir():
        create_directory(directory.parent)
        directory.mkdir(mode, exist_ok=True)
        fsync_path(directory.parent)


def fsync_directory(directory: Path) -> None:
    """Flush a directory's entries, except on network and FUSE file systems that cannot."""
    try:
        fsync_path(directory)
    except OSError as error:
        if error.errno not in (errno.EINVAL, errno.ENOTSUP):
            raise


def fsync_path(path: Path) -> None:
    """Flush a file's contents or a directory's entries to disk."""
    with _open_descriptor(path) as descriptor:
        fsync_descriptor(descriptor)


def fsync_descriptor(descriptor: int) -> None:
    """Flush an open file or directory to disk.

    On macOS, `fsync` does not flush the drive's write cache, so F_FULLFSYNC is used if the file
    system supports it.
    """
    full: int | None = getattr(fcntl, "F_FULLFSYNC", None)
    if full is not None:
        try:
            fcntl.fcntl(descriptor, full)
        except OSError as error:
            if error.errno not in (errno.ENOTSUP, errno.ENOTTY, errno.EINVAL):
                raise
        else:
            return
    os.fsync(descriptor)


def _choose_temporary_path(directory: Path) -> Path:
    return directory / f"{_PREFIX}{secrets.token_hex(8)}{_SUFFIX}"


def _lock(descriptor: int) -> None:
    """Mark a temporary file as in use. Where locks fail, `remove_abandoned` deletes nothing."""
    with suppress(OSError):
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)


@contextmanager
def _open_descriptor(path: Path, flags: int = 0) -> Generator[int]:
    descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | flags)
    try:
        yield descriptor
    finally:
        os.close(descriptor)
