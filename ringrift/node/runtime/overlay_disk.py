"""Open a Raft log without modifying it."""

from pathlib import Path


class OverlayDisk:
    """A `Disk` that keeps changes in memory, for opening a real Raft log without modifying it.

    It is intended for the small repairs made by `Storage.recover`, such as truncating a torn write.
    """

    def __init__(self, root: Path) -> None:
        self._root = root
        self._changed: dict[str, bytes | None] = {}

    def names(self) -> list[str]:
        """See `Disk`; a directory that does not exist is empty."""
        real = {path.name for path in self._root.iterdir()} if self._root.is_dir() else set[str]()
        gone = {name for name, data in self._changed.items() if data is None}
        return sorted((real | self._changed.keys()) - gone)

    def read(self, name: str, offset: int = 0, length: int | None = None) -> bytes:
        """See `Disk`."""
        if name in self._changed:
            end = None if length is None else offset + length
            return (self._changed[name] or b"")[offset:end]
        with (self._root / name).open("rb") as file:
            file.seek(offset)
            return file.read() if length is None else file.read(length)

    def append(self, name: str, data: bytes) -> None:
        """See `Disk`."""
        self._changed[name] = (self.read(name) if name in self.names() else b"") + data

    def truncate(self, name: str, size: int) -> None:
        """See `Disk`."""
        self._changed[name] = self.read(name, 0, size)

    def fsync(self, name: str) -> None:
        """Do nothing, because changes are never persisted."""

    def rename(self, old: str, new: str) -> None:
        """See `Disk`."""
        self._changed[new] = self.read(old)
        self._changed[old] = None

    def remove(self, name: str) -> None:
        """See `Disk`."""
        self._changed[name] = None

    def fsync_dir(self) -> None:
        """Do nothing, because changes are never persisted."""
