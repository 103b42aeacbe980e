"""Upload the files that would become unavailable when this node stops."""

from collections.abc import Awaitable, Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import structlog
import trio

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.cluster.state.commands import Command, ReportFiles
from ringrift.cluster.state.files import NeededFile
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.departure import DepartureRule, explain_obstacle
from ringrift.node.data.placement import is_ephemeral
from ringrift.node.data.push import Pusher
from ringrift.node.data.stranded import StrandedData
from ringrift.node.data.transfer import locate_blob
from ringrift.node.raft.replica import ReplicaError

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


@dataclass(slots=True)
class Evacuation:
    """Uploads this node's files to its peers during shutdown.

    Attributes:
        may_vanish: Whether this node may never return. It then retries for the whole grace period.
        running: Returns the peers that are alive and not shutting down.
        full: Returns the nodes whose disks are full.
        backed_up: Returns the files in a backup that outlives this machine.
        confirm: Returns those of the given keepers that confirm their copies of a node's files.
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
    full: Callable[[], AbstractSet[str]]
    backed_up: Callable[[], AbstractSet[str]]
    confirm: Callable[[str, Iterable[str]], Awaitable[AbstractSet[str]]]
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
        stranded = await self._find_stranded()
        await self.blocking(partial(self.report, stranded))
        return stranded

    async def _report_early(self, deadline: float) -> None:
        """Report stranded data early if uploads are failing or the deadline is near.

        The process may receive SIGKILL before it can write the final report.
        """
        while True:
            await self.clock.sleep(EARLY_REPORT_INTERVAL_S)
            failing = self.pusher.last_error or not self.pusher.targets()
            is_due = failing or deadline - self.clock.now() <= EARLY_REPORT_INTERVAL_S
            # An empty report would release the disk while jobs may still add files.
            if is_due and (stranded := await self._find_stranded()):
                await self.blocking(partial(self.report, stranded))

    async def _find_stranded(self) -> StrandedData:
        if self._build_rule().is_alone:
            return StrandedData()
        return StrandedData(
            files=tuple(await self._list_files_at_risk()),
            unregistered=await self.blocking(self.unregistered),
            reason=self._explain_failure(),
        )

    def _explain_failure(self) -> str:
        if obstacle := explain_obstacle(self.state(), self._build_rule(), self.me):
            return f"no other node can take over; {obstacle}"
        if self._list_unrecorded_uploads():
            return "the cluster has not recorded the uploads"
        return self.pusher.last_error or "no node confirmed a copy within worker.stop_grace_s"

    async def _evacuate(self, jobs_stopped: trio.Event, finished: trio.Event) -> None:
        await self._upload_round()
        await jobs_stopped.wait()
        await self._upload_and_record()
        while await self._should_retry():
            await self.clock.sleep(RETRY_INTERVAL_S)
            self._uploaded.clear()  # The receiver may have begun to drain or stop.
            await self._upload_and_record()
        finished.set()

    async def _upload_and_record(self) -> None:
        await self._upload_round()
        with self.clock.move_on_after(RECORD_TIMEOUT_S):
            await self._wait_until_recorded()

    async def _should_retry(self) -> bool:
        others = [row for row in self.state().members.nodes() if row.id != self.me]
        has_storage = any(row.reach.inbound and not is_ephemeral(row) for row in others)
        cluster_stopped = self.voter_stopped() and not self.pusher.targets()
        if not self.may_vanish or not has_storage or cluster_stopped:
            return False
        return bool(await self._list_files_at_risk())

    async def _upload_round(self) -> None:
        if not self.pusher.targets():
            return
        files = [it for it in await self._list_files_at_risk() if it.sha256 not in self._uploaded]
        if not files:
            return
        log.info("uploading files before shutdown", files=len(files))
        queue = iter(sorted(files, key=lambda file: len(file.holders)))
        async with trio.open_nursery() as nursery:
            for _ in range(MAX_CONCURRENT_UPLOADS):
                nursery.start_soon(self._upload, queue)

    async def _upload(self, queue: Iterator[NeededFile]) -> None:
        for file in queue:
            if await self.pusher.try_push(file.sha256):
                self._uploaded.add(file.sha256)
            elif not self.pusher.targets():
                return

    def _build_rule(self) -> DepartureRule:
        state = self.state()
        stopped = state.members.rows.keys() - self.running()
        return DepartureRule.from_state(state, stopped, self.full(), self.backed_up())

    async def _list_files_at_risk(self) -> list[NeededFile]:
        """List the needed files on this node that would be lost with its disk."""
        local = await self.blocking(self.pusher.store.hashes)
        files = await _select(self.state().needed_files(), lambda file: file.sha256 in local)
        rule = self._build_rule()
        keepers = rule.keepers & {holder for file in files for holder in file.holders}
        rule = rule.restrict(await self.confirm(self.me, keepers) | (rule.keepers - keepers))
        return await _select(files, lambda file: not rule.protects(file, self.me))

    def _list_unrecorded_uploads(self) -> list[str]:
        state = self.state()
        receivers = {node for node, _ in self.pusher.targets()}
        # An upload goes to a keeper if there is one, whichever other nodes hold the file.
        receivers = receivers & self._build_rule().keepers or receivers
        return [it for it in self._uploaded if receivers.isdisjoint(locate_blob(state, it).holders)]

    async def _wait_until_recorded(self) -> None:
        if not self._list_unrecorded_uploads():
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


async def _select(
    files: Iterable[NeededFile], condition: Callable[[NeededFile], bool]
) -> list[NeededFile]:
    selected: list[NeededFile] = []
    for number, file in enumerate(files, start=1):
        if condition(file):
            selected.append(file)
        if number % FILES_PER_CHECKPOINT == 0:
            await trio.lowlevel.checkpoint()
    return selected
