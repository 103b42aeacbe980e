"""Upload the files that would become unavailable when this node stops."""

from collections.abc import Awaitable, Callable, Iterator
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import structlog
import trio

from ringrift.node.data.placement import is_ephemeral
from ringrift.node.data.push import Pusher
from ringrift.node.data.stranded import StrandedData
from ringrift.node.data.transfer import locate_blob
from ringrift.node.raft.replica import ReplicaError
from ringrift.node.runtime.clock import BlockingRunner, Clock
from ringrift.node.state.commands import Command, ReportFiles
from ringrift.node.state.files import NeededFile
from ringrift.node.state.state import ClusterState

MAX_CONCURRENT_UPLOADS = 3
RETRY_INTERVAL_S = 1.0
POLL_INTERVAL_S = 0.1
EARLY_REPORT_INTERVAL_S = 5.0
MIN_UPLOAD_TIME_S = 5.0
"""Time allowed for uploads even if jobs used the whole grace period."""
RECORD_TIMEOUT_S = 8.0
"""Time to wait for uploads to be recorded as replicas.

This exceeds the pause between replication rounds, because older nodes report only during a round.
"""
FILES_PER_CHECKPOINT = 250

log: structlog.stdlib.BoundLogger = structlog.get_logger("blobs")


def list_durable_peers(state: ClusterState, me: str) -> set[str]:
    """Return peers that accept connections, excluding ephemeral nodes unless all are ephemeral."""
    others = [row for row in state.members.nodes() if row.id != me and row.reach.inbound]
    return {row.id for row in others if not is_ephemeral(row)} or {row.id for row in others}


@dataclass(slots=True)
class Evacuation:
    """Uploads this node's files to its peers during shutdown.

    Attributes:
        may_vanish: Whether this node may never return. Such a node also uploads files whose other
            replicas are offline, and retries sole copies for the whole grace period.
        running: Returns the peers that are alive and not shutting down.
        voter_stopped: Returns whether a voter announced its own shutdown.
        unregistered: Returns finished shards that have not been submitted. May block.
        report: Reports stranded data to the operator. May block.
    """

    me: str
    state: Callable[[], ClusterState]
    pusher: Pusher
    propose: Callable[[Command], Awaitable[object]]
    may_vanish: bool
    running: Callable[[], AbstractSet[str]]
    voter_stopped: Callable[[], bool]
    has_leader: Callable[[], bool]
    unregistered: Callable[[], tuple[Path, ...]]
    report: Callable[[StrandedData], None]
    clock: Clock
    blocking: BlockingRunner
    _uploaded: set[str] = field(default_factory=set[str])

    async def run(self, stop_jobs: Callable[[], Awaitable[None]], grace_s: float) -> StrandedData:
        """Upload files during and after `stop_jobs`, then report and return any stranded data."""
        deadline = self.clock.now() + grace_s
        jobs_stopped, finished = trio.Event(), trio.Event()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._evacuate, jobs_stopped, finished)
            nursery.start_soon(self._report_early, deadline)
            await stop_jobs()
            jobs_stopped.set()
            with self.clock.move_on_after(max(deadline - self.clock.now(), MIN_UPLOAD_TIME_S)):
                await finished.wait()
            nursery.cancel_scope.cancel()
        return await self._report()

    async def _report_early(self, deadline: float) -> None:
        """Report stranded data early if uploads are failing or the deadline is near.

        The process may receive SIGKILL before it can write the final report.
        """
        while True:
            await self.clock.sleep(EARLY_REPORT_INTERVAL_S)
            failing = self.pusher.last_error or not self.pusher.targets()
            if failing or deadline - self.clock.now() <= EARLY_REPORT_INTERVAL_S:
                await self._report()

    async def _report(self) -> StrandedData:
        durable = list_durable_peers(self.state(), self.me)
        if not durable and not self.may_vanish:
            return (
                StrandedData()
            )  # This is the cluster's only storage, so sole copies are expected.
        if not self.pusher.targets():
            reason = "no running peer is available to receive uploads"
        else:
            reason = self.pusher.last_error or "uploads need longer than worker.stop_grace_s"
        stranded = StrandedData(
            files=tuple(await self._list_files_missing_from(durable)),
            unregistered=await self.blocking(self.unregistered),
            unrecorded=self._list_unrecorded_uploads(),
            reason=reason,
        )
        await self.blocking(lambda: self.report(stranded))
        return stranded

    async def _evacuate(self, jobs_stopped: trio.Event, finished: trio.Event) -> None:
        await self._upload_round()
        await jobs_stopped.wait()
        await self._upload_round()
        while await self._should_retry():
            await self.clock.sleep(RETRY_INTERVAL_S)
            await self._upload_round()
        with self.clock.move_on_after(RECORD_TIMEOUT_S):
            await self._wait_until_recorded()
        finished.set()

    async def _should_retry(self) -> bool:
        durable = list_durable_peers(self.state(), self.me)
        cluster_stopped = self.voter_stopped() and not self.pusher.targets()
        if not self.may_vanish or not durable or cluster_stopped:
            return False
        return bool(await self._list_files_missing_from(durable))

    async def _upload_round(self) -> None:
        if not self.pusher.targets():
            return
        durable = list_durable_peers(self.state(), self.me)
        safe = durable & self.running() if self.may_vanish else durable
        files = await self._list_files_missing_from(safe)
        if not files:
            return
        log.info("uploading files before shutdown", files=len(files))
        sole_copies_first = sorted(files, key=lambda file: not durable.isdisjoint(file.holders))
        queue = iter(sole_copies_first)
        async with trio.open_nursery() as nursery:
            for _ in range(MAX_CONCURRENT_UPLOADS):
                nursery.start_soon(self._upload, queue)

    async def _upload(self, queue: Iterator[NeededFile]) -> None:
        for file in queue:
            if await self.pusher.try_push(file.sha256):
                self._uploaded.add(file.sha256)
            elif not self.pusher.targets():
                return

    async def _list_files_missing_from(self, nodes: AbstractSet[str]) -> list[NeededFile]:
        """List needed local files that none of `nodes` holds and that were not uploaded."""
        local = await self.blocking(self.pusher.store.hashes)
        files: list[NeededFile] = []
        for number, file in enumerate(self.state().needed_files(), start=1):
            pending = file.sha256 in local and file.sha256 not in self._uploaded
            if pending and nodes.isdisjoint(file.holders):
                files.append(file)
            if number % FILES_PER_CHECKPOINT == 0:
                await trio.lowlevel.checkpoint()
        return files

    def _list_unrecorded_uploads(self) -> tuple[str, ...]:
        state = self.state()
        others = {row.id for row in state.members.nodes()} - {self.me}
        return tuple(
            sha256
            for sha256 in sorted(self._uploaded)
            if others.isdisjoint(locate_blob(state, sha256).holders)
        )

    async def _wait_until_recorded(self) -> None:
        if not self._list_unrecorded_uploads() or not self.state().shared_features.replica_tracking:
            return
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._wake_receivers)
            while self._list_unrecorded_uploads() and self.has_leader() and self.pusher.targets():
                await self.clock.sleep(POLL_INTERVAL_S)
            nursery.cancel_scope.cancel()

    async def _wake_receivers(self) -> None:
        # Any log entry starts a replication round, in which older nodes report their new files.
        with suppress(ReplicaError):
            await self.propose(ReportFiles(node=self.me))
