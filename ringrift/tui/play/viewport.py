"""The visible part of a board that is larger than the screen."""

from collections.abc import Sequence

from ringrift.engine.notation import cell_numbers
from ringrift.tui.draw.board_grid import Layout

SCROLL_LINES = 3
SCROLL_COLUMNS = 12
_MARGIN_LINES = 2
_MARGIN_COLUMNS = 8


class Viewport:
    """A scroll position. It starts at the center, and moves only as far as necessary."""

    def __init__(self, board: str) -> None:
        self._numbers = cell_numbers(board)
        self._top = 0
        self._left = 0
        self._size = (0, 0)
        self._cells: Sequence[str] = ()

    def reveal(self, cells: Sequence[str]) -> None:
        """Keep cells visible until the next `scroll`. The last one takes precedence."""
        self._cells = cells

    def scroll(self, across: int, down: int) -> None:
        self._cells = ()
        self._left += across * SCROLL_COLUMNS
        self._top += down * SCROLL_LINES

    def place(self, layout: Layout, width: int, height: int) -> tuple[range, range]:
        """Return the visible lines and columns."""
        width = min(width, layout.width)
        # Scroll by whole cells, so that the edges do not cut a column in half.
        cell_width = layout.density.cell_width
        width -= (width - layout.width) % cell_width
        height = min(height, layout.height)
        if self._size != (width, height):
            self._size = (width, height)
            self._top = (layout.height - height) // 2
            self._left = (layout.width - width) // 2
        for cell in self._cells:
            line, column = layout.positions[self._numbers[cell]]
            self._top = _clamp(self._top, line + _MARGIN_LINES + 1 - height, line - _MARGIN_LINES)
            self._left = _clamp(
                self._left, column + _MARGIN_COLUMNS - width, column - _MARGIN_COLUMNS
            )
        self._top = _clamp(self._top, 0, layout.height - height)
        self._left = _clamp(self._left, 0, layout.width - width)
        self._left -= self._left % cell_width
        return range(self._top, self._top + height), range(self._left, self._left + width)


def _clamp(value: int, low: int, high: int) -> int:
    return max(low, min(value, high))
