"""Record 24 hours of cluster metrics in five-minute steps for the dashboard's graphs.

Game counts come from the history. Cluster health and CPU load are averages of this node's own
samples, which rely on gossip for other nodes.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from statistics import fmean

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route

from ringrift.node.data.history import Recorder
from ringrift.node.net.access import json_response
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.views import DayView, StatusView

STEP_MS, STEPS = 300_000, 288
SAMPLE_INTERVAL_S = 10.0
HEALTH, LOAD = "health", "load "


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
            self._current_step, self._readings = step, {}
        for name, value in readings.items():
            self._readings.setdefault(name, []).append(value)
        return completed


def extract_readings(status: StatusView) -> dict[str, float]:
    """Return the health score and CPU loads as fractions from 0 to 1, omitting unknown values."""
    loads = {LOAD + node.id: node.cpu_percent for node in status.nodes if node.alive}
    known = {name: load / 100 for name, load in loads.items() if load is not None}
    score = None if status.health is None else status.health.score
    return known if score is None else {**known, HEALTH: score}


def build_day_view(
    now: int, games: Iterable[tuple[str, int, int]], means: Iterable[tuple[str, int, float]]
) -> DayView:
    """Build the view of the 24 hours before step `now`.

    Args:
        now: The current step, which is excluded.
        games: Rows of (configuration, step, game count).
        means: Rows of (series name, step, mean).
    """
    first = now - STEPS
    game_counts: defaultdict[str, list[int]] = defaultdict(lambda: [0] * STEPS)
    for config, step, count in games:
        game_counts[config][step - first] = count
    series: defaultdict[str, list[float | None]] = defaultdict(lambda: [None] * STEPS)
    for name, step, mean in means:
        series[name][step - first] = round(mean, 3)
    health = tuple(series[HEALTH])
    del series[HEALTH]
    return DayView(
        at=now * STEP_MS / 1000,
        step_s=STEP_MS // 1000,
        games={config: tuple(counts) for config, counts in game_counts.items()},
        health=health,
        load={name.removeprefix(LOAD): tuple(values) for name, values in series.items()},
    )


@dataclass(frozen=True, slots=True)
class TimeSeries:
    """The background loop that samples the cluster status and serves the last 24 hours."""

    status: Callable[[], StatusView | None]
    recorder: Recorder
    clock: Clock

    @property
    def routes(self) -> list[Route]:
        """The HTTP routes that serve the series."""

        async def day(request: Request) -> Response:
            """Return games, CPU load and cluster health for the last 24 hours as a `DayView`."""
            return json_response(await self.view())

        return [Route("/day", day, methods=["GET"])]

    async def view(self) -> DayView:
        """Return the last 24 hours, excluding the current, incomplete step."""
        now, history = self._current_step(), self.recorder.history
        # Build the view in the database thread, because it takes 0.1 s for 200 nodes.
        return await self.recorder.execute(
            lambda: build_day_view(now, *history.read_series(now - STEPS, now, STEP_MS))
        )

    async def run(self, reporter: LoopReporter) -> None:
        """Sample the status and store each step's means, until cancelled."""
        means, history = StepAverager(), self.recorder.history
        while True:
            status = self.status()
            if status is not None:
                now = self._current_step()
                step, completed = means.add(now, extract_readings(status))
                if completed:
                    # A brief forward jump of the clock must not delete the stored data.
                    first = min(step, now) - STEPS
                    await self.recorder.execute(
                        partial(history.store_means, step, completed, first, STEP_MS)
                    )
            reporter.report()
            await self.clock.sleep(SAMPLE_INTERVAL_S)

    def _current_step(self) -> int:
        return self.clock.wall_ms() // STEP_MS
