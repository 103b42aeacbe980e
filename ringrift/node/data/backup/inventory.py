"""Remember which of the files in use are stored, so that a run never lists the archive."""

from collections.abc import Collection
from heapq import nsmallest

from ringrift.node.data.backup.policy import MAX_VERIFIED_OBJECTS
from ringrift.node.data.backup.repository import Repository, file_name
from ringrift.node.data.backup.store import ObjectInfo


class Inventory:
    """One writer's cache of the destination. Its methods block.

    Attributes:
        files: The stored files, among those passed to the latest `refresh`.
    """

    def __init__(self) -> None:
        self.files: dict[str, ObjectInfo] = {}
        self._absent: set[str] = set()
        self._prune_marker = b""

    def clear(self) -> None:
        """Make the next `refresh` look up every file."""
        self.files = {}
        self._absent = set()

    def clear_if_pruned(self, repository: Repository) -> bool:
        """Clear the cache if a prune has run since the previous call, and return whether it has."""
        previous = self._prune_marker
        self._prune_marker = repository.read_prune_marker()
        if self._prune_marker != previous:
            self.clear()
        return self._prune_marker != previous

    def forget(self, sha256: str) -> None:
        """Make the next `refresh` look up a file that is being written. This does not block."""
        self.files.pop(sha256, None)
        self._absent.discard(sha256)

    def refresh(
        self, repository: Repository, needed: set[str], local: Collection[str], cursor: str
    ) -> None:
        """Look up the files that are new, and check a sample of the others.

        Args:
            repository: The destination.
            needed: The files that the cluster needs. Another node may upload them at any time.
            local: The files on this node, from which older snapshots can be repaired.
            cursor: The object name after which the sample begins.
        """
        relevant = needed.union(local)
        self.files = {sha256: info for sha256, info in self.files.items() if sha256 in relevant}
        self._absent = (self._absent & relevant) - needed
        # Unlike a full sort, this does not keep the GIL from the event loop.
        sample = nsmallest(
            MAX_VERIFIED_OBJECTS, self.files, key=lambda it: (file_name(it) <= cursor, it)
        )
        found = repository.find_files(sample)
        if len(found) < len(sample):  # A lifecycle rule or a disk fault rarely takes just one file.
            self.clear()
        self.files |= found
        unknown = [it for it in relevant if it not in self.files and it not in self._absent]
        self.files |= repository.find_files(unknown)
        self._absent.update(it for it in unknown if it not in self.files)
