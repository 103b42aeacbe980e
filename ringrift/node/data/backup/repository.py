"""Read and write the contents of a backup, verifying hashes in both directions.

files/<first two digits>/<sha256>
snapshots/<log index>-<cluster ID>.snap     same format as `ringrift operator snapshot save`
manifests/<log index>-<cluster ID>.json
manifests/prune                             changes whenever a prune deletes files
"""

import hashlib
import secrets
import sys
from collections.abc import Collection, Iterator
from itertools import islice
from pathlib import Path

from ringrift.base.threads import run_for_each
from ringrift.cluster.state.formats import FormatError
from ringrift.cluster.state.snapshot import SnapshotError
from ringrift.node.data.backup.snapshots import (
    Manifest,
    Snapshot,
    SnapshotId,
    decode_manifest,
    decode_snapshot,
    encode_manifest,
)
from ringrift.node.data.backup.store import (
    BackupError,
    BackupUsageError,
    ObjectCorruptError,
    ObjectInfo,
    ObjectMissingError,
    Store,
)
from ringrift.node.data.blobs import (
    BlobCorruptError,
    BlobStore,
    BlobWriter,
    ContentMismatchError,
    is_sha256,
    read_blocks,
)

PRUNE_MARKER = "manifests/prune"


def file_name(sha256: str) -> str:
    """Return a file's object name."""
    return f"files/{sha256[:2]}/{sha256}"


def parse_file_name(name: str) -> str | None:
    """Return the hash of a stored file, or None for any other object."""
    sha256 = name[-64:]
    return sha256 if is_sha256(sha256) and name == file_name(sha256) else None


class Repository:
    """The files and snapshots of a backup. Methods block and raise `BackupError` on failure."""

    def __init__(self, store: Store) -> None:
        self.store = store
        self.location = store.location

    def find_files(self, hashes: Collection[str]) -> dict[str, ObjectInfo]:
        """Return the files that are stored, at one request each, without verifying them."""
        found: dict[str, ObjectInfo] = {}

        def find(sha256: str) -> None:
            if (info := self.store.stat(file_name(sha256))) is not None:
                found[sha256] = info

        run_for_each(find, hashes, self.store.max_lookups)
        return found

    def read_prune_marker(self) -> bytes:
        """Return a value that changes whenever a prune deletes files."""
        try:
            return b"".join(islice(self.store.read(PRUNE_MARKER), 1))
        except ObjectMissingError:
            return b""

    def change_prune_marker(self) -> None:
        """Make every writer discard what it remembers about the stored files."""
        marker = secrets.token_hex(16).encode()
        self.store.write(PRUNE_MARKER, [marker], len(marker))

    def upload(self, sha256: str, path: Path) -> None:
        """Store a file. If it does not match `sha256`, raise and keep the stored copy."""
        self.store.write(
            file_name(sha256), _read_verified_blocks(path, sha256), path.stat().st_size
        )

    def download(self, sha256: str, blobs: BlobStore) -> None:
        """Copy a file to a blob store. Raises `ObjectLostError`, or OSError for the local disk."""
        incoming = BlobWriter(blobs, sha256, sys.maxsize)
        try:
            for block in self.store.read(file_name(sha256)):
                incoming.write(block)
            incoming.finish()
        except ContentMismatchError as error:
            raise self._build_corruption_error(file_name(sha256)) from error
        finally:
            incoming.discard()

    def verify_file(self, sha256: str) -> None:
        """Verify a stored file's hash. Raises `ObjectLostError` if it is missing or corrupt."""
        if self._hash(file_name(sha256)) != sha256:
            raise self._build_corruption_error(file_name(sha256))

    def snapshots(self) -> dict[SnapshotId, ObjectInfo]:
        """List the snapshots, ordered by cluster and log index."""
        listed = self.store.list("snapshots")
        return dict(sorted((key, it) for it in listed if (key := SnapshotId.parse(it.name))))

    def read_manifest(self, key: SnapshotId) -> Manifest | None:
        """Return a snapshot's manifest, or None if it has no usable manifest."""
        try:
            return decode_manifest(b"".join(islice(self.store.read(key.manifest_name), 1)))
        except BackupError:
            return None

    def write_snapshot(self, key: SnapshotId, data: bytes, manifest: Manifest) -> None:
        """Store a snapshot, read it back, then store its manifest."""
        self.store.write(key.name, [data], len(data))
        if self._hash(key.name) != manifest.sha256:
            raise self._build_corruption_error(key.name)
        encoded = encode_manifest(manifest)
        self.store.write(key.manifest_name, [encoded], len(encoded))

    def read_snapshot(self, key: SnapshotId) -> Snapshot:
        """Decode a snapshot. Raises `ObjectLostError` if it is missing or corrupt."""
        try:
            snapshot = decode_snapshot(self.store.read(key.name))
        except SnapshotError as error:
            raise self._build_corruption_error(key.name) from error
        except FormatError as error:
            raise BackupUsageError(f"Cannot read {self.location}/{key.name}: {error}") from error
        if (snapshot.incarnation, snapshot.state.index) != key:
            raise self._build_corruption_error(key.name)
        return snapshot

    def verify_snapshot(self, key: SnapshotId) -> None:
        """Verify a snapshot, decoding it only if it does not match a manifest."""
        manifest = self.read_manifest(key)
        if manifest is None or self._hash(key.name) != manifest.sha256:
            self.read_snapshot(key)

    def delete_snapshot(self, key: SnapshotId) -> None:
        """Delete a snapshot and its manifest."""
        self.store.delete(key.name)
        self.store.delete(key.manifest_name)

    def _hash(self, name: str) -> str:
        digest = hashlib.sha256()
        for block in self.store.read(name):
            digest.update(block)
        return digest.hexdigest()

    def _build_corruption_error(self, name: str) -> ObjectCorruptError:
        return ObjectCorruptError(f"{self.location}/{name} is corrupt")


def _read_verified_blocks(path: Path, sha256: str) -> Iterator[bytes]:
    digest = hashlib.sha256()
    for block in read_blocks(path):
        digest.update(block)
        yield block
    if digest.hexdigest() != sha256:
        raise BlobCorruptError(f"{path} is corrupt")
