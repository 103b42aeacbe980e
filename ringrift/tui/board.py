"""Render a position of a recent game as styled text, at the largest size that fits.

The game comes from another machine, so cells and seats that are out of range are ignored.
"""

from dataclasses import dataclass

from ringrift.present.board import MARKER_SYMBOLS, SEAT_SYMBOLS, Canvas, format_stack
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Line, Span, measure
from ringrift.wire.games import CellChange, GameView

SEAT_COLORS = ("#6cb8ff", "#ffb454", "#d9a0ff", "#7fe0a0")
_TERRITORY_STYLES = tuple(
    f"#0e131b on {color}" for color in ("#4d86bd", "#c78a3c", "#a277c2", "#58a876")
)
_GRID_STYLE = "#35435a"
_DOT_STYLE = "#44546c"
_LABEL_STYLE = "#707d91"
_MIN_WALLED_CELL_WIDTH = 4
_ROW_LABEL_WIDTH = 2


@dataclass(frozen=True, slots=True)
class _Highlight:
    """How to mark one end of the last move.

    Attributes:
        wall: The character drawn on both sides of the cell, if the layout has room for it.
        background: The cell's background, which is the same in every layout.
        emphasis: The style that replaces the walls in dense layouts.
    """

    wall: str
    background: str
    emphasis: str


_ORIGIN = _Highlight("┊", "on #2e2e38", "underline")
_TARGET = _Highlight("┃", "on #444b5c", "bold underline")
_WALL_STYLE = "bold #f2f5f9"


@dataclass(frozen=True, slots=True)
class _Density:
    """The distance between cells in columns and lines, and whether cells have outlines."""

    cell_width: int
    cell_height: int
    outlined: bool = False

    @property
    def wall_width(self) -> int:
        """The number of columns between the contents of adjacent cells."""
        return int(self.cell_width >= _MIN_WALLED_CELL_WIDTH)

    @property
    def content_width(self) -> int:
        return self.cell_width - self.wall_width


# Largest first.
_HEX_DENSITIES = (
    _Density(6, 3, outlined=True),
    _Density(4, 2, outlined=True),
    _Density(4, 2),
    _Density(4, 1),
    _Density(3, 1),
    _Density(2, 1),
)
_SQUARE_DENSITIES = (
    _Density(8, 4, outlined=True),
    _Density(6, 2, outlined=True),
    _Density(4, 2, outlined=True),
    _Density(4, 2),
    _Density(4, 1),
    _Density(3, 1),
    _Density(2, 1),
)


@dataclass(frozen=True, slots=True)
class _Layout:
    """The size of a board, and the (line, column) at which each cell's content starts."""

    density: _Density
    width: int
    height: int
    positions: list[tuple[int, int]]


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
    canvas = Canvas()
    if not game.hexagonal:
        _draw_labels(canvas, layout, game)
    if layout.density.outlined:
        (_draw_hexagons if game.hexagonal else _draw_squares)(canvas, layout)

    played = game.steps[: max(step, 0)]
    contents = {change.cell: change for move in played for change in move.changes}
    highlights = {played[-1].origin: _ORIGIN, played[-1].target: _TARGET} if played else {}
    density = layout.density
    for cell, (line, column) in enumerate(layout.positions):
        text, style = _format_cell(contents.get(cell), density)
        if (highlight := highlights.get(cell)) is not None:
            # The cell's own style comes last, so that territory keeps its background.
            emphasis = "" if density.wall_width else highlight.emphasis
            style = f"{highlight.background} {emphasis} {style}"
        canvas.put(line, column, text, style)
    for cell, highlight in highlights.items():
        if density.wall_width and cell is not None and 0 <= cell < len(layout.positions):
            line, column = layout.positions[cell]
            canvas.put(line, column - 1, highlight.wall, _WALL_STYLE)
            canvas.put(line, column + density.content_width, highlight.wall, _WALL_STYLE)
    rows = (canvas.read_row(line, range(layout.width)) for line in range(layout.height))
    return [[Span(text, style or theme.PLAIN) for text, style in row] for row in rows]


def board_size(game: GameView, width: int, height: int) -> tuple[int, int]:
    """Return the columns and lines that `render_board` uses in the given space."""
    layout = _choose_layout(game, width, height)
    if layout is None:
        return measure(_render_notice(game, width)), 1
    return layout.width, layout.height


def render_legend(game: GameView) -> list[Line]:
    """Explain the board's symbols in lines of at most 40 columns."""
    seats = range(min(game.players, len(SEAT_COLORS)))
    return [
        [
            Span(f"{SEAT_SYMBOLS[0]}5³", f"bold {SEAT_COLORS[0]}"),
            Span(" height 5, cap 3  ", _LABEL_STYLE),
            *(Span(f"{MARKER_SYMBOLS[seat]} ", SEAT_COLORS[seat]) for seat in seats),
            Span("markers", _LABEL_STYLE),
        ],
        [
            *(Span(f"▒{seat + 1}▒", _TERRITORY_STYLES[seat]) for seat in seats),
            Span(" territory ", _LABEL_STYLE),
            *_render_highlight_sample(_ORIGIN, " from "),
            *_render_highlight_sample(_TARGET, " to"),
        ],
    ]


def _render_highlight_sample(highlight: _Highlight, label: str) -> Line:
    wall = Span(highlight.wall, _WALL_STYLE)
    return [wall, Span(" ", highlight.background), wall, Span(label, _LABEL_STYLE)]


def _render_notice(game: GameView, width: int) -> Line:
    message = "This game has no board"
    if game.cells:
        smallest = _build_layout(game, _list_densities(game)[-1])
        message = f"Board needs {smallest.width}×{smallest.height}"
    return [Span(message[: max(width, 0)], _LABEL_STYLE)]


def _list_densities(game: GameView) -> tuple[_Density, ...]:
    return _HEX_DENSITIES if game.hexagonal else _SQUARE_DENSITIES


def _choose_layout(game: GameView, width: int, height: int) -> _Layout | None:
    if not game.cells:
        return None
    layouts = (_build_layout(game, density) for density in _list_densities(game))
    return next((each for each in layouts if each.width <= width and each.height <= height), None)


def _build_layout(game: GameView, density: _Density) -> _Layout:
    # Each hexagonal row is shifted by half a cell.
    shift = density.cell_width if game.hexagonal else 0
    columns = [x * density.cell_width + y * shift // 2 for x, y in game.cells]
    lines = [y * density.cell_height for _, y in game.cells]

    outline = 0
    if density.outlined:
        outline = density.cell_height - 1 if game.hexagonal else density.cell_height // 2
    top = outline
    left = density.wall_width
    if not game.hexagonal:
        top = top + 1
        left = left + _ROW_LABEL_WIDTH + 1 - density.wall_width
    top = top - min(lines)
    left = left - min(columns)
    return _Layout(
        density,
        width=left + max(columns) + density.cell_width,
        height=top + max(lines) + 1 + outline,
        positions=[
            (top + line, left + column) for line, column in zip(lines, columns, strict=True)
        ],
    )


def _draw_labels(canvas: Canvas, layout: _Layout, game: GameView) -> None:
    """Number the columns and rows of a square board, with the last digits that fit."""
    density = layout.density
    placed = list(zip(game.cells, layout.positions, strict=True))
    digits = min(2, density.cell_width - 1)
    for x, column in {x: column for (x, _), (_, column) in placed}.items():
        canvas.put(0, column, _center(str(x)[-digits:], density), _LABEL_STYLE)
    for y, line in {y: line for (_, y), (line, _) in placed}.items():
        canvas.put(line, 0, str(y)[-_ROW_LABEL_WIDTH:].rjust(_ROW_LABEL_WIDTH), _LABEL_STYLE)


def _draw_hexagons(canvas: Canvas, layout: _Layout) -> None:
    width = layout.density.cell_width
    slope_lines = layout.density.cell_height - 1
    for line, column in layout.positions:
        left = column - 1
        right = column - 1 + width
        canvas.put(line, left, "│", _GRID_STYLE)
        canvas.put(line, right, "│", _GRID_STYLE)
        for distance in range(1, slope_lines + 1):
            canvas.put(line - distance, left + distance, "╱", _GRID_STYLE)
            canvas.put(line - distance, right - distance, "╲", _GRID_STYLE)
            canvas.put(line + distance, left + distance, "╲", _GRID_STYLE)
            canvas.put(line + distance, right - distance, "╱", _GRID_STYLE)


def _draw_squares(canvas: Canvas, layout: _Layout) -> None:
    density = layout.density
    left = _ROW_LABEL_WIDTH
    top = 1
    cells_per_row = (layout.width - left) // density.cell_width
    for line in range(top, layout.height):
        if (line - top) % density.cell_height:
            first, middle, last, fill = "│││ "
        else:
            is_top = line == top
            is_bottom = line == layout.height - 1
            first, middle, last, fill = "┌┬┐─" if is_top else "└┴┘─" if is_bottom else "├┼┤─"
        interior = middle.join([fill * density.content_width] * cells_per_row)
        canvas.put(line, left, first + interior + last, _GRID_STYLE)


def _center(text: str, density: _Density) -> str:
    return f"{text:^{density.content_width}}"


def _format_cell(change: CellChange | None, density: _Density) -> tuple[str, str]:
    """Return a cell's text, padded to the content width, and its style."""
    if change is None or change.content == "empty" or not 0 <= change.seat < len(SEAT_COLORS):
        return _center("" if density.outlined else "·", density), _DOT_STYLE
    seat = change.seat
    if change.content == "marker":
        return _center(MARKER_SYMBOLS[seat], density), SEAT_COLORS[seat]
    if change.content == "territory":
        return f"{seat + 1:▒^{density.content_width}}", _TERRITORY_STYLES[seat]
    label = format_stack(seat, change.height, change.cap, density.content_width)
    return _center(label, density), f"bold {SEAT_COLORS[seat]}"
