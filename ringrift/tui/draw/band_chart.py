"""Draw lines with confidence bands, marked points and labeled reference levels."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from math import floor
from typing import Final, NamedTuple

from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import (
    AXIS_WIDTH,
    choose_ticks,
    draw_x_axis,
    fit_axis,
    merge_cells,
    trace_paths,
)
from ringrift.tui.draw.lines import Line, dim, join

Cell = tuple[str, str]

_LEVEL: Final = "╌"
BAND_STYLE: Final = theme.AGE_RAMP[1]
MAX_BAND_PADDING: Final = 0.25
"""The most that the band extends the axis on each side, as a fraction of the lines' range."""
MIN_BAND_ROOM: Final = 120.0
"""The band may always extend it this far, or a small gain would fill the chart without its band."""
MIN_RANGE: Final = 100.0
"""The range that a flat line is given, so that its noise does not look like a trend."""


class BandPoint(NamedTuple):
    """A value with its interval."""

    x: float
    low: float
    y: float
    high: float


def draw_band_chart(
    lines: Sequence[tuple[Sequence[BandPoint], str]],
    marks: Sequence[tuple[BandPoint, Cell]],
    levels: Mapping[Cell, float],
    format_tick: Callable[[float], str],
    size: tuple[int, int],
) -> list[Line]:
    """Draw a chart with both axes. Later lines, marks and levels cover earlier ones.

    The lines set the scale. A band is drawn as two dotted edges, and a very wide one leaves the
    chart.

    Args:
        lines: At least one list of points in ascending order of x, each with its style.
        marks: Symbols for points of the lines.
        levels: The heights of horizontal lines, by label and style. A distant one is only named.
        format_tick: Returns the label of an x value, or an empty string to omit it.
        size: The width and height.
    """
    columns = size[0] - AXIS_WIDTH
    rows = size[1] - 1
    points = [point for line, _ in lines for point in line]
    left = min(point.x for point in points)
    right = max(point.x for point in points)
    low, high = _choose_range(points, levels.values())
    padding = max(0.0, rows - (high - low)) / 2  # One unit per row keeps the ticks whole.
    axis = fit_axis(low - padding, high + padding, rows)

    def across(x: float) -> int:
        return round(((x - left) / (right - left) if right > left else 0.5) * (2 * columns - 1))

    def up(y: float) -> int:
        return floor(4 * (axis.locate(y) + 0.5))

    labels = {row: f"{tick:.0f}" for row, tick in axis.list_ticks().items()}
    grid: list[list[Cell]] = [
        [("┈" if row in labels else " ", theme.RULE)] * columns for row in range(rows)
    ]

    def paint(cells: Mapping[tuple[int, int], Cell]) -> None:
        for (column, row), cell in cells.items():
            if 0 <= row < rows:
                grid[row][column] = cell

    for line, _ in lines:
        lower = [(across(it.x), up(it.low)) for it in line]
        upper = [(across(it.x), up(it.high)) for it in line]
        paint(trace_paths([(lower, BAND_STYLE), (upper, BAND_STYLE)], dotted=True))
    visible = {up(y) // 4: level for level, y in levels.items() if 0 <= up(y) // 4 < rows}
    for row, (_, style) in visible.items():
        grid[row] = [(_LEVEL, style)] * columns
    paint(trace_paths(([(across(it.x), up(it.y)) for it in line], style) for line, style in lines))
    for row, (label, style) in visible.items():
        _label_level(grid[row], f" {label} ", style)
    for (label, style), y in levels.items():
        # A rising line leaves the top left and the bottom right free.
        if up(y) // 4 >= rows:
            note = [(character, style) for character in f"↑ {label} {y:.0f} "[:columns]]
            grid[-1][: len(note)] = note
        elif up(y) < 0:
            note = [(character, style) for character in f" ↓ {label} {y:.0f}"[:columns]]
            grid[0][-len(note) :] = note
    paint({(across(point.x) // 2, up(point.y) // 4): cell for point, cell in marks})
    ticks = [(across(x) // 2, format_tick(x)) for x in choose_ticks(left, right, columns // 6)]
    return [
        *(join(dim(f"{labels.get(n, ''):>5} "), merge_cells(grid[n])) for n in range(rows)[::-1]),
        draw_x_axis([tick for tick in ticks if tick[1]], columns),
    ]


def _choose_range(points: Sequence[BandPoint], levels: Iterable[float]) -> tuple[float, float]:
    """Return the range of the lines, extended a little for their bands and for nearby levels."""
    low = min(point.y for point in points)
    high = max(point.y for point in points)
    span = max(high - low, MIN_RANGE)
    nearby = [y for y in levels if low - span <= y <= high + span]
    room = max(MAX_BAND_PADDING * span, MIN_BAND_ROOM)
    bottom = max(min(point.low for point in points), low - room)
    top = min(max(point.high for point in points), high + room)
    return min([bottom, *nearby]), max([top, *nearby])


def _label_level(row: list[Cell], label: str, style: str) -> None:
    """Write a label on the rightmost part of a level that no line covers."""
    start = "".join(character for character, _ in row).rfind(_LEVEL * len(label))
    if start >= 0:
        row[start : start + len(label)] = [(character, style) for character in label]
