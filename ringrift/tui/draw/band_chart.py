"""Draw lines with confidence bands, marked points and labeled reference levels."""

from collections.abc import Callable, Mapping, Sequence
from itertools import pairwise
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
_BAND: Final = ("·", theme.RULE)
"""The dots show the band on a terminal without colors."""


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

    Args:
        lines: At least one list of points in ascending order of x, each with its style.
        marks: Symbols for points of the lines.
        levels: The heights of horizontal lines, by label and style.
        format_tick: Returns the label of an x value, or an empty string to omit it.
        size: The width and height.
    """
    columns = size[0] - AXIS_WIDTH
    rows = size[1] - 1
    points = [point for line, _ in lines for point in line]
    left = min(point.x for point in points)
    right = max(point.x for point in points)
    low = min([*(point.low for point in points), *levels.values()])
    high = max([*(point.high for point in points), *levels.values()])
    padding = max(0.0, rows - (high - low)) / 2  # One unit per row keeps the ticks whole.
    axis = fit_axis(low - padding, high + padding, rows)

    def across(x: float) -> int:
        return round(((x - left) / (right - left) if right > left else 0.5) * (2 * columns - 1))

    def up(y: float) -> int:
        return max(0, min(4 * rows - 1, floor(4 * (axis.locate(y) + 0.5))))

    labels = {row: f"{tick:.0f}" for row, tick in axis.list_ticks().items()}
    grid: list[list[Cell]] = [
        [("┈" if row in labels else " ", theme.RULE)] * columns for row in range(rows)
    ]
    band = {
        (column, row)
        for line, _ in lines
        for column, (lower, upper) in _spread_band(line, lambda x: across(x) // 2).items()
        for row in range(up(lower) // 4, up(upper) // 4 + 1)
    }
    for column, row in band:
        grid[row][column] = _BAND
    visible = {up(y) // 4: level for level, y in levels.items()}
    for row, (_, style) in visible.items():
        grid[row] = [(_LEVEL, style)] * columns
    paths = (([(across(it.x), up(it.y)) for it in line], style) for line, style in lines)
    for (column, row), cell in trace_paths(paths).items():
        grid[row][column] = cell
    for row, (label, style) in visible.items():
        _label_level(grid[row], f" {label} ", style)
    for point, cell in marks:
        grid[up(point.y) // 4][across(point.x) // 2] = cell
    for column, row in band:
        character, style = grid[row][column]
        if " on " not in style:
            grid[row][column] = character, f"{style} on {theme.CURSOR_BACKGROUND}"
    ticks = [(across(x) // 2, format_tick(x)) for x in choose_ticks(left, right, columns // 6)]
    return [
        *(join(dim(f"{labels.get(n, ''):>5} "), merge_cells(grid[n])) for n in range(rows)[::-1]),
        draw_x_axis([tick for tick in ticks if tick[1]], columns),
    ]


def _spread_band(
    line: Sequence[BandPoint], to_column: Callable[[float], int]
) -> dict[int, tuple[float, float]]:
    """Return each column's interval: that of its last point, or else an interpolation."""
    known = {to_column(point.x): (point.low, point.high) for point in line}
    for (start, one), (end, other) in pairwise(list(known.items())):
        for column in range(start + 1, end):
            part = (column - start) / (end - start)
            known[column] = one[0] + part * (other[0] - one[0]), one[1] + part * (other[1] - one[1])
    return known


def _label_level(row: list[Cell], label: str, style: str) -> None:
    """Write a label on the rightmost part of a level that no line covers."""
    start = "".join(character for character, _ in row).rfind(_LEVEL * len(label))
    if start >= 0:
        row[start : start + len(label)] = [(character, style) for character in label]
