"""Re-verify a bounded part of a backup, and the local copies of the same files."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial

from ringrift.base.threads import run_for_each
from ringrift.node.data.backup.policy import select_verification_batch
from ringrift.node.data.backup.repository import Repository
from ringrift.node.data.backup.snapshots import SnapshotId
from ringrift.node.data.backup.store import (
    MAX_CONCURRENT_REQUESTS,
    BackupError,
    ObjectCorruptError,
    ObjectInfo,
    ObjectLostError,
)
from ringrift.node.data.blobs import BlobError, BlobStore


@dataclass(slots=True)
class Findings:
    """The result of one verification batch. The files in `removed_locally` were corrupt."""

    cursor: str
    verified: int = 0
    files: set[str] = field(default_factory=set[str])
    unreadable: dict[str, str] = field(default_factory=dict[str, str])
    snapshots: set[SnapshotId] = field(default_factory=set[SnapshotId])
    removed_locally: list[str] = field(default_factory=list[str])
    warnings: list[str] = field(default_factory=list[str])


class Scrubber:
    """Verifies backup objects round-robin, and immediately if their metadata is unexpected.

    Sizes and modification times only select the objects to read. Integrity is determined by hash.
    """

    def __init__(self, blobs: BlobStore, budget_bytes: int) -> None:
        self._blobs, self._budget_bytes = blobs, budget_bytes
        self._previous: dict[str, ObjectInfo] = {}

    def run(
        self,
        repository: Repository,
        files: Mapping[str, ObjectInfo],
        snapshots: Mapping[SnapshotId, ObjectInfo],
        cursor: str,
        suspects: set[str],
    ) -> Findings:
        """Verify the batch after `cursor` and the object names in `suspects`. Blocks."""
        objects = {info.name: info for info in (*files.values(), *snapshots.values())}
        sizes = {name: info.size for name, info in objects.items()}
        batch = select_verification_batch(sizes, cursor, self._budget_bytes)
        changed = {name for name, info in objects.items() if self._previous.get(name, info) != info}
        due = {*batch, *changed, *suspects}
        findings = Findings(batch[-1] if batch else cursor)
        hashes = [
            sha256
            for sha256, info in files.items()
            if info.name in due or self._blobs.size(sha256) not in (None, info.size)
        ]
        verify = partial(self._verify_file, repository, findings)
        run_for_each(verify, hashes, MAX_CONCURRENT_REQUESTS)
        findings.verified = len(hashes)
        findings.warnings += sorted(findings.unreadable.values())[:1]
        for key, info in snapshots.items():
            if info.name in due:
                self._verify_snapshot(repository, key, findings)
        self._previous = objects
        return findings

    def _verify_file(self, repository: Repository, findings: Findings, sha256: str) -> None:
        try:
            repository.verify_file(sha256)
        except ObjectLostError:
            findings.files.add(sha256)
        except BackupError as error:
            repository.snapshots()  # raises if the whole store is down
            findings.unreadable[sha256] = str(error)
        with suppress(BlobError):  # an unreadable local file is reported when it is needed
            if self._blobs.has(sha256):
                findings.removed_locally.extend(self._blobs.scrub([sha256]))

    def _verify_snapshot(self, repository: Repository, key: SnapshotId, findings: Findings) -> None:
        findings.verified += 1
        try:
            repository.verify_snapshot(key)
        except ObjectCorruptError:
            findings.snapshots.add(key)
        except BackupError as error:
            if key in repository.snapshots():  # otherwise another node pruned it
                findings.warnings.append(str(error))
