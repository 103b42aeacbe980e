"""Stop writing the Raft log once another program deletes, moves or replaces its files.

Writes to a deleted file succeed, so an unguarded voter would acknowledge entries that are not
durable.
"""

import threading
from pathlib import Path

from ringrift.base.disk import TEMP_SUFFIX, RealDisk
from ringrift.base.lock import is_open_at


class LogLostError(OSError):
    """The directory no longer contains the files that this process wrote."""


class GuardedDisk(RealDisk):
    """A `RealDisk` that checks its files before each sync and each change to the directory."""

    def __init__(self, root: Path) -> None:
        super().__init__(root)
        self._expected: set[str] = set()
        self._mutex = threading.RLock()
        self._fenced: str | None = None

    def fence(self, reason: str) -> None:
        """Make every later write raise `LogLostError`."""
        self._fenced = self._fenced or reason

    def verify(self) -> None:
        """Raise `LogLostError` if a file that was read or written is gone. Thread-safe."""
        with self._mutex:
            for name in sorted(self._expected):
                path, descriptor = self._root / name, self._open.get(name)
                if not (path.exists() if descriptor is None else is_open_at(descriptor, path)):
                    self.fence(f"{path} was deleted, moved or replaced")
            if self._fenced is not None:
                raise LogLostError(self._fenced)

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        data = super().read(name, offset, length)
        with self._mutex:
            self._expected.add(name)
        return data

    def fsync(self, name: str) -> None:
        super().fsync(name)
        self.verify()

    def rename(self, old: str, new: str) -> None:
        with self._mutex:
            self.verify()
            super().rename(old, new)
            self._expected.discard(old)
            self._expected.add(new)

    def remove(self, name: str) -> None:
        with self._mutex:
            self.verify()
            super().remove(name)
            self._expected.discard(name)

    def _descriptor(self, name: str) -> int:
        with self._mutex:
            if name not in self._open or self._fenced is not None:
                self.verify()
            descriptor = super()._descriptor(name)
            if not name.endswith(TEMP_SUFFIX):
                self._expected.add(name)
            return descriptor
