"""Build and cache the status and model views in the background, outside request handlers."""

from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from ringrift.node.api.views import ProcessInfo, build_status_view
from ringrift.node.health.changes import StatusChangeDetector
from ringrift.node.health.observed import Observation
from ringrift.node.health.problems import ProblemTracker
from ringrift.node.health.reachability import Reachability
from ringrift.node.raft.replica import Replica
from ringrift.node.rating_tracker import RatingTracker
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.events import AnyEvent
from ringrift.wire.views import ModelsView, StatusView

POLL_INTERVAL_S = 0.1
"""The polling interval for leader changes, which trigger an immediate rebuild."""
MAX_AGE_S = 30.0
"""Seconds that an update may be overdue before the cached status is considered stale."""


@dataclass(slots=True)
class ViewCache:
    """The latest status and model views, which are None until they are first built.

    Changes between two status views are published as events.
    """

    replica: Replica
    process: ProcessInfo
    observe: Callable[[], Observation]
    clock: Clock
    interval_s: float
    ratings: RatingTracker
    publish: Callable[[AnyEvent], object]
    status: StatusView | None = None
    problems: ProblemTracker = field(default_factory=ProblemTracker)
    changes: StatusChangeDetector = field(default_factory=StatusChangeDetector)
    _built_at: float | None = None

    @property
    def models(self) -> ModelsView | None:
        return self.ratings.models

    @property
    def models_tag(self) -> str:
        """The ETag of `models`. It includes the time because containers reuse process IDs."""
        return f'"{self.process.pid}-{self.models and self.models.at}-{self.ratings.revision}"'

    @property
    def is_stale(self) -> bool:
        """Whether `status` has stopped being updated."""
        built_at = self._built_at
        return built_at is not None and self.clock.now() - built_at > self.interval_s + MAX_AGE_S

    async def run(self, pulse: LoopReporter) -> None:
        pulse.ready()
        while self.models is None:
            await self.clock.sleep(POLL_INTERVAL_S)
        reachability = Reachability(self.interval_s)
        while True:
            started = self.clock.now()
            state = self.replica.state
            observed = reachability.update(state, self.observe(), started)
            problems = self.problems.update(state, observed, started)
            await trio.lowlevel.checkpoint()  # The steps before and after can each take 20 ms.
            self.status = build_status_view(state, self.models, self.process, observed, problems)
            self._built_at = started
            for event in self.changes.detect(self.status, self.problems.active):
                self.publish(event)
            pulse.report({"build_ms": round(1000 * (self.clock.now() - started), 2)})
            await self._wait_for_rebuild(observed.leader_id)

    async def _wait_for_rebuild(self, leader: str | None) -> None:
        """Wait until the next rebuild is due or the leader changes."""
        due_at = self.clock.now() + self.interval_s
        while self.replica.leader_id == leader and (remaining := due_at - self.clock.now()) > 0:
            await self.clock.sleep(min(remaining, POLL_INTERVAL_S))
