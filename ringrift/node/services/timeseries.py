"""Record cluster metrics for the dashboard's graphs.

The last 24 hours are stored in the history in five-minute steps, and the last hour is kept in
memory in ten-second steps. Game counts come from the history. The other series are this node's own
samples, which rely on gossip for other nodes.
"""

import sys
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from statistics import fmean

import trio
from starlette.requests import Request
from starlette.responses import Response

from ringrift.node.api.cache import ViewCache
from ringrift.node.context import NodeContext
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.wire.events import WorkCompleted, WorkFailed
from ringrift.wire.http.requests import json_response
from ringrift.wire.views import DayView, StatusView


@dataclass(frozen=True, slots=True)
class Period:
    """A span of `steps` equal intervals. Steps are numbered from the Unix epoch."""

    step_ms: int
    steps: int


DAY = Period(300_000, 288)
HOUR = Period(10_000, 360)
SAMPLE_INTERVAL_S = HOUR.step_ms / 1000
MAX_EVENT_AGE_S = 300.0
"""Older events are being replayed after a disconnection, and do not count towards current rates."""

# The history stores these series names. Those that end in a space are prefixes.
HEALTH = "health"
RESILIENCE = "resilience"
GAMES_PER_S = "games_per_s"
LOAD = "load "
GPU_LOAD = "gpu "
WORK = "work "
_OUTCOME_BY_EVENT = {
    str(WorkCompleted.__struct_config__.tag): "completed",
    str(WorkFailed.__struct_config__.tag): "failed",
}


class StepAverager:
    """An accumulator that averages the readings of each time step."""

    def __init__(self) -> None:
        self._current_step = 0
        self._readings: dict[str, list[float]] = {}

    def add(self, step: int, readings: Mapping[str, float]) -> tuple[int, dict[str, float]]:
        """Add readings for `step`.

        Returns:
            The step of the previous call and its means. The means are empty if the step has not
            changed.
        """
        completed: tuple[int, dict[str, float]] = (self._current_step, {})
        if step != self._current_step:
            completed = (
                self._current_step,
                {name: fmean(values) for name, values in self._readings.items()},
            )
            self._current_step = step
            self._readings = {}
        for name, value in readings.items():
            self._readings.setdefault(name, []).append(value)
        return completed


def extract_readings(status: StatusView) -> dict[str, float]:
    """Return the current value of each series that the status provides, omitting unknown values."""
    readings: dict[str, float | None] = {
        HEALTH: None if status.health is None else status.health.score,
        RESILIENCE: None if status.resilience is None else status.resilience.score,
        GAMES_PER_S: status.games_per_s,
        WORK + "running": status.work_counts.get("claimed"),
        WORK + "pending": status.work_counts.get("pending"),
    }
    for node in status.nodes:
        if node.alive and node.cpu_percent is not None:
            readings[LOAD + node.id] = node.cpu_percent / 100
        if node.alive and node.gpus_busy_percent:
            readings[GPU_LOAD + node.id] = fmean(node.gpus_busy_percent) / 100
    # An hour of samples is kept in memory, so they share their names.
    return {sys.intern(name): value for name, value in readings.items() if value is not None}


def build_view(
    period: Period,
    end: int,
    games: Iterable[tuple[str, int, int]],
    values: Iterable[tuple[str, int, float]],
) -> DayView:
    """Build the view of the period before step `end`. Rows outside the period are ignored.

    Args:
        period: The length and number of steps.
        end: The first step that is excluded.
        games: Rows of (configuration, step, game count).
        values: Rows of (series name, step, value).
    """
    first = end - period.steps
    game_counts: defaultdict[str, list[int]] = defaultdict(lambda: [0] * period.steps)
    for config, step, count in games:
        if first <= step < end:
            game_counts[config][step - first] += count
    series: defaultdict[str, list[float | None]] = defaultdict(lambda: [None] * period.steps)
    for name, step, value in values:
        if first <= step < end:
            # A game on a large board can take many minutes.
            series[name][step - first] = round(value, 6 if name == GAMES_PER_S else 3)

    def select(prefix: str) -> dict[str, tuple[float | None, ...]]:
        names = (name for name in series if name.startswith(prefix))
        return {name.removeprefix(prefix): tuple(series[name]) for name in names}

    return DayView(
        at=end * period.step_ms / 1000,
        step_s=period.step_ms // 1000,
        games={config: tuple(counts) for config, counts in game_counts.items()},
        health=tuple(series[HEALTH]),
        load=select(LOAD),
        gpu_load=select(GPU_LOAD),
        games_per_s=tuple(series[GAMES_PER_S]),
        resilience=tuple(series[RESILIENCE]),
        work={
            name: tuple(series[WORK + name])
            for name in ("running", "pending", *_OUTCOME_BY_EVENT.values())
        },
    )


class TimeSeries(Service):
    """The background loop that samples the cluster status, and the routes that serve the series.

    Views are built in the database thread, because one takes 0.1 s for 200 nodes.
    """

    def __init__(self, node: NodeContext, views: ViewCache) -> None:
        self._views = views
        self._recorder = node.recorder
        self._clock = node.clock
        self._samples: deque[tuple[int, dict[str, float]]] = deque(maxlen=HOUR.steps)

        async def day(request: Request) -> Response:
            """Return games, load, work and health for the last 24 hours as a `DayView`."""
            return json_response(await self.read_day())

        async def hour(request: Request) -> Response:
            """Return the last hour in ten-second steps as a `DayView`."""
            return json_response(await self.read_hour())

        super().__init__(
            [Loop("day", "metric history", self.run, SAMPLE_INTERVAL_S)],
            [
                ApiRoute("GET", "/day", day, Access.LOOPBACK),
                ApiRoute("GET", "/hour", hour, Access.LOOPBACK),
            ],
        )

    async def read_day(self) -> DayView:
        """Return the last 24 hours, excluding the current, incomplete step."""
        end = self._current_step(DAY)
        history = self._recorder.history
        return await self._recorder.execute(
            lambda: build_view(DAY, end, *history.read_series(end - DAY.steps, end, DAY.step_ms))
        )

    async def read_hour(self) -> DayView:
        """Return the last hour. Only game counts are available from before this node started."""
        end = self._current_step(HOUR)
        samples = list(self._samples)
        if samples and samples[-1][0] == end - 2:
            end -= 1  # The step that just ended is about to be sampled.

        def build() -> DayView:
            shards = self._recorder.history.list_games_since((end - HOUR.steps) * HOUR.step_ms)
            games = ((config, at_ms // HOUR.step_ms, count) for config, at_ms, count in shards)
            values = (
                (name, step, value) for step, sample in samples for name, value in sample.items()
            )
            return build_view(HOUR, end, games, values)

        return await self._recorder.execute(build)

    async def run(self, reporter: LoopReporter) -> None:
        """Take a sample at the end of each ten-second step, until cancelled."""
        outcomes = Counter[str]()
        means = StepAverager()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._count_outcomes, outcomes)
            while True:
                reporter.report()
                previous = self._current_step(HOUR)
                while (step := self._current_step(HOUR)) == previous:
                    await self._clock.sleep(SAMPLE_INTERVAL_S - self._seconds_into_step())
                hours = max(step - previous, 1) * SAMPLE_INTERVAL_S / 3600
                rates = {WORK + name: outcomes[name] / hours for name in _OUTCOME_BY_EVENT.values()}
                outcomes.clear()
                if (status := self._views.status) is not None:
                    readings = extract_readings(status) | rates
                    self._samples.append((step - 1, readings))
                    await self._store_means(means, readings)

    async def _count_outcomes(self, outcomes: Counter[str]) -> None:
        """Count finished work items from events, because the state keeps only recent items."""
        started_at = self._clock.wall_ms() / 1000
        with self._recorder.recorded.subscribe() as events:
            async for event in events:
                now = self._clock.wall_ms() / 1000
                # After a backward jump of the clock, the start time is in the future.
                oldest = max(started_at if started_at <= now else 0, now - MAX_EVENT_AGE_S)
                if event.name in _OUTCOME_BY_EVENT and event.at >= oldest:
                    outcomes[_OUTCOME_BY_EVENT[event.name]] += 1

    async def _store_means(self, means: StepAverager, readings: Mapping[str, float]) -> None:
        now = self._current_step(DAY)
        step, completed = means.add(now, readings)
        if completed:
            # A brief forward jump of the clock must not delete the stored data.
            first = min(step, now) - DAY.steps
            await self._recorder.execute(
                partial(self._recorder.history.store_means, step, completed, first, DAY.step_ms)
            )

    def _current_step(self, period: Period) -> int:
        return self._clock.wall_ms() // period.step_ms

    def _seconds_into_step(self) -> float:
        return self._clock.wall_ms() % HOUR.step_ms / 1000
