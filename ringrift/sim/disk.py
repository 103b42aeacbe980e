"""An in-memory disk that keeps synced data and tears unsynced writes when it crashes.

Unsynced appends survive either entirely or sector by sector with 50% probability. In the latter
case, lost sectors before a surviving one read as zeros, and the file ends at a random point. An
unsynced truncation is applied, is lost, or only zeroes the rest of its sector. A random prefix of
unsynced directory operations survives, as on a journaling file system.
"""

import copy
import errno
import random
from collections.abc import Callable
from dataclasses import dataclass, field

from ringrift.base.disk import DiskFullError

SECTOR = 64
"""The atomic write size in bytes. It is small so that even short records can be torn."""


@dataclass(slots=True)
class _File:
    """An in-memory file.

    Reads return `data`. The contents as of the last fsync are `data[:durable] + truncated`.
    """

    data: bytearray = field(default_factory=bytearray)
    durable: int = 0
    truncated: bytes = b""

    def sync(self) -> None:
        self.durable, self.truncated = len(self.data), b""


class MemoryDisk:
    """An in-memory `Disk` with simulated power loss, using `rng` for faults.

    Attributes:
        capacity: Size limit in bytes, or None for no limit. Can be changed at any time.
        fsync_fails: Whether fsync raises EIO. Can be changed at any time.
        torn: Number of crashes that left a file partially written.
    """

    def __init__(self, rng: random.Random, capacity: int | None = None) -> None:
        self._rng = rng
        self._files: dict[str, _File] = {}
        self._synced_names: dict[str, _File] = {}
        self._name_changes: list[Callable[[dict[str, _File]], object]] = []
        self.capacity = capacity
        self.fsync_fails = False
        self.torn = 0

    @property
    def used(self) -> int:
        return sum(len(file.data) for file in self._files.values())

    def names(self) -> list[str]:
        return sorted(self._files)

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        end = None if length is None else offset + length
        return bytes(memoryview(self._get_file(name).data)[offset:end])

    def append(self, name: str, data: bytes) -> None:
        full = self.capacity is not None and self.used + len(data) > self.capacity
        if full:
            data = self._choose_partial_write(data)
        if name not in self._files:
            if full and not data:
                raise _make_disk_full_error()
            file = _File()
            self._change_directory(lambda names: names.__setitem__(name, file))
        self._files[name].data += data
        if full:
            raise _make_disk_full_error()

    def truncate(self, name: str, size: int) -> None:
        file = self._get_file(name)
        if size < file.durable:
            file.truncated = bytes(file.data[size : file.durable]) + file.truncated
            file.durable = size
        del file.data[size:]

    def fsync(self, name: str) -> None:
        file = self._get_file(name)
        self._maybe_fail_fsync()
        file.sync()

    def rename(self, old: str, new: str) -> None:
        self._get_file(old)
        self._change_directory(lambda names: names.__setitem__(new, names.pop(old)))

    def remove(self, name: str) -> None:
        self._get_file(name)
        self._change_directory(lambda names: names.__delitem__(name))

    def fsync_dir(self) -> None:
        self._maybe_fail_fsync()
        self._synced_names = dict(self._files)
        self._name_changes.clear()

    def crash(self) -> None:
        """Simulate power loss, keeping a random part of the unsynced data and directory changes."""
        names = dict(self._synced_names)
        for change in self._name_changes[: self._rng.randint(0, len(self._name_changes))]:
            change(names)
        torn = False
        for file in names.values():
            before = file.data[: file.durable] + file.truncated
            surviving = self._tear_file(file)
            torn |= surviving not in (before, file.data)
            file.data = surviving
            file.sync()
        self.torn += torn
        self._files = names
        self._synced_names = dict(names)
        self._name_changes.clear()

    def flip_bits(self, name: str, position: int, mask: int) -> None:
        """Durably corrupt one byte of a file by XORing it with `mask`."""
        file = self._get_file(name)
        file.data[position] ^= mask
        file.sync()

    def _choose_partial_write(self, data: bytes) -> bytes:
        """Simulate a short write by returning a random prefix of `data` that fits on the disk."""
        assert self.capacity is not None
        free = max(0, min(len(data) - 1, self.capacity - self.used))
        return data[: self._rng.randint(0, free)]

    def _tear_file(self, file: _File) -> bytearray:
        """Return the contents of a file after a crash."""
        surviving = file.data[: file.durable]
        if file.truncated:
            cut = self._rng.randrange(3)
            if cut == 0:
                return surviving + file.truncated
            if cut == 1:
                zeroed = min(-len(surviving) % SECTOR, len(file.truncated))
                return surviving + bytes(zeroed) + file.truncated[zeroed:]
        if self._rng.random() < 0.25:
            return file.data
        for start in range(file.durable, len(file.data), SECTOR):
            if self._rng.random() < 0.5:
                surviving += bytes(start - len(surviving)) + file.data[start : start + SECTOR]
        del surviving[self._rng.randint(file.durable, len(surviving)) :]
        return surviving

    def _maybe_fail_fsync(self) -> None:
        if self.fsync_fails:
            raise OSError(errno.EIO, "Input/output error")

    def _change_directory(self, change: Callable[[dict[str, _File]], object]) -> None:
        change(self._files)
        self._name_changes.append(change)

    def _get_file(self, name: str) -> _File:
        if name not in self._files:
            raise FileNotFoundError(name)
        return self._files[name]


def _make_disk_full_error() -> DiskFullError:
    return DiskFullError(errno.ENOSPC, "No space left on device")


class DiskHandle:
    """A process's handle to a disk.

    Call `detach` before killing the process, so that writes during its shutdown go to a copy and
    the real disk can crash. `before_sync` is called once, just before the next fsync.
    """

    def __init__(self, disk: MemoryDisk) -> None:
        self._disk = disk
        self.before_sync: Callable[[], None] | None = None

    def detach(self) -> None:
        """Redirect all further I/O to a private copy of the disk."""
        self._disk = copy.deepcopy(self._disk)

    def names(self) -> list[str]:
        return self._disk.names()

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        return self._disk.read(name, offset, length)

    def append(self, name: str, data: bytes) -> None:
        self._disk.append(name, data)

    def truncate(self, name: str, size: int) -> None:
        self._disk.truncate(name, size)

    def fsync(self, name: str) -> None:
        if self.before_sync is not None:
            action, self.before_sync = self.before_sync, None
            action()
        self._disk.fsync(name)

    def rename(self, old: str, new: str) -> None:
        self._disk.rename(old, new)

    def remove(self, name: str) -> None:
        self._disk.remove(name)

    def fsync_dir(self) -> None:
        self._disk.fsync_dir()
