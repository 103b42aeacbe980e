"""Run one backup: check the destination, verify, upload files, write a snapshot, prune.

The snapshot is written after the uploads, so an interrupted run never leaves a snapshot whose files
are still waiting to be uploaded.
"""

import hashlib
from collections.abc import Awaitable, Callable, Iterator
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.routes import frame_chunks
from ringrift.node.data.backup.contents import list_older_champions, list_required_files
from ringrift.node.data.backup.inventory import Inventory
from ringrift.node.data.backup.policy import select_expired_snapshots
from ringrift.node.data.backup.receipt import (
    MAX_SAMPLE,
    DestinationLostError,
    Receipt,
    check_destination,
    read_receipt,
    write_receipt,
)
from ringrift.node.data.backup.repository import Repository, file_name
from ringrift.node.data.backup.scrub import Findings, Scrubber
from ringrift.node.data.backup.snapshots import Manifest, SnapshotId, count_games
from ringrift.node.data.backup.store import MAX_CONCURRENT_REQUESTS, BackupError, ObjectInfo
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.runtime.error_groups import unwrap_errors
from ringrift.settings.schema import BackupSettings
from ringrift.wire.backup import BackupRequest

MAX_CAPTURES = 3
MAX_CONSECUTIVE_FAILURES = 3


@dataclass(slots=True)
class Progress:
    """Counters of one run, updated while it is in progress.

    `damaged` counts the objects that were found missing or corrupt at the destination.
    """

    needed: int = 0
    stored: int = 0
    uploaded: int = 0
    verified: int = 0
    damaged: int = 0
    error: str = ""
    warnings: list[str] = field(default_factory=list[str])


@dataclass(frozen=True, slots=True)
class _Capture:
    """The cluster state and the files that it needs, at a single log index."""

    key: SnapshotId
    at: float
    games: int
    needed: list[str]
    chunks: Iterator[bytes]


@dataclass(frozen=True, slots=True)
class _Destination:
    """An open repository and the snapshots that belong to this cluster."""

    repository: Repository
    receipt: Receipt
    snapshots: dict[SnapshotId, ObjectInfo]


@dataclass(slots=True, kw_only=True)
class BackupWriter:
    """Writes one node's backups. `fetch` obtains a file that is not in `blobs`."""

    open: Callable[[], Repository]
    settings: BackupSettings
    data: Path
    cluster: str
    state: Callable[[], ClusterState]
    blobs: BlobStore
    fetch: Callable[[str], Awaitable[object]]
    clock: Clock
    blocking: BlockingRunner
    _scrubber: Scrubber = field(init=False)
    _inventory: Inventory = field(default_factory=Inventory)
    _stored: set[str] = field(default_factory=set[str])
    _corrupt_snapshots: set[SnapshotId] = field(default_factory=set[SnapshotId])
    _times: dict[SnapshotId, float] = field(default_factory=dict[SnapshotId, float])
    _previous: SnapshotId | None = None

    def __post_init__(self) -> None:
        self._scrubber = Scrubber(self.blobs, self.settings.verify_bytes)

    @property
    def stored(self) -> AbstractSet[str]:
        """The needed files that were intact at the destination after the latest run."""
        return self._stored

    async def run(self, request: BackupRequest | None, progress: Progress) -> Receipt:
        """Run one backup; `request` is None for a scheduled run.

        Files that could not be stored are reported in `progress`.

        Raises:
            BackupError: The destination cannot be used.
            OSError: The data directory cannot be used.
        """
        options = request or BackupRequest()
        destination = await self.blocking(partial(self._open, options.accept_destination))
        repository, previous = destination.repository, destination.receipt
        needed = set(self._list_needed_files())
        findings = await self.blocking(
            partial(self._verify, destination, needed, options.verify, progress)
        )
        for sha256 in needed.intersection(findings.removed_locally):
            with suppress(BlobError):  # the upload below reports a file without any intact copy
                await self.fetch(sha256)
        intact = self._inventory.files.keys() - findings.files
        for sha256 in sorted(list_older_champions(self.state()) - intact):
            with suppress(BlobError):  # The backup is complete without it.
                if not await self.blocking(partial(self.blobs.has, sha256)):
                    await self.fetch(sha256)
        capture = await self._upload_needed(repository, intact, progress)
        # Older snapshots may refer to the former, and the latter may be on a bad sector.
        for sha256 in (findings.files - needed - intact) | findings.unreadable.keys():
            with suppress(BlobError, OSError):
                await self._store(repository, sha256, intact)

        complete = progress.stored == progress.needed
        key = (
            None
            if request
            else await self.blocking(partial(self._find_reusable_snapshot, destination))
        )
        if key is None:
            key = capture.key
            chunks = [chunk async for chunk in frame_chunks(capture.chunks)]
            await self.blocking(partial(self._write, repository, capture, chunks, complete))
        # A prune may have deleted an old file that only the new snapshot needs again.
        if await self.blocking(partial(self._inventory.clear_if_pruned, repository)):
            await self.blocking(
                partial(self._inventory.refresh, repository, set(capture.needed), (), "")
            )
            intact.intersection_update(self._inventory.files)
            await self._upload(repository, capture.needed, intact, progress)
            complete = complete and progress.stored == progress.needed
        self._previous, self._stored = capture.key, intact.intersection(capture.needed)
        receipt = Receipt(
            location=repository.location,
            snapshot=key,
            complete=key if complete else previous.complete,
            complete_at=capture.at if complete else previous.complete_at,
            sample=frozenset(intact.intersection(capture.needed[:MAX_SAMPLE])),
            corrupt=frozenset(findings.files - intact),
            cursor=findings.cursor,
        )
        await self.blocking(partial(write_receipt, self.data, receipt))
        try:
            await self.blocking(partial(self._prune, repository, receipt))
        except BackupError as error:
            progress.warnings.append(f"Old snapshots were not deleted. {error}")
        return receipt

    def _list_needed_files(self) -> list[str]:
        return list(dict.fromkeys(file.sha256 for file in self.state().needed_files()))

    def _open(self, accept: bool) -> _Destination:
        repository = self.open()
        receipt = read_receipt(self.data, repository.location, self.cluster)
        snapshots = repository.snapshots()
        try:
            check_destination(self.data, receipt, snapshots, repository.find_files)
        except DestinationLostError:
            if not accept:
                raise
            receipt, self._stored = Receipt(location=repository.location), set()
            write_receipt(self.data, receipt)
        own = {key: info for key, info in snapshots.items() if key.cluster == self.cluster}
        self._inventory.clear_if_pruned(repository)
        if receipt.snapshot is None or all(key < receipt.snapshot for key in own):
            # The disk may have been swapped for an older copy.
            self._inventory.clear()
        return _Destination(repository, receipt, own)

    def _verify(
        self, destination: _Destination, needed: set[str], everything: bool, progress: Progress
    ) -> Findings:
        receipt, snapshots = destination.receipt, destination.snapshots
        if everything:
            self._inventory.clear()
        self._inventory.refresh(destination.repository, needed, self.blobs.hashes(), receipt.cursor)
        files = self._inventory.files
        suspects = set(map(file_name, files if everything else receipt.corrupt))
        suspects.update(key.name for key in (snapshots if everything else self._corrupt_snapshots))
        findings = self._scrubber.run(
            destination.repository, files, snapshots, receipt.cursor, suspects
        )
        vanished = ((self._stored | receipt.sample) & needed) - files.keys()
        progress.damaged = len(vanished | (findings.files - receipt.corrupt))
        progress.damaged += len(findings.snapshots - self._corrupt_snapshots)
        last = receipt.snapshot
        if last and last.cluster == self.cluster and all(key < last for key in snapshots):
            progress.damaged += 1
        progress.verified = findings.verified
        progress.warnings += findings.warnings
        self._corrupt_snapshots = findings.snapshots
        return findings

    async def _upload_needed(
        self, repository: Repository, intact: set[str], progress: Progress
    ) -> _Capture:
        """Upload the files of the current state, adding them to `intact`; return that state.

        On a slow link, retention can delete a file before it is uploaded. In that case, retry
        with a newer state.
        """
        attempts = 0
        while True:
            available = intact | await self.blocking(self.blobs.hashes)
            state, attempts = self.state(), attempts + 1
            included = list_required_files(state) | available
            capture = _Capture(
                SnapshotId(self.cluster, state.index),
                self.clock.wall_ms() / 1000,
                count_games(state),
                [sha256 for sha256 in self._list_needed_files() if sha256 in included],
                state.snapshot(self.cluster),
            )
            await self._upload(repository, capture.needed, intact, progress)
            missing = set(capture.needed) - intact
            if (
                not missing
                or attempts == MAX_CAPTURES
                or missing.issubset(self._list_needed_files())
            ):
                return capture

    async def _upload(
        self, repository: Repository, needed: list[str], intact: set[str], progress: Progress
    ) -> None:
        pending = [sha256 for sha256 in needed if sha256 not in intact]
        progress.needed, progress.stored = len(needed), len(needed) - len(pending)
        progress.error, failures = "", 0
        queue = iter(pending)

        async def work() -> None:
            nonlocal failures
            for sha256 in queue:
                try:
                    if await self.blocking(partial(self.blobs.scrub, [sha256])):
                        await self.fetch(sha256)
                    await self._store(repository, sha256, intact)
                except (BlobError, OSError) as error:
                    progress.error = str(error)
                except BackupError as error:
                    progress.error = str(error)
                    failures += 1
                    if failures >= MAX_CONSECUTIVE_FAILURES:
                        failures = 0
                        await self.blocking(repository.snapshots)  # raises if the store is down
                else:
                    progress.stored += 1
                    progress.uploaded += 1
                    failures = 0

        with unwrap_errors(BackupError):
            async with trio.open_nursery() as nursery:
                for _ in range(min(MAX_CONCURRENT_REQUESTS, len(pending))):
                    nursery.start_soon(work)

    async def _store(self, repository: Repository, sha256: str, intact: set[str]) -> None:
        self._inventory.forget(sha256)
        await self.blocking(partial(repository.upload, sha256, self.blobs.path(sha256)))
        intact.add(sha256)

    def _find_reusable_snapshot(self, destination: _Destination) -> SnapshotId | None:
        """Return a recent, complete snapshot by another node that makes a new one redundant."""
        key = max(destination.snapshots.keys() - self._corrupt_snapshots, default=None)
        if key is None or self._previous is None or key <= self._previous:
            return None
        manifest = destination.repository.read_manifest(key)
        if manifest is None or not manifest.complete:
            return None
        age_s = self.clock.wall_ms() / 1000 - manifest.at
        return key if 0 <= age_s < self.settings.interval_s / 2 else None

    def _write(
        self, repository: Repository, capture: _Capture, chunks: list[bytes], complete: bool
    ) -> None:
        data = b"".join(chunks)
        manifest = Manifest(
            at=capture.at,
            games=capture.games,
            size=len(data),
            sha256=hashlib.sha256(data).hexdigest(),
            complete=complete,
        )
        repository.write_snapshot(capture.key, data, manifest)
        self._times[capture.key] = capture.at
        self._corrupt_snapshots.discard(capture.key)

    def _prune(self, repository: Repository, receipt: Receipt) -> None:
        """Delete corrupt and expired snapshots, but keep the last complete snapshot."""
        times: dict[SnapshotId, float] = {}
        for key, info in repository.snapshots().items():
            if key.cluster == self.cluster and key not in self._corrupt_snapshots:
                manifest = None if key in self._times else repository.read_manifest(key)
                times[key] = manifest.at if manifest else self._times.get(key, info.modified)
        self._times = times
        expired = set(select_expired_snapshots(times)) - {receipt.snapshot, receipt.complete}
        for key in sorted(expired | self._corrupt_snapshots):
            repository.delete_snapshot(key)
