"""A content-addressed file store. Files are verified and synced to disk when they are added.

    blobs/<first two digits>/<sha256>
    blobs/incoming/<sha256>-<pid>-<n>     a transfer in progress; see `BlobWriter`

All operations block, so call them outside the event loop.
"""

import errno
import hashlib
import os
import re
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path

from ringrift.base.writing import atomic_write, create_directory, fsync_path, remove_abandoned
from ringrift.node.data.placement import StoredFile

READ_BYTES = 1 << 20
INCOMING = "incoming"
_SHA256 = re.compile("[0-9a-f]{64}")


class BlobError(Exception):
    """A file is missing, unreadable or does not match its metadata."""


class BlobCorruptError(BlobError):
    """A file's content does not match its hash."""


def is_sha256(text: str) -> bool:
    """Return whether `text` is a lowercase SHA-256 hex digest, and so is safe to use in a path."""
    return _SHA256.fullmatch(text) is not None


def read_blocks(path: Path) -> Iterator[bytes]:
    """Yield a file's content in blocks."""
    with path.open("rb") as file:
        while block := file.read(READ_BYTES):
            yield block


class BlobStore:
    """The blobs of one node.

    Opening the store deletes incomplete transfers from earlier boots. Pass `shared=True` to keep
    them when opening the store of a running node from another process.
    """

    def __init__(self, root: Path, *, shared: bool = False) -> None:
        self._root = root
        self._transfer_ids = count()
        self._sources: dict[str, Path] = {}
        if not shared:
            with suppress(FileNotFoundError):
                for path in (root / INCOMING).iterdir():
                    if is_sha256(path.name.partition("-")[0]):
                        path.unlink(missing_ok=True)
            remove_abandoned(root / INCOMING)

    @property
    def directory(self) -> Path:
        """The store's root directory, created on demand."""
        create_directory(self._root)
        return self._root

    def path(self, sha256: str) -> Path:
        """Return the path of a blob, whether or not it exists."""
        return self._root / sha256[:2] / sha256

    def has(self, sha256: str) -> bool:
        """Return whether a blob exists, without verifying its content."""
        return self.path(sha256).is_file()

    def size(self, sha256: str) -> int | None:
        """Return a blob's size in bytes, or None if it is missing."""
        try:
            return self.path(sha256).stat().st_size
        except FileNotFoundError:
            return None

    def hashes(self) -> set[str]:
        """Return the hashes of all stored blobs."""
        return {entry.name for entry in self._list_entries()}

    def files(self) -> list[StoredFile]:
        """Return the metadata of all stored blobs."""
        for sha256, source in list(self._sources.items()):
            if not source.exists():
                self._sources.pop(sha256, None)
        found: list[StoredFile] = []
        for entry in self._list_entries():
            with suppress(FileNotFoundError):  # The file may be deleted during the scan.
                status = entry.stat()
                links = max(status.st_nlink, 2 if entry.name in self._sources else 1)
                found.append(StoredFile(entry.name, status.st_size, status.st_mtime, links))
        return found

    def _list_entries(self) -> Iterator[os.DirEntry[str]]:
        for folder in self._root.glob("[0-9a-f][0-9a-f]"):
            with os.scandir(folder) as entries:
                yield from (entry for entry in entries if is_sha256(entry.name))

    def add(self, source: Path, sha256: str, size: int) -> Path:
        """Verify `source`, store it durably and return its path in the store.

        The blob is a hard link where possible and a copy otherwise. It replaces a corrupt blob.
        The caller deletes `source` after registering the blob; until then, retention keeps it.
        Raises `BlobError` if the file is missing or its hash or size does not match.
        """
        target = self.path(sha256)
        verify_file(source, sha256, size)
        create_directory(target.parent)
        fsync_path(source)
        self._sources[sha256] = source
        if self.scrub([sha256]):
            try:
                target.hardlink_to(source)
            except OSError:
                self.copy(source, sha256)
        # Sync both levels, because the subdirectory may also be new.
        fsync_path(target.parent)
        fsync_path(self._root)
        return target

    def new_incoming_path(self, sha256: str) -> Path:
        """Return a temporary path for an incoming blob, creating its directory.

        Each path is unique, because a download and an upload of the same blob can overlap.
        """
        directory = self.directory / INCOMING
        directory.mkdir(exist_ok=True)
        return directory / f"{sha256}-{os.getpid()}-{next(self._transfer_ids)}"

    def copy(self, source: Path, sha256: str) -> None:
        """Copy a file into the store atomically and durably.

        Raises:
            BlobError: The file does not match `sha256`.
            OSError: Reading or writing failed.
        """
        writer = BlobWriter(self, sha256, source.stat().st_size)
        try:
            for block in read_blocks(source):
                writer.write(block)
            writer.finish()
        finally:
            writer.discard()

    def commit(self, source: Path, sha256: str) -> Path:
        """Move a file into the store durably. The caller must have verified its hash."""
        target = self.path(sha256)
        create_directory(target.parent)
        fsync_path(source)
        try:
            source.replace(target)
        except OSError as error:
            if error.errno != errno.EXDEV:  # On a union file system, one store can span disks.
                raise
            with source.open("rb") as original, atomic_write(target) as copy:
                shutil.copyfileobj(original, copy)
            source.unlink()
        fsync_path(target.parent)
        fsync_path(self._root)
        return target

    def remove(self, hashes: Iterable[str]) -> int:
        """Delete blobs and return how many of them existed."""
        present = [sha256 for sha256 in hashes if self.has(sha256)]
        for sha256 in present:
            self.path(sha256).unlink(missing_ok=True)
        return len(present)

    def scrub(self, hashes: Iterable[str]) -> list[str]:
        """Verify blobs, and delete corrupt ones so that they can be fetched again.

        Returns:
            The hashes of the blobs that were missing or corrupt.

        Raises:
            BlobError: A blob exists but cannot be read.
        """
        missing: list[str] = []
        for sha256 in hashes:
            try:
                if self.has(sha256):
                    self.verify(sha256)
                    continue
            except BlobCorruptError:
                self.remove([sha256])
            missing.append(sha256)
        return missing

    def verify(self, sha256: str) -> Path:
        """Check a blob's hash and return its path. Raise `BlobError` if the check fails."""
        path = self.path(sha256)
        verify_file(path, sha256, None)
        return path


def verify_file(path: Path, sha256: str, size: int | None) -> None:
    """Raise `BlobError` unless a file has the given hash and, if specified, size."""
    digest = hashlib.sha256()
    try:
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                raise BlobError(f"{path.name} is not a regular file")
            while block := file.read(READ_BYTES):
                digest.update(block)
    except OSError as error:
        raise BlobError(f"{path.name} cannot be read: {error.strerror}") from error
    if size is not None and status.st_size != size:
        raise BlobError(f"{path.name} has {status.st_size} bytes, expected {size}")
    if digest.hexdigest() != sha256:
        raise BlobCorruptError(f"{path.name} is corrupt: expected SHA-256 {sha256}")


class ContentMismatchError(BlobError):
    """Received data does not match the expected hash or size."""


class BlobWriter:
    """A temporary file for an incoming blob. `received` counts the bytes written so far."""

    def __init__(self, store: BlobStore, sha256: str, max_bytes: int) -> None:
        self.received = 0
        self._store, self._sha256, self._max_bytes = store, sha256, max_bytes
        self._digest = hashlib.sha256()
        self._path = store.new_incoming_path(sha256)
        self._file = self._path.open("wb")

    def write(self, block: bytes) -> None:
        """Append data. Raise `ContentMismatchError` if the total would exceed `max_bytes`."""
        if self.received + len(block) > self._max_bytes:
            raise ContentMismatchError(f"received more than the limit of {self._max_bytes} bytes")
        self._file.write(block)
        self._digest.update(block)
        self.received += len(block)

    def restart(self) -> None:
        self._file.seek(0)
        self._file.truncate()
        self._digest = hashlib.sha256()
        self.received = 0

    def finish(self) -> Path:
        """Move the blob into the store. Raise `ContentMismatchError` if its hash is wrong."""
        if self._digest.hexdigest() != self._sha256:
            raise ContentMismatchError(f"SHA-256 mismatch after receiving {self.received} bytes")
        self._file.close()
        return self._store.commit(self._path, self._sha256)

    def discard(self) -> None:
        """Delete the temporary file. This has no effect after `finish` succeeds."""
        self._path.unlink(missing_ok=True)
        with suppress(OSError):  # Flushing the buffer fails if the disk is full.
            self._file.close()
