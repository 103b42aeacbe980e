"""Delete the files that no snapshot of any cluster in a backup needs.

Three rules make this safe beside running backups, without a lock that could suspend them:

- Recent files are kept, because a run uploads its files before it writes its snapshot.
- New snapshots are read before each batch of deletions. They are read again afterwards, to report
  a backup that began and ended during the batch.
- Each batch changes a marker. A writer that sees the change looks up its files again, and uploads
  any that it has just begun to need again, as after a rollback.
"""

from collections.abc import Callable
from itertools import islice

import msgspec

from ringrift.base.format import plural
from ringrift.base.threads import run_for_each
from ringrift.node.data.backup.folder import is_abandoned_upload
from ringrift.node.data.backup.repository import Repository, parse_file_name
from ringrift.node.data.backup.store import (
    MAX_CONCURRENT_REQUESTS,
    BackupError,
    DestinationFullError,
    ObjectCorruptError,
    ObjectInfo,
    ObjectMissingError,
)

GRACE_S = 3_600.0
"""A file is recent from this long before the latest snapshot. Both times are the store's own."""
BATCH_FILES = 1_000


class PruneResult(msgspec.Struct):
    """The files that a prune deleted or would delete, and the files that it kept."""

    files: int = 0
    bytes: int = 0
    needed_files: int = 0
    recent_files: int = 0


class _NeededFiles:
    """The files of all snapshots that have been seen."""

    def __init__(self, repository: Repository) -> None:
        self.hashes: set[str] = set()
        self.snapshots: set[ObjectInfo] = set()
        self._repository = repository

    def update(self) -> None:
        """Read the new snapshots. Raises `BackupError` unless all are readable."""
        listed = self._repository.snapshots()
        if not listed:
            raise BackupError(f"Cannot prune: {self._repository.location} has no snapshots")
        for key, info in listed.items():
            if info in self.snapshots:
                continue
            try:
                state = self._repository.read_snapshot(key).state
            except ObjectMissingError:
                if key in self._repository.snapshots():
                    raise
                return self.update()  # A newer snapshot has replaced it.
            except ObjectCorruptError as error:
                raise BackupError(
                    f"Cannot prune: {error}, so its files are unknown. Delete that snapshot, or "
                    "run `ringrift backup now --verify`"
                ) from error
            self.hashes.update(file.sha256 for file in state.needed_files())
            # The backup may have the last copy of a champion that the nodes have thinned.
            self.hashes.update(model.sha256 for model in state.list_served_models())
            self.snapshots.add(info)
        return None

    def require_stored(self, deleted: list[str]) -> None:
        """Raise `BackupError` if a new snapshot needs a deleted object that is still missing."""
        self.update()
        hashes = self.hashes.intersection(map(parse_file_name, deleted))
        if lost := hashes - self._repository.find_files(hashes).keys():
            raise BackupError(
                f"A concurrent backup needs {plural(len(lost), 'file')} that this prune deleted. "
                "Run `ringrift backup now` to complete its snapshot, then prune again"
            )


def prune_files(
    repository: Repository,
    *,
    dry_run: bool,
    on_progress: Callable[[PruneResult], None] = lambda result: None,
) -> PruneResult:
    """Delete unneeded files, or only count them. Blocks, and raises `BackupError`."""
    result = PruneResult()
    needed = _NeededFiles(repository)
    needed.update()
    latest = max(info.modified for info in needed.snapshots)
    listing = repository.store.list("files")
    is_announced = True
    while batch := list(islice(listing, BATCH_FILES)):
        needed.update()
        unneeded: list[str] = []
        for info in batch:
            sha256 = parse_file_name(info.name)
            age_s = latest - info.modified
            if sha256 is None and not is_abandoned_upload(info.name, age_s):
                continue
            if sha256 in needed.hashes:
                result.needed_files += 1
            elif age_s < GRACE_S:
                result.recent_files += 1
            else:
                unneeded.append(info.name)
                result.files += 1
                result.bytes += info.size
        if unneeded and not dry_run:
            _try_change_marker(repository)  # Also beforehand, in case this process is killed.
            run_for_each(repository.store.delete, unneeded, MAX_CONCURRENT_REQUESTS)
            is_announced = _try_change_marker(repository)
            needed.require_stored(unneeded)
        on_progress(result)
    if not is_announced:
        raise BackupError(
            f"Deleted {plural(result.files, 'file')}, but {repository.location} is still full. "
            "Free more space, then run `ringrift backup now --verify`"
        )
    return result


def _try_change_marker(repository: Repository) -> bool:
    """Return False if the disk is full, which must not prevent the deletions that fix it."""
    try:
        repository.change_prune_marker()
    except DestinationFullError:
        return False
    return True
