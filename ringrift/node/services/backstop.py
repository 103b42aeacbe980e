"""Stop an ephemeral worker that costs money without doing useful work."""

from dataclasses import dataclass

from ringrift.base.format import format_duration
from ringrift.node.context import NodeContext
from ringrift.node.lifecycle.restarts import EXIT_STOPPED
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.node.services.replication import ReplicationService
from ringrift.node.worker.worker import Worker
from ringrift.settings.schema import WorkerSettings

POLL_INTERVAL_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerActivity:
    """What the backstop observes on a node.

    Attributes:
        is_ephemeral: Whether the node is an ephemeral non-voter. Other nodes never exit.
        has_leader: Whether it is in contact with a leader.
        has_jobs: Whether it holds a claim. Offline self-play does not count.
        has_files_at_risk: Whether a required file would be lost with this node's disk.
    """

    is_ephemeral: bool
    has_leader: bool
    has_jobs: bool
    has_files_at_risk: bool


class SpendingBackstop:
    """Applies `worker.exit_when_idle_s` and `worker.exit_without_leader_s`."""

    def __init__(self, settings: WorkerSettings, now: float) -> None:
        self._settings = settings
        self.busy_at = self._leader_at = now

    def find_exit_reason(self, activity: WorkerActivity, now: float) -> str | None:
        """Record an observation, and return why the node should exit, if it should.

        An idle node waits until its files are replicated. A node without a leader cannot, so it
        relies on the uploads that every graceful stop attempts.
        """
        if activity.has_jobs or not activity.has_leader:  # No work can be claimed without a leader.
            self.busy_at = now
        if activity.has_leader:
            self._leader_at = now
        if not activity.is_ephemeral:
            return None
        idle_s = self._settings.exit_when_idle_s
        leaderless_s = self._settings.exit_without_leader_s
        if 0 < leaderless_s <= now - self._leader_at:
            return f"no leader for {format_duration(leaderless_s)} (worker.exit_without_leader_s)"
        if 0 < idle_s <= now - self.busy_at and not activity.has_files_at_risk:
            return f"idle for {format_duration(idle_s)} (worker.exit_when_idle_s)"
        return None


class BackstopService(Service):
    """Stops the node when `SpendingBackstop` finds a reason. Both of its limits are optional."""

    def __init__(self, node: NodeContext, worker: Worker, replication: ReplicationService) -> None:
        self._node = node
        self._worker = worker
        self._replication = replication
        settings = node.settings.worker
        self._backstop = SpendingBackstop(settings, node.awake_clock.now())
        loop = Loop("backstop", "idle shutdown", self._run, POLL_INTERVAL_S)
        super().__init__(
            [loop] if settings.exit_when_idle_s or settings.exit_without_leader_s else []
        )

    async def _run(self, reporter: LoopReporter) -> None:
        clock = self._node.awake_clock
        while True:
            activity = self._observe()
            if (reason := self._backstop.find_exit_reason(activity, clock.now())) is not None:
                self._node.exit.request(EXIT_STOPPED, reason)
            state = "watching" if activity.is_ephemeral else "inactive: not an ephemeral non-voter"
            reporter.report(
                {"idle_s": round(clock.now() - self._backstop.busy_at)}, reason or state
            )
            await clock.sleep(POLL_INTERVAL_S)

    def _observe(self) -> WorkerActivity:
        node = self._node
        row = node.state().members.rows.get(node.me)
        is_ephemeral = node.settings.node.ephemeral or (row is not None and row.ephemeral)
        return WorkerActivity(
            is_ephemeral=is_ephemeral and not node.identity.votes,
            has_leader=node.replica.leader_id is not None,
            has_jobs=bool(self._worker.claims()),
            has_files_at_risk=bool(self._replication.scanner.count_files_at_risk()),
        )
