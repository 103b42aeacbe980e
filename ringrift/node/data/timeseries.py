"""Keeps the last 24 hours of a cluster in steps of five minutes, for graphs of them.

Games are counted from the history. The cluster's health and the load of its machines are kept as
the means of what this node saw: it has heard by gossip how the others are.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from functools import partial
from statistics import fmean

from ringrift.node.data.history import Recorder
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.views import DayView, StatusView

STEP_MS, STEPS = 300_000, 288
SAMPLE_INTERVAL_S = 10.0
HEALTH, LOAD = "health", "load "


class StepAverager:
    """Takes the readings of a step one after the other, and gives their means when it is over."""

    def __init__(self) -> None:
        self._step = 0
        self._readings: dict[str, list[float]] = {}

    def add(self, step: int, readings: Mapping[str, float]) -> tuple[int, dict[str, float]]:
        """Take some readings; returns the step that they end and its means, if they end one."""
        over: tuple[int, dict[str, float]] = (self._step, {})
        if step != self._step:
            over = self._step, {name: fmean(values) for name, values in self._readings.items()}
            self._step, self._readings = step, {}
        for name, value in readings.items():
            self._readings.setdefault(name, []).append(value)
        return over


def extract_readings(status: StatusView) -> dict[str, float]:
    """What is kept of one look at the cluster: shares from 0 to 1, where they are known."""
    loads = {LOAD + node.id: node.cpu_percent for node in status.nodes if node.alive}
    known = {name: load / 100 for name, load in loads.items() if load is not None}
    score = None if status.health is None else status.health.score
    return known if score is None else {**known, HEALTH: score}


def build_day_view(
    now: int, games: Iterable[tuple[str, int, int]], means: Iterable[tuple[str, int, float]]
) -> DayView:
    """The steps before `now`, of (config, step, games) and (reading, step, mean)."""
    first = now - STEPS
    counted: defaultdict[str, list[int]] = defaultdict(lambda: [0] * STEPS)
    for config, step, count in games:
        counted[config][step - first] = count
    seen: defaultdict[str, list[float | None]] = defaultdict(lambda: [None] * STEPS)
    for name, step, mean in means:
        seen[name][step - first] = round(mean, 3)
    health = tuple(seen[HEALTH])
    del seen[HEALTH]
    return DayView(
        at=now * STEP_MS / 1000,
        step_s=STEP_MS // 1000,
        games={config: tuple(counts) for config, counts in counted.items()},
        health=health,
        load={name.removeprefix(LOAD): tuple(values) for name, values in seen.items()},
    )


@dataclass(frozen=True, slots=True)
class TimeSeries:
    """Looks at the newest status again and again, and answers with the day so far."""

    status: Callable[[], StatusView | None]
    recorder: Recorder
    clock: Clock

    async def view(self) -> DayView:
        """The last 24 hours without the five minutes that are not over."""
        now, history = self._step(), self.recorder.history
        # In the history's thread: of 200 machines it takes a tenth of a second.
        return await self.recorder.execute(
            lambda: build_day_view(now, *history.read_series(now - STEPS, now, STEP_MS))
        )

    async def run(self, pulse: LoopReporter) -> None:
        """Keep the means of every step until cancelled."""
        means, history = StepAverager(), self.recorder.history
        while True:
            status = self.status()
            if status is not None:
                now = self._step()
                step, over = means.add(now, extract_readings(status))
                if over:
                    # A clock that was ahead for a moment must not end the day.
                    first = min(step, now) - STEPS
                    await self.recorder.execute(
                        partial(history.store_means, step, over, first, STEP_MS)
                    )
            pulse.report()
            await self.clock.sleep(SAMPLE_INTERVAL_S)

    def _step(self) -> int:
        return self.clock.wall_ms() // STEP_MS
