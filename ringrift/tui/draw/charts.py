"""Draw bars, sparklines, large digits, and area and line charts. None is a gap in the data."""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby, pairwise
from math import ceil, floor, isfinite, log10
from typing import Final

from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Line, Span, dim, join

Samples = Sequence[float | None]
Point = tuple[float, float]

LEVELS: Final = "▁▂▃▄▅▆▇"
"""The full block is omitted, so that adjacent rows do not merge."""
AXIS_WIDTH: Final = 6
MAX_TICK_SPACING: Final = 7
_BRAILLE: Final = 0x2800
_DOTS: Final = ((0x40, 0x04, 0x02, 0x01), (0x80, 0x20, 0x10, 0x08))
"""The bits of a braille character's left and right columns, from the bottom."""
_DIGITS: Final = {
    "0": ("┏━┓", "┃ ┃", "┗━┛"),
    "1": (" ┓ ", " ┃ ", " ┻ "),
    "2": ("╺━┓", "┏━┛", "┗━╸"),
    "3": ("╺━┓", " ━┫", "╺━┛"),
    "4": ("╻ ╻", "┗━┫", "  ╹"),
    "5": ("┏━╸", "┗━┓", "╺━┛"),
    "6": ("┏━╸", "┣━┓", "┗━┛"),
    "7": ("╺━┓", "  ┃", "  ╹"),
    "8": ("┏━┓", "┣━┫", "┗━┛"),
    "9": ("┏━┓", "┗━┫", "╺━┛"),
    "+": ("   ", "╺╋╸", "   "),
    "-": ("   ", "╺━╸", "   "),
}


def pick(choices: Sequence[str], fraction: float) -> str:
    """Select from `choices` by a fraction from 0 to 1."""
    return choices[max(0, min(len(choices) - 1, int(fraction * len(choices))))]


def draw_digits(number: str, style: str) -> list[Line]:
    """Draw a number three lines high. Other characters are drawn as a dash."""
    glyphs = [_DIGITS.get(character, _DIGITS["-"]) for character in number]
    return [[Span("".join(glyph[row] for glyph in glyphs), style)] for row in range(3)]


def draw_bar(fraction: float, width: int, style: str = theme.GOOD) -> Line:
    """Draw a progress bar with a resolution of half a cell."""
    full, half = divmod(max(0, min(2 * width, round(2 * width * fraction))), 2)
    return [Span("━" * full + "╸" * half, style), Span("╌" * (width - full - half), theme.RULE)]


def resample(values: Samples, count: int) -> list[float | None]:
    """Stretch or average values to exactly `count` samples."""
    step = len(values) / max(1, count)
    means: list[float | None] = []
    for index in range(count):
        start = int(index * step)
        group = values[start : max(start + 1, int((index + 1) * step))]
        known = [value for value in group if value is not None]
        means.append(sum(known) / len(known) if known else None)
    return means


def find_maximum(values: Samples) -> float:
    """Return the largest known value, or 0."""
    return max((value for value in values if value is not None), default=0.0)


def draw_sparkline(
    values: Samples, width: int, top: float | None = None, ramp: Sequence[str] = theme.LOAD_RAMP
) -> Line:
    """Draw values from 0 to `top` on one line, colored by height."""
    samples = resample(values, width)
    top = top or find_maximum(samples) or 1.0
    return merge_cells(
        [
            (" ", theme.DIM)
            if value is None
            else (pick(LEVELS, value / top), pick(ramp, value / top))
            for value in samples
        ]
    )


def merge_cells(cells: Sequence[tuple[str, str]]) -> Line:
    """Convert (character, style) pairs to a line with as few spans as possible."""
    return [
        Span("".join(character for character, _ in run), style)
        for style, run in groupby(cells, key=lambda cell: cell[1])
    ]


def draw_area(values: Samples, width: int, height: int, top: float) -> list[Line]:
    """Draw a filled chart of values from 0 to `top`."""
    heights = [
        0 if value is None else max(1, round(4 * height * value / top))
        for value in resample(values, 2 * width)
    ]
    filled = [[sum(dots[:count]) for count in range(5)] for dots in _DOTS]
    lines: list[Line] = []
    for row in reversed(range(height)):
        counts = [max(0, min(4, dots - 4 * row)) for dots in heights]
        codes = (
            filled[0][left] | filled[1][right]
            for left, right in zip(counts[::2], counts[1::2], strict=True)
        )
        characters = "".join(chr(_BRAILLE + code) if code else " " for code in codes)
        lines.append([Span(characters, pick(theme.LOAD_RAMP, (row + 0.5) / height))])
    return lines


def choose_ticks(low: float, high: float, limit: int) -> list[float]:
    """Return up to `limit` round numbers from `low` to `high`."""
    if high <= low:
        return [low]
    magnitude = 10.0 ** floor(log10((high - low) / max(1, limit)))
    for step in (magnitude * factor for factor in (1, 2, 5, 10, 20, 50)):
        first, last = ceil(low / step - 1e-9), floor(high / step + 1e-9)
        if last - first < limit:
            return [round(index * step, 10) for index in range(first, last + 1)]
    return []


@dataclass(frozen=True, slots=True)
class ValueAxis:
    """A vertical scale whose ticks are round numbers, a whole number of rows apart.

    Attributes:
        step: The difference between two ticks.
        spacing: The number of rows from one tick to the next.
        first: The number of rows from zero to the bottom row.
        rows: The height of the axis.
    """

    step: float
    spacing: int
    first: int
    rows: int

    def locate(self, value: float) -> float:
        """Return the height of a value in rows, where 0 is the middle of the bottom row."""
        return value * self.spacing / self.step - self.first

    def list_ticks(self) -> dict[int, float]:
        """Return the value of each row that has a tick. Row 0 is the bottom row."""
        return {
            row: round((self.first + row) // self.spacing * self.step, 10)
            for row in range(self.rows)
            if (self.first + row) % self.spacing == 0
        }


def _list_scales(min_per_row: float, rows: int) -> list[tuple[float, int]]:
    """Return the (step, spacing) pairs that give a row at least this much, finest first."""
    magnitude = 10.0 ** floor(log10(min_per_row))
    spacings = range(1 if rows < 5 else 2, max(1, min(MAX_TICK_SPACING, rows // 2)) + 1)
    scales = [
        (magnitude * factor, spacing)
        for factor in (1, 2, 5, 10, 20, 50, 100)
        for spacing in spacings
        if magnitude * factor / spacing >= min_per_row * (1 - 1e-9)
    ]
    return sorted(scales, key=lambda scale: (round(scale[0] / scale[1] / magnitude, 9), scale[1]))


def fit_axis(low: float, high: float, rows: int) -> ValueAxis:
    """Return the finest axis of two or more rows that covers `low` to a greater `high`."""
    for step, spacing in _list_scales((high - low) / rows, rows):
        bottom, top = round(low * spacing / step), round(high * spacing / step)
        if (spare := rows - 1 - (top - bottom)) >= 0:
            return ValueAxis(step, spacing, bottom - spare // 2, rows)
    raise AssertionError("the coarsest scale needs at most two rows")


def fit_area_axis(maximum: float, rows: int) -> ValueAxis:
    """Return the finest axis from 0 to `maximum`. A tick is the value of a completely full row."""
    step, spacing = _list_scales((maximum if maximum > 0 else 1.0) / rows, rows)[0]
    return ValueAxis(step, spacing, 1, rows)


def draw_x_axis(labels: Sequence[tuple[int, str]], width: int) -> Line:
    """Center labels on their columns, skipping any that would overlap."""
    axis = ""
    for column, label in labels:
        start = max(0, min(width - len(label), column - len(label) // 2))
        if start > len(axis) or not axis:
            axis = axis.ljust(start) + label
    return [dim(" " * AXIS_WIDTH + axis)]


def draw_axis_title(title: str, width: int) -> Line:
    """Center a title below the horizontal axis of a chart."""
    return [dim(" " * AXIS_WIDTH + title.center(width - AXIS_WIDTH))]


def smooth(points: Sequence[Point]) -> list[Point]:
    """Apply a centered moving average. Its window narrows at the ends, which stay exact."""
    radius = max(1, len(points) // 16) if len(points) > 4 else 0
    smoothed: list[Point] = []
    for index, (x, _) in enumerate(points):
        reach = min(radius, index, len(points) - 1 - index)
        window = points[index - reach : index + reach + 1]
        smoothed.append((x, sum(y for _, y in window) / len(window)))
    return smoothed


@dataclass(frozen=True, slots=True)
class Series:
    """Points in ascending order of x, drawn as a connected line."""

    points: Sequence[Point]
    style: str


def draw_lines(
    series: Sequence[Series],
    width: int,
    height: int,
    *,
    x_range: Point | None = None,
    y_range: Point | None = None,
    y_format: str = "{:g}",
) -> list[Line]:
    """Draw a line chart with both axes. Later series cover earlier ones.

    Returns:
        `height` lines, or none if there are no points or too little room.
    """
    points = [point for each in series for point in each.points if isfinite(point[1])]
    columns, rows = width - AXIS_WIDTH, height - 1
    if not points or columns < 8 or rows < 2:
        return []
    left, right = x_range or (min(x for x, _ in points), max(x for x, _ in points))
    low, high = y_range or (min(y for _, y in points), max(y for _, y in points))
    if high - low < 0.02:
        low, high = low - 0.01, high + 0.01

    axis = fit_axis(low, high, rows)

    def to_dot(point: Point) -> tuple[int, int]:
        across = (point[0] - left) / (right - left) if right > left else 0.5
        up = floor(4 * (axis.locate(max(low, min(high, point[1]))) + 0.5))
        return round(across * (2 * columns - 1)), max(0, min(4 * rows - 1, up))

    cells = trace_paths(
        ([to_dot(point) for point in each.points if isfinite(point[1])], each.style)
        for each in series
    )
    labels = {
        row: y_format.format(tick)
        for row, tick in axis.list_ticks().items()
        if y_range is None or low <= tick <= high
    }
    lines: list[Line] = []
    for row in reversed(range(rows)):
        drawn = [cells.get((column, row), (" ", theme.DIM)) for column in range(columns)]
        label = labels.get(row, "")[: AXIS_WIDTH - 1].rjust(AXIS_WIDTH - 1)
        lines.append(join(dim(f"{label} "), merge_cells(drawn)))
    ticks = [tick for tick in choose_ticks(left, right, columns // 8) if tick == int(tick)]
    return [*lines, draw_x_axis([(to_dot((t, low))[0] // 2, f"{t:.0f}") for t in ticks], columns)]


def trace_paths(
    paths: Iterable[tuple[Sequence[tuple[int, int]], str]], *, dotted: bool = False
) -> dict[tuple[int, int], tuple[str, str]]:
    """Connect styled paths of braille dots. Return cells by column and row, from the bottom."""
    cells: dict[tuple[int, int], tuple[int, str]] = {}
    for dots, style in paths:
        for x, y in _connect(dots)[:: 3 if dotted else 1]:
            bits, _ = cells.get((x // 2, y // 4), (0, ""))
            cells[x // 2, y // 4] = bits | _DOTS[x % 2][y % 4], style
    return {place: (chr(_BRAILLE + bits), style) for place, (bits, style) in cells.items()}


def _connect(dots: Sequence[tuple[int, int]]) -> list[tuple[int, int]]:
    """Return the dots and those on the straight lines between them."""
    path = list(dots[:1])
    for (x0, y0), (x1, y1) in pairwise(dots):
        steps = max(abs(x1 - x0), abs(y1 - y0))
        path += [
            (round(x0 + (x1 - x0) * step / steps), round(y0 + (y1 - y0) * step / steps))
            for step in range(1, steps + 1)
        ]
    return path
