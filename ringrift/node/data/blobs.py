"""Stores files by content: what lies under a hash has that hash, and is on the disk for good.

    blobs/<first two digits>/<sha256>
    blobs/incoming/<sha256>-<pid>-<n>     on its way here: see `Incoming`

Everything here blocks; drivers run it off the event loop.
"""

import errno
import hashlib
import os
import re
import secrets
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import count
from pathlib import Path

from ringrift.node.data.placement import StoredFile
from ringrift.train.base.artifacts import create_directory, fsync_path

READ_BYTES = 1 << 20
INCOMING = "incoming"
_SHA256 = re.compile("[0-9a-f]{64}")


class BlobError(Exception):
    """A file that is not what it was said to be, or not there: one sentence."""


class BlobCorruptError(BlobError):
    """A file whose bytes are not those it was stored with."""


def is_sha256(text: str) -> bool:
    """Whether this is a hash as blobs are named by, and so nothing else that a path may mean."""
    return _SHA256.fullmatch(text) is not None


def read_blocks(path: Path) -> Iterator[bytes]:
    """Yield a file's content in blocks."""
    with path.open("rb") as file:
        while block := file.read(READ_BYTES):
            yield block


class BlobStore:
    """The blobs of one node; what was on its way to it when an earlier boot ended is removed.

    Not so if the node `runs`, and another program brings it a file.
    """

    def __init__(self, root: Path, *, shared: bool = False) -> None:
        self._root = root
        self._arrivals = count()
        self._sources: dict[str, Path] = {}
        if not shared:
            with suppress(FileNotFoundError):
                shutil.rmtree(root / INCOMING)

    @property
    def directory(self) -> Path:
        """Where all of them lie; it is there."""
        create_directory(self._root)
        return self._root

    def path(self, sha256: str) -> Path:
        """Where the blob of this hash lies, or would lie."""
        return self._root / sha256[:2] / sha256

    def has(self, sha256: str) -> bool:
        """Whether the blob is here; its bytes are not looked at (`verify` does)."""
        return self.path(sha256).is_file()

    def size(self, sha256: str) -> int | None:
        """How many bytes the blob has, None when it is not here."""
        try:
            return self.path(sha256).stat().st_size
        except FileNotFoundError:
            return None

    def hashes(self) -> set[str]:
        """The hashes of all blobs here."""
        return {entry.name for entry in self._entries()}

    def files(self) -> list[StoredFile]:
        """All blobs here, with their length and when they came."""
        for sha256, source in list(self._sources.items()):
            if not source.exists():
                self._sources.pop(sha256, None)
        found: list[StoredFile] = []
        for entry in self._entries():
            with suppress(FileNotFoundError):  # it may go while this looks
                status = entry.stat()
                names = max(status.st_nlink, 2 if entry.name in self._sources else 1)
                found.append(StoredFile(entry.name, status.st_size, status.st_mtime, names))
        return found

    def _entries(self) -> Iterator[os.DirEntry[str]]:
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
        _check(source, sha256, size)
        create_directory(target.parent)
        fsync_path(source)
        self._sources[sha256] = source
        if self.scrub([sha256]):
            try:
                target.hardlink_to(source)
            except OSError:
                self.copy(source, sha256)
        # The name, and the directory it may have needed, are only safe once these are synced.
        fsync_path(target.parent)
        fsync_path(self._root)
        return target

    def new_incoming_path(self, sha256: str) -> Path:
        """Where to write a blob that comes in from elsewhere; makes the directory.

        A new name at each call: the same blob may be fetched and sent here at once.
        """
        directory = self.directory / INCOMING
        directory.mkdir(exist_ok=True)
        return directory / f"{sha256}-{os.getpid()}-{next(self._arrivals)}"

    def copy(self, source: Path, sha256: str) -> None:
        """Have a copy of a file that stays where it is, durably or not at all.

        Raises `BlobError` when it does not have that hash (any more), and OSError.
        """
        incoming = BlobWriter(self, sha256, source.stat().st_size)
        try:
            for block in read_blocks(source):
                incoming.write(block)
            incoming.finish()
        finally:
            incoming.discard()

    def commit(self, source: Path, sha256: str) -> Path:
        """Have what arrived in the store, durably; the caller computed its hash as it came in."""
        target = self.path(sha256)
        create_directory(target.parent)
        fsync_path(source)
        try:
            source.replace(target)
        except OSError as error:
            if error.errno != errno.EXDEV:  # union file systems span disks within one store
                raise
            _copy_atomically(source, target)
            source.unlink()
        fsync_path(target.parent)
        fsync_path(self._root)
        return target

    def remove(self, hashes: Iterable[str]) -> int:
        """Delete those of these blobs that are here; returns how many that were."""
        here = [sha256 for sha256 in hashes if self.has(sha256)]
        for sha256 in here:
            self.path(sha256).unlink(missing_ok=True)
        return len(here)

    def scrub(self, hashes: Iterable[str]) -> list[str]:
        """Which of these are not here; all are read, and a damaged one goes, to come anew.

        Raises `BlobError` for one that cannot be read.
        """
        lacking: list[str] = []
        for sha256 in hashes:
            try:
                if self.has(sha256):
                    self.verify(sha256)
                    continue
            except BlobCorruptError:
                self.remove([sha256])
            lacking.append(sha256)
        return lacking

    def verify(self, sha256: str) -> Path:
        """Return the path of a blob after reading all of it. Raises `BlobError`."""
        path = self.path(sha256)
        _check(path, sha256, None)
        return path


def _copy_atomically(source: Path, target: Path) -> None:
    part = target.with_name(f".{secrets.token_hex(8)}.part")
    try:
        shutil.copyfile(source, part)
        fsync_path(part)
        part.replace(target)
    finally:
        part.unlink(missing_ok=True)


def _check(path: Path, sha256: str, size: int | None) -> None:
    digest = hashlib.sha256()
    try:
        with path.open("rb") as file:
            status = os.fstat(file.fileno())
            if not stat.S_ISREG(status.st_mode):
                raise BlobError(f"{path.name} is no plain file")
            while block := file.read(READ_BYTES):
                digest.update(block)
    except OSError as error:
        raise BlobError(f"{path.name} cannot be read: {error.strerror}") from error
    if size is not None and status.st_size != size:
        raise BlobError(f"{path.name} has {status.st_size} bytes and not {size} as said")
    if digest.hexdigest() != sha256:
        raise BlobCorruptError(f"{path.name} does not have the sha256 {sha256}: its bytes changed")


class ContentMismatchError(BlobError):
    """What another node sends is not the blob that was asked for; one sentence."""


class BlobWriter:
    """The file of a blob of `most` bytes or fewer; `received` of them are here."""

    def __init__(self, store: BlobStore, sha256: str, max_bytes: int) -> None:
        self.received = 0
        self._store, self._sha256, self._most = store, sha256, max_bytes
        self._digest = hashlib.sha256()
        self._path = store.new_incoming_path(sha256)
        self._file = self._path.open("wb")

    def write(self, block: bytes) -> None:
        """Take the next bytes. Raises `ContentMismatchError` when they are too many."""
        if self.received + len(block) > self._most:
            raise ContentMismatchError(f"it sends more than the {self._most} bytes there may be")
        self._file.write(block)
        self._digest.update(block)
        self.received += len(block)

    def restart(self) -> None:
        self._file.seek(0)
        self._file.truncate()
        self._digest = hashlib.sha256()
        self.received = 0

    def finish(self) -> Path:
        """Take the blob into the store. Raises `ContentMismatchError` when it has another hash."""
        if self._digest.hexdigest() != self._sha256:
            raise ContentMismatchError(f"it sent {self.received} bytes that have another sha256")
        self._file.close()
        return self._store.commit(self._path, self._sha256)

    def discard(self) -> None:
        """Remove what is left of it: nothing, when it was finished."""
        self._path.unlink(missing_ok=True)
        with suppress(OSError):  # a full disk may take no more of what is buffered
            self._file.close()
