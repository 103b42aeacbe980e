"""Render a board as styled text, for the dashboard and for `ringrift play`.

A recent game comes from another machine, so cells and seats that are out of range are ignored.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import groupby

from ringrift.present.board import MARKER_SYMBOLS, SEAT_SYMBOLS, format_stack
from ringrift.tui.draw import theme
from ringrift.tui.draw.board_grid import (
    ROW_LABEL_WIDTH,
    Density,
    Layout,
    Point,
    Shape,
    Surface,
    choose_layout,
    draw_grid,
    map_cells,
)
from ringrift.tui.draw.lines import Line, Link, Span, measure
from ringrift.wire.games import CellChange, GameView

SEAT_COLORS = ("#6cb8ff", "#ffb454", "#d9a0ff", "#7fe0a0")
_TERRITORY_STYLES = tuple(
    f"#0e131b on {color}" for color in ("#4d86bd", "#c78a3c", "#a277c2", "#58a876")
)
_DOT_STYLE = "#44546c"
_BLANK = (" ", theme.PLAIN)


@dataclass(frozen=True, slots=True)
class Mark:
    """How to highlight a cell.

    Attributes:
        walls: The characters to the left and right of the cell, if the layout has room for them.
        background: The cell's background, which is the same in every layout.
        style: The style of the walls and the symbol.
        symbol: A character to show in an empty cell, or beside a marker.
        emphasis: The style that replaces the walls in dense layouts.
    """

    walls: str
    background: str
    style: str = theme.STRONG
    symbol: str = ""
    emphasis: str = "underline"


ORIGIN = Mark("┊┊", "#2e2e38")
TARGET = Mark("┃┃", "#444b5c", emphasis="bold underline")


def render_cells(
    layout: Layout,
    contents: Mapping[int, CellChange],
    marks: Mapping[int, Mark],
    window: tuple[range, range] | None = None,
    *,
    clickable: bool = False,
) -> list[Line]:
    """Render a board as lines of equal width.

    Args:
        layout: The positions of the cells.
        contents: The occupied cells, by cell number.
        marks: The highlighted cells. Where two share a wall, the later one draws it.
        window: The lines and columns to return. The default is the whole board.
        clickable: Whether to link each cell's area to its number.
    """
    surface = draw_grid(layout)
    density = layout.density
    for cell, point in enumerate(layout.positions):
        _draw_cell(surface, point, density, contents.get(cell), marks.get(cell))
    for cell, mark in marks.items():
        if density.wall_width and mark.walls and 0 <= cell < len(layout.positions):
            line, column = layout.positions[cell]
            surface.put(line, column - 1, mark.walls[0], mark.style)
            surface.put(line, column + density.content_width, mark.walls[1], mark.style)
    lines, columns = window or (range(layout.height), range(layout.width))
    if not layout.shape.hexagonal:  # The labels stay visible while the board scrolls.
        lines = [0, *lines[1:]]
        columns = [*range(ROW_LABEL_WIDTH), *columns[ROW_LABEL_WIDTH:]]
    cells = map_cells(layout) if clickable else {}
    return [_read_line(surface, cells, line, columns) for line in lines]


def _read_line(
    surface: Surface, cells: Mapping[Point, int], line: int, columns: Sequence[int]
) -> Line:
    points = [(surface.get((line, at), _BLANK), cells.get((line, at))) for at in columns]
    spans: Line = []
    for (style, cell), run in groupby(points, key=lambda point: (point[0][1], point[1])):
        text = "".join([character for (character, _), _ in run])
        spans.append(Span(text, style, None if cell is None else Link("cell", str(cell))))
    return spans


def render_board(game: GameView, step: int, width: int, height: int) -> list[Line]:
    """Render a position and mark the move that led to it.

    Args:
        game: The game.
        step: The number of moves played. 0 is the empty board. It is clamped to the game's length.
        width: The available columns.
        height: The available lines.

    Returns:
        Lines of equal width, or a one-line notice if the board does not fit.
    """
    layout = _choose_layout(game, width, height)
    if layout is None:
        return [_render_notice(game, width)]
    played = game.steps[: max(step, 0)]
    contents = {change.cell: change for move in played for change in move.changes}
    ends = {played[-1].origin: ORIGIN, played[-1].target: TARGET} if played else {}
    marks = {cell: mark for cell, mark in ends.items() if cell is not None}
    return render_cells(layout, contents, marks)


def board_size(game: GameView, width: int, height: int) -> tuple[int, int]:
    """Return the columns and lines that `render_board` uses in the given space."""
    layout = _choose_layout(game, width, height)
    if layout is None:
        return measure(_render_notice(game, width)), 1
    return layout.width, layout.height


def render_legend(players: int, origin: str = "from") -> list[Line]:
    """Explain the board's symbols in lines of about 40 columns. `origin` labels that mark."""
    seats = range(min(players, len(SEAT_COLORS)))
    return [
        [
            Span(f"{SEAT_SYMBOLS[0]}5³", f"bold {SEAT_COLORS[0]}"),
            Span(" height 5, cap 3  ", theme.DIM),
            *(Span(f"{MARKER_SYMBOLS[seat]} ", SEAT_COLORS[seat]) for seat in seats),
            Span("markers", theme.DIM),
        ],
        [
            *(Span(f"▒{seat + 1}▒", _TERRITORY_STYLES[seat]) for seat in seats),
            Span(" territory ", theme.DIM),
            *render_mark_sample(ORIGIN, f" {origin} "),
            *render_mark_sample(TARGET, " to"),
        ],
    ]


def render_mark_sample(mark: Mark, label: str) -> Line:
    """Show a mark on an empty cell, followed by its meaning."""
    return [
        Span(mark.walls[:1], mark.style),
        Span(mark.symbol or " ", f"{mark.style} on {mark.background}"),
        Span(mark.walls[1:], mark.style),
        Span(label, theme.DIM),
    ]


def _render_notice(game: GameView, width: int) -> Line:
    message = "This game has no board"
    if game.cells:
        smallest = choose_layout(Shape(game.cells, game.hexagonal), 0, 0)
        message = f"Board needs {smallest.width}×{smallest.height}"
    return [Span(message[: max(width, 0)], theme.DIM)]


def _choose_layout(game: GameView, width: int, height: int) -> Layout | None:
    if not game.cells:
        return None
    layout = choose_layout(Shape(game.cells, game.hexagonal), width, height)
    return layout if layout.fits(width, height) else None


def _draw_cell(
    surface: Surface, point: Point, density: Density, content: CellChange | None, mark: Mark | None
) -> None:
    text, fill, style = _format_cell(content, density, mark)
    if mark is not None and not density.wall_width:
        style = f"{mark.emphasis} {style}"
    if mark is not None and " on " not in style:  # Territory keeps its background.
        style = f"{style} on {mark.background}"
    line, column = point
    rows = {0: text}
    if len(density.interior) > 1 and text.startswith(tuple(SEAT_SYMBOLS)):
        # A ring keeps a stack prominent in a large cell.
        inside = density.content_width - 4 if len(text) <= 3 else density.content_width - 2
        rows = {-1: f"╭{'─' * inside}╮", 0: f"│{text[:inside]:^{inside}}│", 1: f"╰{'─' * inside}╯"}
    for offset in density.interior:
        shown = rows.get(offset, "")
        surface.put(line + offset, column, f"{shown:{fill}^{density.content_width}}", style)


def _format_cell(
    change: CellChange | None, density: Density, mark: Mark | None
) -> tuple[str, str, str]:
    """Return a cell's text, the character that fills the rest of the cell, and its style."""
    if change is None or change.content == "empty" or not 0 <= change.seat < len(SEAT_COLORS):
        if mark is not None and mark.symbol:
            return mark.symbol, " ", mark.style
        return "" if density.outlined else "·", " ", _DOT_STYLE
    seat = change.seat
    if change.content == "marker":
        return MARKER_SYMBOLS[seat] + (mark.symbol if mark else ""), " ", SEAT_COLORS[seat]
    if change.content == "territory":
        return str(seat + 1), "▒", _TERRITORY_STYLES[seat]
    # Printed boards have no outlines. Their caps must survive a conversion to ASCII.
    slash = not density.outlined
    label = format_stack(seat, change.height, change.cap, density.content_width, slash=slash)
    return label, " ", f"bold {SEAT_COLORS[seat]}"
