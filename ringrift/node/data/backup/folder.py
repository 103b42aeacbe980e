"""Store backup objects in a directory. Reading never writes, so read-only media work."""

import os
import re
import shutil
import stat
from collections.abc import Generator, Iterable, Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from ringrift.base.format import format_size
from ringrift.base.privacy import make_private
from ringrift.base.writing import PRIVATE, atomic_write, fsync_directory, is_disk_full
from ringrift.node.data.backup.store import (
    BackupError,
    BackupUsageError,
    DestinationFullError,
    ObjectCorruptError,
    ObjectInfo,
    ObjectMissingError,
)
from ringrift.node.data.blobs import read_blocks

FOLDERS = ("files", "manifests", "snapshots")
MIN_FREE_BYTES = 1_000_000_000
_UPLOAD_NAME = re.compile(r"\.(ringrift-)?[0-9a-f]{16}\.part(ial)?")
ABANDONED_UPLOAD_S = 86_400


class FolderStore:
    """A `Store` in an existing directory, which is never created: it may be a mount point."""

    max_lookups = 1
    """A lookup barely waits, so more threads would only keep the GIL from the event loop."""

    def __init__(self, root: Path) -> None:
        self.location = str(root)
        self._root = root
        with self._map_errors():
            if not root.is_dir():
                raise BackupUsageError(
                    f"Backup directory {root} does not exist or is not a directory. "
                    "Check the path and that its disk is mounted."
                )
            self._opened = root.stat()

    def list(self, prefix: str) -> Iterator[ObjectInfo]:
        with (
            self._map_errors(),
            suppress(FileNotFoundError),
            os.scandir(self._root / prefix) as found,
        ):
            for entry in found:
                name = f"{prefix}/{entry.name}"
                if entry.is_dir():
                    yield from self.list(name)
                elif entry.is_file():
                    with suppress(FileNotFoundError):  # pruned by another node
                        status = entry.stat()
                        yield ObjectInfo(name, status.st_size, status.st_mtime)

    def stat(self, name: str) -> ObjectInfo | None:
        with self._map_errors():
            try:
                status = (self._root / name).stat()
            except FileNotFoundError, NotADirectoryError:
                self._check_mounted()
                return None
        is_file = stat.S_ISREG(status.st_mode)
        return ObjectInfo(name, status.st_size, status.st_mtime) if is_file else None

    def read(self, name: str) -> Iterator[bytes]:
        path = self._root / name
        with self._map_errors():
            try:
                if not stat.S_ISREG(path.stat().st_mode):
                    raise ObjectCorruptError(f"{path} is not a regular file")
                yield from read_blocks(path)
            except FileNotFoundError as error:
                self._check_mounted()
                raise ObjectMissingError(f"{path} is missing") from error

    def write(self, name: str, blocks: Iterable[bytes], size: int) -> None:
        target = self._root / name
        with self._map_errors():
            self._check_mounted()
            # A prune must be able to write its marker, because it is the fix for a full disk.
            is_small = name.startswith("manifests/")
            if not is_small and shutil.disk_usage(self._root).free - size < MIN_FREE_BYTES:
                raise BackupError(f"{self._root} has less than {format_size(MIN_FREE_BYTES)} free")
            self._create_directory(target.parent)
            for folder in FOLDERS:  # An earlier release, or a copy, may have left them readable.
                make_private(self._root / folder)
            with atomic_write(target, mode=PRIVATE) as file:
                file.writelines(blocks)
            if not name.startswith("files/"):  # These grow with the archive; a prune cleans them.
                _remove_abandoned_uploads(target.parent, now=target.stat().st_mtime)

    def delete(self, name: str) -> None:
        with self._map_errors():
            (self._root / name).unlink(missing_ok=True)

    def _create_directory(self, directory: Path) -> None:
        if directory != self._root and not directory.is_dir():
            self._create_directory(directory.parent)
            directory.mkdir(0o700, exist_ok=True)
            fsync_directory(directory.parent)

    def _check_mounted(self) -> None:
        if not os.path.samestat(self._opened, self._root.stat()):
            raise BackupError(f"{self._root} was unmounted or replaced while in use")

    @contextmanager
    def _map_errors(self) -> Generator[None]:
        try:
            yield
        except OSError as error:
            path = error.filename or self._root
            kind = DestinationFullError if is_disk_full(error) else BackupError
            raise kind(f"Cannot access {path}: {error.strerror or error}") from error


def is_abandoned_upload(name: str, age_s: float) -> bool:
    """Recognize a stale temporary file by age, because locks may not be shared between machines."""
    return age_s > ABANDONED_UPLOAD_S and bool(_UPLOAD_NAME.fullmatch(name.rpartition("/")[2]))


def _remove_abandoned_uploads(directory: Path, now: float) -> None:
    for part in directory.glob(".*.part*"):
        with suppress(OSError):
            if is_abandoned_upload(part.name, now - part.stat().st_mtime):
                part.unlink()
