"""Build and cache the status and model views in the background, outside request handlers."""

import dataclasses
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import trio
from msgspec.structs import replace

from ringrift.base.clock import Clock
from ringrift.cluster.pipeline.selfplay.game_stats import GameStatsCache
from ringrift.node.api.rating_tracker import RatingTracker
from ringrift.node.api.views import ProcessInfo, build_status_view
from ringrift.node.health.changes import StatusChangeDetector
from ringrift.node.health.observed import Observation
from ringrift.node.health.problems import ProblemTracker
from ringrift.node.health.reachability import Reachability
from ringrift.node.raft.replica import Replica
from ringrift.node.runtime.activity import Activity
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.wire.events import AnyEvent
from ringrift.wire.views import ModelsView, StatusView

POLL_INTERVAL_S = 0.1
"""The polling interval for leader changes, which trigger an immediate rebuild."""
REBUILD_TIMEOUT_S = 0.25
"""The longest time that a request waits for a rebuild."""
IDLE_INTERVAL_S_PER_NODE = 0.06
"""Time between rebuilds that no client requests. It limits them to about 1% of a core.

Their cost grows with the number of nodes, so a cluster of up to eight is not delayed at all.
"""
MAX_IDLE_INTERVAL_S = 5.0
"""Limit on that time, because events and alerts are derived from the status."""
MAX_AGE_S = 30.0
"""Seconds that an update may be overdue before the cached status is considered stale."""


async def _yield_to_delayed_tasks() -> None:
    """Skip an event loop iteration. After one checkpoint, the caller could still run first."""
    await trio.lowlevel.checkpoint()
    await trio.lowlevel.checkpoint()


@dataclass(slots=True)
class ViewCache:
    """The latest status and model views, which are None until they are first built.

    Ratings are current only on the leader and after `watch_ratings`. Changes between two status
    views are published as events.

    Attributes:
        watch_peers: Speeds up the polling of other nodes, and returns whether it had to catch up.
        activity: Slows the rebuilds while the node is idle and ready. Clients that call
            `refresh` or `watch` still get a current status.
        turn: The lock that keeps controllers from running in the same event loop iteration.
        observed: The observation from which `status` was built.
    """

    replica: Replica
    process: ProcessInfo
    observe: Callable[[], Observation]
    clock: Clock
    interval_s: float
    ratings: RatingTracker
    publish: Callable[[AnyEvent], object]
    watch_peers: Callable[[], Awaitable[bool]] | None = None
    activity: Activity | None = None
    turn: trio.Lock = field(default_factory=trio.Lock)
    status: StatusView | None = None
    observed: Observation | None = None
    problems: ProblemTracker = field(default_factory=ProblemTracker)
    changes: StatusChangeDetector = field(default_factory=StatusChangeDetector)
    _built_at: float | None = None
    _is_resting: bool = False
    _wakeup: Wakeup = field(default_factory=Wakeup)
    _rebuild_requested: trio.Event = field(default_factory=trio.Event)
    _next_build: trio.Event = field(default_factory=trio.Event)

    def __post_init__(self) -> None:
        if self.activity is not None:
            self._wakeup = self.activity.create_timer()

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

    async def refresh(self) -> None:
        """Rebuild `status` for a client, if it is older than `interval_s` to save CPU time."""
        is_slowed = self._is_resting or self._compute_idle_interval_s() > self.interval_s
        if (
            is_slowed
            and self._built_at is not None
            and self.clock.now() - self._built_at > self.interval_s
        ):
            await self._request_rebuild()

    async def watch(self) -> None:
        """Note that a client is reading the views. After an idle period, bring them up to date."""
        if self.watch_peers is not None and await self.watch_peers() and self.status is not None:
            await self._request_rebuild()
        elif self._is_resting:
            await self.refresh()

    async def watch_ratings(self) -> None:
        """Note that a client is reading ratings. After an idle period, bring them up to date."""
        if self.status is None:
            return
        revision = self.ratings.revision
        await self.ratings.watch()
        if self.ratings.revision != revision:
            await self._request_rebuild()

    async def _request_rebuild(self) -> None:
        self._rebuild_requested.set()
        self._wakeup.notify()
        with self.clock.move_on_after(REBUILD_TIMEOUT_S):
            await self._next_build.wait()

    async def run(self, reporter: LoopReporter) -> None:
        reporter.ready()
        reachability = Reachability()
        game_stats = GameStatsCache()
        interval_s = self.interval_s
        while True:
            started = self.clock.now()
            built, self._next_build = self._next_build, trio.Event()
            self._rebuild_requested = trio.Event()
            # In a large cluster, each of these three steps can take 20 ms.
            async with self.turn:
                state = self.replica.state
                observed = reachability.update(state, self.observe(), started, interval_s)
                observed = dataclasses.replace(observed, game_stats=game_stats.summarize(state))
                await _yield_to_delayed_tasks()
                problems = self.problems.update(state, observed, started)
                await _yield_to_delayed_tasks()
                status = build_status_view(state, self.models, self.process, observed, problems)
            events = self.changes.detect(status, self.problems.active)
            self.status = replace(
                status,
                election_s=self.changes.election_s,
                election_percentiles_s=self.changes.compute_election_percentiles(),
            )
            self.observed, self._built_at = observed, started
            built.set()
            for event in events:
                self.publish(event)
            reporter.report({"build_ms": round(1000 * (self.clock.now() - started), 2)})
            self._is_resting = self._may_rest(status)
            if self._is_resting:
                interval_s = max(self.interval_s, MAX_IDLE_INTERVAL_S)
                with self.clock.move_on_after(interval_s):
                    await self._wakeup.wait(interval_s)
                # A change of leader ends the wait, so the leader was in place until now.
                self.changes.confirm_leader(self.clock.wall_ms() / 1000)
            else:
                interval_s = self._compute_idle_interval_s()
                await self._wait_for_rebuild(observed.leader_id, interval_s)

    def _may_rest(self, status: StatusView) -> bool:
        is_settled = status.readiness == "ready" and not any(it.silent for it in status.nodes)
        return is_settled and self.activity is not None and self.activity.is_idle()

    def _compute_idle_interval_s(self) -> float:
        nodes = 0 if self.status is None else len(self.status.nodes)
        return max(self.interval_s, min(nodes * IDLE_INTERVAL_S_PER_NODE, MAX_IDLE_INTERVAL_S))

    async def _wait_for_rebuild(self, leader: str | None, interval_s: float) -> None:
        """Wait until the next rebuild is due or requested, or the leader changes."""
        due_at = self.clock.now() + interval_s
        while self.replica.leader_id == leader and (remaining := due_at - self.clock.now()) > 0:
            if leader is not None:
                self.changes.confirm_leader(self.clock.wall_ms() / 1000)
            with self.clock.move_on_after(min(remaining, POLL_INTERVAL_S)):
                await self._rebuild_requested.wait()
                return
