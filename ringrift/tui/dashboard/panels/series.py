"""Select and chart recent time series. The window grows with the age of the cluster."""

import time
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from ringrift.present import text
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame
from ringrift.tui.draw.charts import (
    AXIS_WIDTH,
    Samples,
    draw_area,
    draw_x_axis,
    find_maximum,
    fit_area_axis,
    resample,
)
from ringrift.tui.draw.lines import Line, dim, join
from ringrift.wire.views import DayView

MIN_WINDOW_S: Final = 300
TIME_STEPS_MINUTES: Final = (1, 2, 5, 10, 15, 30, 60, 120, 180, 360, 720)
TIME_TICK_COLUMNS: Final = 9
"""The least distance between two labels on a time axis."""
SMOOTHING_S: Final = 120
"""Games finish in bursts, so the speed is averaged over up to this time."""
HOUR_S: Final = 3_600
DAY_S: Final = 86_400


@dataclass(frozen=True, slots=True)
class Window:
    """The last `steps` intervals of a node's time series. It is empty if `view` is None."""

    view: DayView | None = None
    steps: int = 0

    @property
    def duration_s(self) -> int:
        return 0 if self.view is None else self.steps * self.view.step_s

    def label(self, title: str) -> str:
        """Append the window's length to a heading."""
        return f"{title} {text.about(self.duration_s).upper()}" if self.view else title

    def select(self, series: Callable[[DayView], Samples | None]) -> Samples:
        """Return one series within the window, or no samples if the node lacks it."""
        values = None if self.view is None else series(self.view)
        return values[-self.steps :] if values else ()

    def get_load(self, node: str) -> Samples:
        """Return a node's GPU utilization or, without GPUs, its CPU utilization."""
        return self.select(lambda view: view.gpu_load.get(node) or view.load.get(node))

    def get_games_per_hour(self) -> Samples:
        """Return the self-play speed. Older nodes report only the games that were registered."""
        view = self.view
        if view is None:
            return ()
        if any(rate is not None for rate in view.games_per_s):
            rates = view.games_per_s[-self.steps :]
            hourly = [None if rate is None else HOUR_S * rate for rate in rates]
            return _average_recent(
                hourly, max(1, min(SMOOTHING_S // view.step_s, self.steps // 10))
            )
        if not view.games:
            return [None] * self.steps
        counts = zip(*(games[-self.steps :] for games in view.games.values()), strict=True)
        return [HOUR_S * sum(step) / view.step_s for step in counts]


def _average_recent(values: Samples, count: int) -> Samples:
    """Replace each known value with the mean of the last `count` values."""
    return [
        None if value is None else resample(values[max(0, end - count) : end], 1)[0]
        for end, value in enumerate(values, 1)
    ]


def _count_recorded_steps(view: DayView) -> int:
    first = next((n for n, score in enumerate(view.health) if score is not None), None)
    return 0 if first is None else len(view.health) - first


def choose_window(frame: Frame, max_s: int = DAY_S) -> Window:
    """Return the recorded part of the last `max_s` seconds, at the finest available resolution."""
    day, hour = frame.fetch(queries.DAY), frame.fetch(queries.HOUR)
    day_s = 0 if day is None else _count_recorded_steps(day) * day.step_s
    view = day if hour is None or day_s > HOUR_S else hour
    if view is None:
        return Window()
    recorded = max(_count_recorded_steps(view), MIN_WINDOW_S // view.step_s, 2)
    return Window(view, min(recorded, max_s // view.step_s))


def draw_history(values: Samples, window: Window, width: int, height: int) -> list[Line]:
    """Draw an area chart with a value axis and a time axis."""
    columns, rows = width - AXIS_WIDTH - 1, height - 1
    if window.view is None or columns < 8 or rows < 1:
        return []
    axis = fit_area_axis(max(find_maximum(values), rows), rows)  # Labels are whole numbers.
    top = rows * axis.step / axis.spacing
    labels = {rows - 1 - row: tick for row, tick in axis.list_ticks().items()}
    lines = [
        join(dim(f"{text.abbreviate(labels[row]) if row in labels else '':>5} "), line)
        for row, line in enumerate(draw_area(values, columns, rows, top))
    ]
    times = list_time_ticks(window.view.at, window.duration_s, columns)
    return [*lines, draw_x_axis(times, columns)]


def list_time_ticks(end: float, duration_s: float, columns: int) -> list[tuple[int, str]]:
    """Return the column and label of round local times, followed by "now" at the right edge."""
    column_s = duration_s / columns
    steps_s = [60 * minutes for minutes in TIME_STEPS_MINUTES]
    step_s = next((s for s in steps_s if s >= TIME_TICK_COLUMNS * column_s), steps_s[-1])
    latest = end - (end + time.localtime(end).tm_gmtoff) % step_s
    moments = (latest - step_s * back for back in reversed(range(int(duration_s // step_s) + 1)))
    ticks = [(round(columns - (end - at) / column_s), text.time_of_day(at)[:5]) for at in moments]
    # A label needs two columns on either side, and must not touch "now".
    return [*(tick for tick in ticks if 2 <= tick[0] <= columns - 7), (columns, "now")]
