"""Stop an ephemeral worker that costs money without doing useful work."""

from collections.abc import Callable
from dataclasses import dataclass

from ringrift.base.format import format_duration
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.node.runtime.settings import WorkerSettings

POLL_INTERVAL_S = 1.0


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkerActivity:
    """What the backstop observes on a node.

    Attributes:
        is_ephemeral: Whether the node is an ephemeral non-voter. Other nodes never exit.
        has_leader: Whether it is in contact with a leader.
        has_jobs: Whether it holds a claim. Offline self-play does not count.
        has_sole_replicas: Whether a required file may exist only on this node.
    """

    is_ephemeral: bool
    has_leader: bool
    has_jobs: bool
    has_sole_replicas: bool


class SpendingBackstop:
    """Applies `worker.exit_when_idle_s` and `worker.exit_without_leader_s`."""

    def __init__(self, settings: WorkerSettings, now: float) -> None:
        self._settings = settings
        self._busy_at = self._leader_at = now

    @property
    def is_enabled(self) -> bool:
        return bool(self._settings.exit_when_idle_s or self._settings.exit_without_leader_s)

    def find_exit_reason(self, activity: WorkerActivity, now: float) -> str | None:
        """Record an observation, and return why the node should exit, if it should.

        An idle node waits until its files are replicated. A node without a leader cannot, so it
        relies on the uploads that every graceful stop attempts.
        """
        if activity.has_jobs or not activity.has_leader:  # No work can be claimed without a leader.
            self._busy_at = now
        if activity.has_leader:
            self._leader_at = now
        if not activity.is_ephemeral:
            return None
        idle_s, leaderless_s = self._settings.exit_when_idle_s, self._settings.exit_without_leader_s
        if 0 < leaderless_s <= now - self._leader_at:
            return f"no leader for {format_duration(leaderless_s)} (worker.exit_without_leader_s)"
        if 0 < idle_s <= now - self._busy_at and not activity.has_sole_replicas:
            return f"idle for {format_duration(idle_s)} (worker.exit_when_idle_s)"
        return None

    async def run(
        self,
        observe: Callable[[], WorkerActivity],
        stop: Callable[[str], None],
        clock: Clock,
        reporter: LoopReporter,
    ) -> None:
        """Watch the node until cancelled, and call `stop` with the reason when it should exit."""
        while True:
            activity = observe()
            if (reason := self.find_exit_reason(activity, clock.now())) is not None:
                stop(reason)
            state = "watching" if activity.is_ephemeral else "inactive: not an ephemeral non-voter"
            reporter.report({"idle_s": round(clock.now() - self._busy_at)}, reason or state)
            await clock.sleep(POLL_INTERVAL_S)
