"""Recover files from the backup when no reachable node has them."""

from collections.abc import Awaitable, Callable
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.format import is_or_are, plural
from ringrift.cluster.state.commands import Command, ReportFiles
from ringrift.cluster.state.files import NeededFile
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.backup.receipt import check_destination, read_receipt
from ringrift.node.data.backup.repository import Repository
from ringrift.node.data.backup.store import BackupError, ObjectLostError
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.problems import kinds

LOOP_NAME = "backup-recovery"
"""This loop reports itself as unhealthy while a recovery is pending.

The leader receives that status through gossip and waits for the recovery.
"""
POLL_INTERVAL_S = 5.0
RETRY_ABSENT_S = 300.0
REPORT_TIMEOUT_S = 10.0
SCAN_BATCH = 250

log: structlog.stdlib.BoundLogger = structlog.get_logger("backup")


@dataclass(slots=True, kw_only=True)
class BackupFallback:
    """Restores files from the backup as a last resort, for this node and the whole cluster."""

    open: Callable[[], Repository]
    data: Path
    cluster: str
    node: str
    state: Callable[[], ClusterState]
    blobs: BlobStore
    fetch_from_peers: Callable[[str], Awaitable[object]]
    unreachable: Callable[[], AbstractSet[str]]
    disk_is_full: Callable[[], bool]
    propose: Callable[[Command], Awaitable[object]]
    clock: Clock
    blocking: BlockingRunner
    recovered: int = 0
    pending: bool = False
    _retry_at: dict[str, float] = field(default_factory=dict[str, float])

    async def fetch(self, sha256: str) -> None:
        """Fetch a file from a peer, or else from the backup. Raises `BlobError`.

        The peers' error, which may declare the file lost, propagates only if the backup is
        reachable and has no intact copy either.
        """
        try:
            await self.fetch_from_peers(sha256)
        except BlobError:
            if not await self._recover(sha256):
                raise

    async def run(self, reporter: LoopReporter) -> None:
        """Recover lost files until cancelled."""
        reporter.ready()
        while True:
            await self.recover_lost_files(reporter)
            await self.clock.sleep(POLL_INTERVAL_S)

    async def recover_lost_files(self, reporter: LoopReporter) -> None:
        """Download the needed files that no reachable node holds, and report the new replicas."""
        lost, now, error = await self._find_lost_files(), self.clock.now(), ""
        self._retry_at = {sha256: at for sha256, at in self._retry_at.items() if at > now}
        due = [file for file in lost if file.sha256 not in self._retry_at]
        self.pending = bool(due)
        for done, file in enumerate(due):
            progress = f"Recovering {plural(len(due) - done, 'file')}"
            reporter.report(reason=error or progress, healthy=False)
            try:
                if file.kind == "shard" and self.disk_is_full():
                    raise BlobError("Cannot recover games from the backup: the disk is nearly full")
                if not await self._recover(file.sha256):
                    self._retry_at[file.sha256] = self.clock.now() + RETRY_ABSENT_S
                elif self.node not in file.holders:
                    with self.clock.move_on_after(
                        REPORT_TIMEOUT_S
                    ):  # replication reports it otherwise
                        await self.propose(
                            ReportFiles(node=self.node, has=(file.sha256,), lacks=())
                        )
            except BlobError as failure:
                error = str(failure)
                await trio.lowlevel.checkpoint()
        self.pending = bool(error)
        absent = sum(file.sha256 in self._retry_at for file in lost)
        summary = "No files are lost"
        if absent:
            summary = f"{plural(absent, 'lost file')} {is_or_are(absent)} not in the backup"
        problem = kinds.BACKUP_RECOVERY_BLOCKED.build(error) if error else None
        reporter.report({"recovered": self.recovered}, error or summary, problem=problem)

    async def _find_lost_files(self) -> list[NeededFile]:
        state, excluded = self.state(), {self.node, *self.unreachable()}
        candidates: list[NeededFile] = []
        for number, file in enumerate(state.needed_files()):
            if not state.has_reachable_holder(file.holders, excluded):
                candidates.append(file)
            if number % SCAN_BATCH == 0:
                await trio.lowlevel.checkpoint()
        if not candidates:
            return []
        local = await self.blocking(self.blobs.hashes)
        return [file for file in candidates if file.sha256 not in local]

    async def _recover(self, sha256: str) -> bool:
        try:
            found = await self.blocking(partial(self._download, sha256))
        except (BackupError, OSError) as error:
            raise BlobError(f"Cannot recover {sha256[:12]} from the backup: {error}") from error
        if found:
            self.recovered += 1
            log.warning("recovered a file from the backup", sha256=sha256)
        return found

    def _download(self, sha256: str) -> bool:
        repository = self.open()
        try:
            repository.download(sha256, self.blobs)
        except ObjectLostError:
            # An empty mount point does not prove that the file is lost.
            receipt = read_receipt(self.data, repository.location, self.cluster)
            check_destination(self.data, receipt, repository.snapshots(), repository.find_files)
            return False
        return True
