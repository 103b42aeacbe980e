"""Keep a second process out of a data directory, even if the lock file is deleted.

Both the directory and its lock file are locked with flock. The directory lock survives deletion of
the file. The file lock also works across NFS clients, and is the only one that version 0.1.0 takes.
"""

import fcntl
import os
from contextlib import ExitStack, suppress
from pathlib import Path


class LockError(Exception):
    """The data directory cannot be locked."""


class LockHeldError(LockError):
    """Another process holds the lock."""


def is_open_at(descriptor: int, path: Path) -> bool:
    """Return whether `path` still refers to the open file or directory."""
    try:
        return os.path.samestat(os.fstat(descriptor), path.stat())
    except FileNotFoundError, NotADirectoryError:
        return False


class DirectoryLock:
    """An exclusive lock on the directory that contains the lock file `path`.

    Raises:
        LockError: Another process holds the lock, or the file system does not support locks.
        OSError: The directory or the lock file cannot be opened.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        with ExitStack() as on_failure:
            self._directory = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY)
            on_failure.callback(os.close, self._directory)
            try:
                fcntl.flock(self._directory, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise self._build_held_error() from error
            except OSError:
                pass  # Some network file systems can lock only regular files.
            if _find_deleted_lock_holder(path) is not None:
                raise self._build_held_error()
            self._file = self._lock_file()
            on_failure.pop_all()

    def close(self) -> None:
        """Release the lock."""
        os.close(self._file)
        os.close(self._directory)

    def directory_is_in_place(self) -> bool:
        """Return whether the locked directory is still at its original path."""
        return is_open_at(self._directory, self._path.parent)

    def is_intact(self) -> bool:
        """Return whether the lock file, and therefore its directory, is at its original path."""
        return is_open_at(self._file, self._path)

    def repair(self) -> bool:
        """Reacquire the lock file if it was deleted or replaced. Return True if reacquired.

        Raises the same errors as the constructor.
        """
        if self.is_intact():
            return False
        previous, self._file = self._file, self._lock_file()
        os.close(previous)
        return True

    def _lock_file(self) -> int:
        with ExitStack() as on_failure:
            descriptor = os.open(self._path, os.O_RDWR | os.O_CREAT, 0o600)
            on_failure.callback(os.close, descriptor)
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError as error:
                raise self._build_held_error() from error
            except OSError as error:
                raise LockError(
                    f"the file system of {self._path.parent} cannot lock files ({error.strerror}); "
                    "mount it with flock support, or choose another directory with --data"
                ) from error
            with suppress(OSError):  # The PID is informational, and the disk may be full.
                os.ftruncate(descriptor, 0)
                os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
            on_failure.pop_all()
        return descriptor

    def _build_held_error(self) -> LockHeldError:
        pid = _find_deleted_lock_holder(self._path)
        if pid is None and self._path.is_file():
            with suppress(OSError, ValueError), self._path.open("rb") as file:
                pid = int(file.read(32))
        return LockHeldError(
            f"a node is running in {self._path.parent} (pid {pid or 'unknown'}); "
            "stop it, or choose another directory with --data"
        )


def _find_deleted_lock_holder(path: Path) -> int | None:
    """Return the PID of another process that locked `path` before it was deleted (Linux only)."""
    try:
        locks = [line.split() for line in Path("/proc/locks").read_text().splitlines()]
    except OSError:
        return None
    deleted = Path(f"{path.parent.resolve() / path.name} (deleted)")
    for pid in {int(fields[4]) for fields in locks if fields[1] == "FLOCK"} - {os.getpid()}:
        with suppress(OSError):  # The process exited or belongs to another user.
            for link in Path(f"/proc/{pid}/fd").iterdir():
                with suppress(FileNotFoundError):
                    if link.readlink() == deleted:
                        return pid
    return None
