"""Draw a position with the dashboard's board renderer, and scroll it if it does not fit."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace

from ringrift.engine.config import Board
from ringrift.engine.notation import cell_numbers
from ringrift.present.board import MARKER_SYMBOLS, SEAT_SYMBOLS
from ringrift.tui.draw import theme
from ringrift.tui.draw.board import (
    ORIGIN,
    SEAT_COLORS,
    TARGET,
    Mark,
    render_cells,
    render_legend,
    render_mark_sample,
)
from ringrift.tui.draw.board_grid import COMPACT, ROW_LABEL_WIDTH, Layout, Shape, choose_layout
from ringrift.tui.draw.lines import Line, dim, join, stack
from ringrift.tui.play.draw.controls import center, draw_key
from ringrift.tui.play.draw.overlay import BoardOverlay
from ringrift.tui.play.labels import label_cells
from ringrift.tui.play.position import Position, cap_height, locate_cells
from ringrift.tui.play.turns import Turn
from ringrift.tui.play.viewport import Viewport
from ringrift.wire.games import CellChange

OPEN = Mark("", "#17403a", f"bold {theme.GOOD}", symbol="+")
OPEN_STACK = Mark("()", OPEN.background, OPEN.style)
PICKED = Mark("{}", "#25665c")
CURSOR = Mark("[]", theme.TAB_BACKGROUND)
SUGGESTED = Mark("‹›", "#54471c", theme.CHAMPION)
_MARKER_TINTS = ("#142e66", "#452b08", "#3c2260", "#0e3a20")
"""Dark enough to differ from territory in shades of gray."""
_MARKERS = tuple(
    Mark("", tint, f"bold {color}", symbol=f" {symbol} ")
    for tint, color, symbol in zip(_MARKER_TINTS, SEAT_COLORS, SEAT_SYMBOLS, strict=True)
)
_CLICKABLE_COST = 1000
"""Buttons may hide a piece to stay near their cell, but never a cell that the move needs."""


@dataclass(frozen=True, slots=True)
class Popup:
    """Buttons to draw beside a cell, without covering it or its `destinations`."""

    cell: str
    buttons: Line
    destinations: frozenset[str]


def build_shape(board: Board, *, labeled: bool = True) -> Shape:
    return Shape(tuple(locate_cells(board.name).values()), board.is_hex, labeled)


def _get_label_margins(board: Board) -> tuple[int, int]:
    """Return the lines and columns to add for labels. Square layouts already include them."""
    return (1, ROW_LABEL_WIDTH + 1) if board.is_hex else (0, 0)


def fit_board(board: Board, width: int, height: int) -> tuple[Layout, int]:
    """Return the largest layout that `draw_board` can show, and its width with labels."""
    top, left = _get_label_margins(board)
    layout = choose_layout(build_shape(board, labeled=False), width - left, height - top, COMPACT)
    return layout, layout.width + left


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


def _mark_markers(position: Position, marks: Mapping[str, Mark]) -> dict[str, Mark]:
    """Add a tile in its owner's color for each marker, so that lines and borders stand out."""
    combined = dict(marks)
    for cell, owner in position.markers.items():
        tile = _MARKERS[int(owner) - 1]
        if mark := marks.get(cell):
            is_chosen = mark.walls in (CURSOR.walls, PICKED.walls, SUGGESTED.walls)
            background = mark.background if is_chosen else tile.background
            tile = Mark(mark.walls, background, tile.style, f"{tile.symbol[:2]}{mark.symbol:1}")
        combined[cell] = tile
    return combined


def draw_legend(players: int) -> list[Line]:
    """Draw the dashboard's legend, with tiles for the markers."""
    tiles = {
        symbol: render_mark_sample(tile, " ")
        for symbol, tile in zip(MARKER_SYMBOLS, _MARKERS, strict=True)
    }
    return [
        join(*(tiles.get(span.text.strip(), span) for span in line))
        for line in render_legend(players, "changed")
    ]


def _draw_window(
    position: Position, layout: Layout, marks: Mapping[str, Mark], rows: range, columns: range
) -> BoardOverlay:
    top, left = _get_label_margins(position.board)
    tiles = _mark_markers(position, marks)
    rendered = render_marked(replace(position, markers={}), layout, tiles, (rows, columns))
    lines = [join(" " * left, line) for line in [join(" " * len(columns))] * top + rendered]
    middle = layout.density.content_width // 2
    points = {
        cell: (line - rows.start + top, column - columns.start + left)
        for cell, (line, column) in zip(position.coordinates, layout.positions, strict=True)
        if line in rows[1 - top :] and column + middle in columns[0 if left else ROW_LABEL_WIDTH :]
    }
    overlay = BoardOverlay(lines, points, layout.density)
    pointed = [cell for cell, mark in marks.items() if mark.walls == CURSOR.walls]
    overlay.add_labels(label_cells(position.board.name), pointed)
    return overlay


def draw_board(
    position: Position,
    layout: Layout,
    marks: Mapping[str, Mark],
    viewport: Viewport,
    width: int,
    height: int,
    popup: Popup | None = None,
) -> list[Line]:
    """Draw the board in the middle of its space, above a legend or scroll buttons."""
    top, left = _get_label_margins(position.board)
    fits = layout.fits(width - left, height - top)
    rows, columns = viewport.place(layout, width - left, height - top - (not fits))
    overlay = _draw_window(position, layout, marks, rows, columns)
    if popup is not None:
        costs = dict.fromkeys([*position.stacks, *position.markers], 1)
        costs |= dict.fromkeys([popup.cell, *popup.destinations], _CLICKABLE_COST)
        overlay.add_buttons(popup.cell, popup.buttons, costs)
    lines = center(overlay.lines, width)
    if fits:
        legend = center(draw_legend(len(position.hand)), width)
        if len(lines) + len(legend) < height:
            lines = stack(lines, legend)
        return [*([] for _ in range((height - len(lines)) // 2)), *lines]
    buttons = join(dim("scroll "))
    for arrow, direction, has_more in (
        ("←", "left", columns.start > 0),
        ("↑", "up", rows.start > 0),
        ("↓", "down", rows.stop < layout.height),
        ("→", "right", columns.stop < layout.width),
    ):
        buttons += draw_key(f" {arrow} ", "", f"shift-{direction}") if has_more else [dim(" ·  ")]
    return lines + center([buttons], width)
