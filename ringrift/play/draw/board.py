"""Draw a position with the dashboard's board renderer, and scroll it if it does not fit."""

from collections.abc import Iterable, Mapping

from ringrift.engine.config import Board
from ringrift.engine.notation import cell_numbers
from ringrift.play.draw.controls import center, draw_key
from ringrift.play.position import Position, cap_height, locate_cells
from ringrift.play.turns import Turn
from ringrift.play.viewport import Viewport
from ringrift.tui.board import ORIGIN, TARGET, Mark, render_cells, render_legend
from ringrift.tui.board_grid import Layout, Shape
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Line, dim, join, stack
from ringrift.wire.games import CellChange

OPEN = Mark("", "#17403a", f"bold {theme.GOOD}", symbol="+")
OPEN_STACK = Mark("()", OPEN.background, OPEN.style)
PICKED = Mark("{}", "#25665c")
CURSOR = Mark("[]", theme.TAB_BACKGROUND)
SUGGESTED = Mark("‹›", "#54471c", theme.CHAMPION)


def build_shape(board: Board) -> Shape:
    return Shape(tuple(locate_cells(board.name).values()), board.is_hex, labeled=True)


def mark_turns(turns: Iterable[Turn]) -> dict[str, Mark]:
    """Mark every cell that the turns changed, and where each one's stack ended."""
    marks: dict[str, Mark] = {}
    for turn in turns:
        add_marks(marks, turn.changed_cells, ORIGIN)
        add_marks(marks, turn.path[-1:], TARGET)
    return marks


def add_marks(marks: dict[str, Mark], cells: Iterable[str], mark: Mark) -> None:
    """Add marks after all others, so that they draw the walls that cells share."""
    for cell in cells:
        marks.pop(cell, None)
        marks[cell] = mark


def render_marked(
    position: Position,
    layout: Layout,
    marks: Mapping[str, Mark],
    window: tuple[range, range] | None = None,
) -> list[Line]:
    """Call `render_cells` for a position whose cells have names instead of numbers."""
    numbers = cell_numbers(position.board.name)
    contents: list[CellChange] = []
    for cell, rings in position.stacks.items():
        seat = int(rings[-1]) - 1
        contents.append(CellChange(numbers[cell], "stack", seat, len(rings), cap_height(rings)))
    for cell, owner in position.markers.items():
        contents.append(CellChange(numbers[cell], "marker", int(owner) - 1))
    for cell, owner in position.collapsed.items():
        contents.append(CellChange(numbers[cell], "territory", int(owner) - 1))
    marked = {numbers[cell]: mark for cell, mark in marks.items()}
    return render_cells(
        layout, {each.cell: each for each in contents}, marked, window, clickable=True
    )


def draw_board(
    position: Position,
    layout: Layout,
    marks: Mapping[str, Mark],
    viewport: Viewport,
    width: int,
    height: int,
) -> list[Line]:
    """Draw the board in the middle of its space, above a legend or scroll buttons."""
    if layout.fits(width, height):
        lines = center(render_marked(position, layout, marks), width)
        legend = center(render_legend(len(position.hand), "changed"), width)
        if len(lines) + len(legend) < height:
            lines = stack(lines, legend)
        return [*([] for _ in range((height - len(lines)) // 2)), *lines]
    rows, columns = viewport.place(layout, width, height - 1)
    buttons = join(dim("scroll "))
    for arrow, direction, has_more in (
        ("←", "left", columns.start > 0),
        ("↑", "up", rows.start > 0),
        ("↓", "down", rows.stop < layout.height),
        ("→", "right", columns.stop < layout.width),
    ):
        buttons += draw_key(f" {arrow} ", "", f"shift-{direction}") if has_more else [dim(" ·  ")]
    visible = render_marked(position, layout, marks, (rows, columns))
    return center(visible, width) + center([buttons], width)
