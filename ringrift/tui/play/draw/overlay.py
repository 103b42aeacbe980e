"""Draw labels and buttons over the visible part of a rendered board."""

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from itertools import product

from ringrift.tui.draw import theme
from ringrift.tui.draw.board_grid import ROW_LABEL_WIDTH, Density, Point
from ringrift.tui.draw.lines import Line, Span, join, measure

_MAX_OFFSET_LINES = 2


@dataclass(slots=True)
class BoardOverlay:
    """A board whose first line and first columns are reserved for labels.

    Attributes:
        lines: The rendered board, in characters that are one column wide.
        points: Where the content of each visible cell starts.
        density: The size of the cells.
    """

    lines: list[Line]
    points: dict[str, Point]
    density: Density

    def add_labels(self, labels: Mapping[str, str], pointed: Collection[str]) -> None:
        """Label each visible row and column, and highlight those of the `pointed` cells."""
        self.lines[0] = join(" " * measure(self.lines[0]))
        letters: dict[int, Span] = {}
        numbers: dict[int, Span] = {}
        for cell in sorted(self.points, key=lambda cell: cell in pointed):
            line, column = self.points[cell]
            style = theme.ACTIVE_TAB if cell in pointed else theme.MUTED
            letters[column + self.density.content_width // 2] = Span(labels[cell][0], style)
            numbers[line] = Span(labels[cell][1:].rjust(ROW_LABEL_WIDTH), style)
        for column, letter in letters.items():
            self._put(0, column, [letter])
        for line, number in numbers.items():
            self._put(line, 0, [number])

    def add_buttons(self, cell: str, buttons: Line, costs: Mapping[str, int]) -> None:
        """Draw buttons near a visible cell. `costs` gives each cell's penalty for covering it."""
        if cell not in self.points:
            return
        line, column = self.points[cell]
        size = self.density.content_width
        width = measure(buttons)
        centered = column + (size - width) // 2
        covered = {
            (y, x + offset): costs[each]
            for each, (y, x) in self.points.items()
            if each in costs
            for offset in range(size)
        }

        def rate(point: Point) -> int:
            y, x = point
            distance = 3 * abs(y - line) + abs(x - centered)
            return distance + sum(covered.get((y, at), 0) for at in range(x, x + width))

        lines = range(
            max(1, line - _MAX_OFFSET_LINES), min(len(self.lines), line + _MAX_OFFSET_LINES + 1)
        )
        columns = range(ROW_LABEL_WIDTH, measure(self.lines[0]) - width + 1)
        self._put(*min(product(lines, columns), key=rate), buttons)

    def _put(self, line: int, column: int, spans: Line) -> None:
        old = self.lines[line]
        end = column + measure(spans)
        self.lines[line] = [*_slice(old, 0, column), *spans, *_slice(old, end, measure(old))]


def _slice(line: Line, start: int, stop: int) -> Line:
    spans: Line = []
    at = 0
    for span in line:
        if text := span.text[max(0, start - at) : max(0, stop - at)]:
            spans.append(span._replace(text=text))
        at += len(span.text)
    return spans
