"""List, select and verify the snapshots of a backup. Needs no node and never writes."""

import re
from collections.abc import Callable, Iterable, Sequence
from functools import cached_property
from itertools import islice
from typing import Literal

import msgspec

from ringrift.base.threads import run_for_each
from ringrift.node.data.backup.contents import list_required_files
from ringrift.node.data.backup.repository import Repository, file_name, parse_file_name
from ringrift.node.data.backup.snapshots import SnapshotId, count_games
from ringrift.node.data.backup.store import (
    MAX_CONCURRENT_REQUESTS,
    BackupError,
    BackupUsageError,
    ObjectCorruptError,
    ObjectMissingError,
)

MAX_LISTED_READ_BYTES = 1 << 20
"""Size above which a listing reads a snapshot's manifest instead of downloading the snapshot."""
MAX_LISTED_FILES = 100_000
"""In a larger archive, the needed files are looked up individually instead."""
MAX_CLOCK_SKEW_S = 60.0
MAX_COMPARED = 50
_SELECTOR = re.compile(r"(?:.*/)?([0-9]{1,16})(?:-([0-9a-f]{1,32}))?(?:\.snap)?")

Fault = Literal["missing", "corrupt", "unreadable"]
Status = Literal["ok", "present", "unchecked", "incomplete"] | Fault


class SelectionError(BackupUsageError):
    """The selection does not identify exactly one snapshot."""


class SnapshotSummary(msgspec.Struct, frozen=True, kw_only=True):
    """One snapshot. Its status is "present" if all files exist, and "ok" once they are verified."""

    id: str
    cluster: str
    index: int
    name: str
    at: float
    games: int | None
    status: Status
    missing_files: int | None


class DamagedObject(msgspec.Struct, frozen=True):
    """An object that failed verification."""

    name: str
    fault: Fault
    message: str


class Catalog:
    """An index of a backup's snapshots. If `verify` is set, each needed file is hashed once."""

    def __init__(
        self,
        repository: Repository,
        *,
        verify: bool = False,
        on_progress: Callable[[int, int], None] = lambda done, total: None,
    ) -> None:
        self.repository = repository
        self.snapshots = repository.snapshots()
        self.damage: dict[str, DamagedObject] = {}
        self.checked_files: set[str] = set()
        self._verify, self._on_progress = verify, on_progress
        self._is_stored: dict[str, bool] = {}

    def matching(self, cluster: str | None, snapshot: str | None) -> list[SnapshotId]:
        """Return the snapshots that match a cluster ID prefix and a snapshot ID, index or name."""
        prefix = (cluster or "").strip().lower()
        keys = [key for key in self.snapshots if key.cluster.startswith(prefix)]
        if not keys or (cluster is not None and not prefix):
            raise SelectionError(f"The backup has no snapshot of cluster {cluster!r}.")
        if snapshot is None:
            return keys
        if match := _SELECTOR.fullmatch(snapshot.strip().lower().removeprefix("#")):
            entry, prefix = int(match[1]), match[2] or ""
            if keys := [it for it in keys if it.entry == entry and it.cluster.startswith(prefix)]:
                return keys
        scope = "" if cluster is None else f" of cluster {cluster!r}"
        raise SelectionError(f"The backup has no snapshot {snapshot!r}{scope}.")

    def select(self, cluster: str | None, snapshot: str | None) -> SnapshotId:
        """Return the latest matching snapshot. Raises `SelectionError` if that is ambiguous."""
        *older, latest = self.matching(cluster, snapshot)
        if any(key.cluster != latest.cluster for key in older):
            raise SelectionError(
                "The backup contains more than one cluster. Choose with --cluster or --snapshot."
            )
        # A node that runs from an old copy of its data directory reuses lower log indexes.
        if manifest := self.repository.read_manifest(latest):
            for key in sorted(older, key=lambda key: self.snapshots[key].modified)[-MAX_COMPARED:]:
                other = self.repository.read_manifest(key)
                if other is not None and other.at > manifest.at + MAX_CLOCK_SKEW_S:
                    raise SelectionError(
                        f"Snapshot {latest} has the highest log index, but {key} was written "
                        "later. Choose with --snapshot."
                    )
        return latest

    def snapshot_time(self, key: SnapshotId) -> float:
        """Return when a snapshot was taken, as Unix time."""
        manifest = self.repository.read_manifest(key)
        return self.snapshots[key].modified if manifest is None else manifest.at

    def summaries(self, keys: Iterable[SnapshotId]) -> list[SnapshotSummary]:
        """Summarize snapshots, oldest first, omitting any that were pruned since the listing."""
        rows = [row for row in map(self._summarize, keys) if row.status != "missing"]
        return sorted(rows, key=lambda row: (row.at, row.index))

    def find_latest_usable_before(
        self, key: SnapshotId, lost: Sequence[str] = ()
    ) -> SnapshotSummary | None:
        """Return the cluster's latest intact snapshot before `key` whose files all exist."""
        for older in reversed(self.snapshots):
            if older.cluster != key.cluster or older >= key:
                continue
            try:
                state = self.repository.read_snapshot(older).state
            except BackupError:
                continue
            required = list_required_files(state)
            if required.isdisjoint(lost) and not self.find_absent(required):
                return self._summarize(older)
        return None

    def find_absent(self, hashes: set[str]) -> set[str]:
        """Return those of the files that the backup does not hold."""
        if hashes and self._listing is not None:
            return hashes - self._listing
        unknown = hashes - self._is_stored.keys()
        found = self.repository.find_files(unknown)
        self._is_stored |= {sha256: sha256 in found for sha256 in unknown}
        return {sha256 for sha256 in hashes if not self._is_stored[sha256]}

    def _summarize(self, key: SnapshotId) -> SnapshotSummary:
        info, manifest = self.snapshots[key], self.repository.read_manifest(key)
        games, missing = None if manifest is None else manifest.games, None
        status: Status
        if not self._verify and manifest and manifest.size == info.size > MAX_LISTED_READ_BYTES:
            status = "unchecked" if manifest.complete else "incomplete"
        else:
            try:
                state = self.repository.read_snapshot(key).state
            except ObjectMissingError:
                status = "missing"
            except BackupError as error:
                status = self._record_damage(key.name, error)
            else:
                games = count_games(state)
                needed = {file.sha256 for file in state.needed_files()}
                required = list_required_files(state)
                missing = self._count_missing(needed - self.find_absent(needed - required))
                status = "incomplete" if missing else "ok" if self._verify else "present"
        return SnapshotSummary(
            id=str(key),
            cluster=key.cluster,
            index=key.entry,
            name=key.name,
            at=info.modified if manifest is None else manifest.at,
            games=games,
            status=status,
            missing_files=missing,
        )

    def _count_missing(self, needed: set[str]) -> int:
        if not self._verify:
            return len(self.find_absent(needed))

        def verify(sha256: str) -> None:
            try:
                self.repository.verify_file(sha256)
            except BackupError as error:
                self._record_damage(file_name(sha256), error)

        pending = sorted(needed - self.checked_files)
        run_for_each(verify, pending, MAX_CONCURRENT_REQUESTS, self._on_progress)
        self.checked_files |= needed
        return sum(file_name(sha256) in self.damage for sha256 in needed)

    @cached_property
    def _listing(self) -> set[str | None] | None:
        """The hashes of all stored files, or None if there are too many."""
        names = [it.name for it in islice(self.repository.store.list("files"), MAX_LISTED_FILES)]
        return set(map(parse_file_name, names)) if len(names) < MAX_LISTED_FILES else None

    def _record_damage(self, name: str, error: BackupError) -> Fault:
        match error:
            case ObjectMissingError():
                fault = "missing"
            case ObjectCorruptError():
                fault = "corrupt"
            case _:
                self.repository.snapshots()  # raises if the whole store is down
                fault = "unreadable"
        self.damage[name] = DamagedObject(name, fault, str(error))
        return fault
