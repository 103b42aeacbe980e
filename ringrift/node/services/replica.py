"""Run the Raft replica, and wake the loops that wait for state changes."""

import dataclasses
from contextlib import suppress

import structlog
import trio

from ringrift.cluster.state.commands import ExpireSession
from ringrift.cluster.state.formats import FormatError
from ringrift.node.context import NodeContext
from ringrift.node.health.observed import Observation
from ringrift.node.lifecycle.restarts import EXIT_REFUSED
from ringrift.node.raft.autopilot import find_surplus_session
from ringrift.node.raft.replica import FeedBehindError, ReplicaError
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.log_reserve import LogReserve
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.wire.events import StateRepaired
from ringrift.wire.problems import kinds
from ringrift.wire.views import MetricValue

REPORT_INTERVAL_S = 1.0
REFILL_INTERVAL_S = 60.0

log: structlog.stdlib.BoundLogger = structlog.get_logger("replica")


class ReplicaRunner(Service):
    """Runs the Raft replica, and records each change of its state or leader as activity."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._replica = node.replica
        self._clock = node.clock
        self._applied_at: float | None = None
        self._leader_id: str | None = None
        super().__init__(
            [
                Loop(
                    "replica", "Raft replica", self._run_replica, REPORT_INTERVAL_S, essential=True
                ),
                Loop("feed", "Raft log feed", self._follow_log),
            ]
        )

    def add_to_status(self, observed: Observation) -> Observation:
        if self._applied_at is None:
            return observed
        return dataclasses.replace(observed, applied_age_s=self._clock.now() - self._applied_at)

    async def _run_replica(self, reporter: LoopReporter) -> None:
        try:
            async with trio.open_nursery() as nursery:
                if isinstance(self._replica, Voter):
                    reserve = LogReserve(self._node.paths.reserve)
                    self._replica.release_space = reserve.release
                    nursery.start_soon(self._refill, reserve)
                await nursery.start(self._replica.run)
                if isinstance(self._replica, Voter):
                    self._replica.on_leader_change = self._check_leader
                    self._replica.is_idle = self._node.activity.is_idle
                    nursery.start_soon(self._close_surplus_sessions, self._replica)
                while True:
                    self._check_leader()  # An observer forgets a silent leader without an event.
                    self._report(reporter)
                    await self._clock.sleep(REPORT_INTERVAL_S)
        except* FormatError as errors:
            self._node.exit.request(EXIT_REFUSED, str(errors.exceptions[0]))

    async def _refill(self, reserve: LogReserve) -> None:
        while True:
            try:
                await self._node.blocking(reserve.refill)
            except OSError as error:
                log.warning("cannot reserve disk space for the Raft log", reason=str(error))
            await self._clock.sleep(REFILL_INTERVAL_S)

    def _check_leader(self) -> None:
        if self._replica.leader_id != self._leader_id:
            self._leader_id = self._replica.leader_id
            self._node.activity.record_change()

    async def _close_surplus_sessions(self, voter: Voter) -> None:
        """Make room for the leader's session, without which no other loop can propose."""
        while not voter.state.features.session_limits:
            if voter.leader_id == voter.node_id and (session := find_surplus_session(voter.state)):
                # The request is made in the session that it closes.
                seq = max((cached.seq for cached in session.kept), default=session.floor) + 1
                command = ExpireSession(session=session.id, last_index=session.last_index)
                with suppress(ReplicaError):
                    await voter.commit(session.id, seq, command)
            await self._clock.sleep(REPORT_INTERVAL_S)

    def _report(self, reporter: LoopReporter) -> None:
        replica = self._replica
        metrics: dict[str, MetricValue] = {"index": replica.applied_index, "term": replica.term}
        if not isinstance(replica, Voter):
            reporter.report({**metrics, "behind": replica.lag}, "following the voters")
            return
        metrics["lost_messages"] = replica.dropped_messages
        if replica.disk_is_full:
            reporter.report(
                metrics, "the disk is full, so the Raft log cannot be written", healthy=False
            )
        elif replica.snapshot_error is not None:
            reporter.report(
                metrics, problem=kinds.SNAPSHOT_UNREADABLE.build(replica.snapshot_error)
            )
        else:
            reporter.report(metrics, "voting")

    async def _follow_log(self, reporter: LoopReporter) -> None:
        reporter.ready("following the log")
        cursor = self._replica.feed(self._replica.applied_index)
        while True:
            try:
                batch = await cursor.next_batch()
            except FeedBehindError:  # The state was replaced by a snapshot.
                cursor = self._replica.feed(self._replica.applied_index)
                batch = []
            self._notify(reporter, cursor.index)
            for event in (event for applied in batch for event in applied.events):
                if isinstance(event, StateRepaired):
                    log.warning(event.summary())

    def _notify(self, reporter: LoopReporter, index: int) -> None:
        self._applied_at = self._clock.now()
        self._node.activity.record_change()
        reporter.report({"index": index})
