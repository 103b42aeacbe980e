"""Render the board and scoreboard as styled text.

The board is scaled to the available space and scrolls on small screens. A styled line is a list of
(text, ANSI SGR codes) runs.
"""

from dataclasses import dataclass
from textwrap import wrap

from ringrift.engine.config import BOARDS, Board
from ringrift.engine.notation import cell_names
from ringrift.engine.state import Tables
from ringrift.present.board import MARKER_SYMBOLS, SEAT_SYMBOLS, Canvas, format_stack

Run = tuple[str, str]  # text, SGR codes separated by ";"
Line = list[Run]

PLAIN = ""
BOLD = "1"
DIM = "2"
UNDERLINE = "4"
REVERSE = "7"
_MAX_NON_COLOR_SGR = 9


def seat_style(seat: int) -> str:
    """Return a seat's text color. The colors differ in brightness for color-blind users."""
    return ("96", "93", "95", "92")[seat - 1]


def territory_style(seat: int) -> str:
    """Return the background style of a seat's territory."""
    return "30;" + ("46", "43", "45", "42")[seat - 1]


def join_styles(*styles: str) -> str:
    """Combine SGR styles into one."""
    return ";".join(style for style in styles if style)


def line_width(line: Line) -> int:
    """Return the width of a line in columns."""
    return sum(len(text) for text, _ in line)


def fit_to_width(line: Line, columns: int) -> Line:
    """Truncate or pad a line to exactly `columns` columns."""
    fitted: Line = []
    left = columns
    for text, style in line:
        fitted.append((text[:left], style))
        left -= len(fitted[-1][0])
    return [*fitted, (" " * left, PLAIN)]


def to_ansi(line: Line, colour: bool) -> str:
    """Render a line with ANSI escapes. Bold, dim and reverse are kept even without `colour`."""
    out: list[str] = []
    for text, style in line:
        numbers = [n for n in style.split(";") if n and (colour or int(n) <= _MAX_NON_COLOR_SGR)]
        out.append(f"\x1b[{';'.join(numbers)}m{text}\x1b[0m" if text and numbers else text)
    return "".join(out)


def to_plain_text(line: Line) -> str:
    """Return a line's text without styles or trailing spaces."""
    return "".join(text for text, _ in line).rstrip()


def _parse_owners(text: str) -> dict[str, str]:
    return dict(item.split(":") for item in text.split(";") if item)


@dataclass(frozen=True, slots=True)
class Position:
    """A position parsed for display. Stacks are strings of seat digits, from bottom to top."""

    board: Board
    phase: str
    seat: int  # 0 when the game is over
    hand: tuple[str, ...]
    eliminated: tuple[str, ...]
    territory: tuple[str, ...]
    stacks: dict[str, str]
    markers: dict[str, str]
    collapsed: dict[str, str]
    must: str
    pending: str
    winner: str

    @staticmethod
    def read(state: str) -> "Position":
        """Parse state notation, which must already be valid."""
        _, board, _, *fields = state.split("|")
        value = dict(field.split("=", 1) for field in fields)
        return Position(
            BOARDS[board],
            value["ph"],
            int(value["p"]),
            tuple(value["hand"].split(",")),
            tuple(value["elim"].split(",")),
            tuple(value["terr"].split(",")),
            _parse_owners(value["S"]),
            _parse_owners(value["M"]),
            _parse_owners(value["C"]),
            value["must"],
            value["pend"],
            value["win"],
        )

    @property
    def coordinates(self) -> dict[str, tuple[int, int]]:
        """A mapping from cell names to (x, y) coordinates."""
        names = ((name, name.split(",")) for name in cell_names(self.board.name))
        return {name: (int(words[0]), int(words[1])) for name, words in names}

    def describe(self, cell: str) -> str:
        """Describe the contents of a cell."""
        if rings := self.stacks.get(cell):
            words = f"stack of seat {rings[-1]}, height {len(rings)}, cap {cap_height(rings)}"
            return f"{words}, rings from the bottom {rings}"
        if owner := self.markers.get(cell):
            return f"marker of seat {owner}"
        if owner := self.collapsed.get(cell):
            return f"territory of seat {owner}"
        return "empty"


def cap_height(rings: str) -> int:
    """Count the consecutive rings of one color at the top of a stack."""
    return len(rings) - len(rings.rstrip(rings[-1]))


_MARGIN = 4  # columns reserved for row labels
# Columns per cell, widest first. Hex rows shift by half a cell, so their widths are even.
_SQUARE_WIDTHS = (7, 6, 5, 4)
_HEX_WIDTHS = (8, 6, 4)


@dataclass(frozen=True, slots=True)
class Highlights:
    """The names of the cells to highlight."""

    cursor: str = ""
    picked: frozenset[str] = frozenset()
    last: frozenset[str] = frozenset()
    open: frozenset[str] = frozenset()  # selectable cells


def _render_cell(p: Position, cell: str, selectable: bool, available: int) -> Run:
    under = UNDERLINE if selectable else PLAIN
    if rings := p.stacks.get(cell):
        seat = int(rings[-1])
        label = format_stack(seat - 1, len(rings), cap_height(rings), available, slash=True)
        return label, join_styles(BOLD, under, seat_style(seat))
    if owner := p.markers.get(cell):
        label = MARKER_SYMBOLS[int(owner) - 1] + "+" * selectable
        return label, join_styles(under, seat_style(int(owner)))
    if owner := p.collapsed.get(cell):
        return f"{owner:▒^{available}}", territory_style(int(owner))
    return ("+", BOLD) if selectable else ("·", DIM)


def _select_brackets(p: Position, cell: str, marks: Highlights) -> str:
    if cell == marks.cursor:
        return "[]"
    if cell in marks.picked:
        return "{}"
    if cell == p.must:
        return "()"
    return "‹›" if cell in marks.last else ""


@dataclass(frozen=True, slots=True)
class _Grid:
    """The layout of cells on the canvas, spaced `width` columns and `pitch` rows apart."""

    board: Board
    width: int
    pitch: int

    @staticmethod
    def best_fit(board: Board, columns: int, rows: int) -> "_Grid":
        """Return the largest layout that fits, or the smallest layout if none does."""
        widths = _HEX_WIDTHS if board.is_hex else _SQUARE_WIDTHS
        width = next((w for w in widths if board.side * w < columns - _MARGIN), widths[-1])
        return _Grid(board, width, 2 if 2 * board.side <= rows else 1)

    def locate(self, x: int, y: int) -> tuple[int, int]:
        """Return a cell's canvas (row, column). Adjacent hex rows are offset by half a cell."""
        r = self.board.radius
        return (y + r) * self.pitch, (x + r) * self.width + (y * self.width // 2 if r else 0)


def _paint_cells(canvas: Canvas, grid: _Grid, p: Position, marks: Highlights) -> None:
    for cell, (x, y) in p.coordinates.items():
        row, column = grid.locate(x, y)
        text, style = _render_cell(p, cell, cell in marks.open, grid.width - 1)
        highlight = REVERSE if cell == marks.cursor else PLAIN
        canvas.put(row, column + 1, text, join_styles(style, highlight))
        for bracket, at in zip(
            _select_brackets(p, cell, marks), (column, column + 1 + len(text)), strict=False
        ):
            canvas.put(row, at, bracket, join_styles(BOLD, highlight))


def _paint_column_labels(canvas: Canvas, grid: _Grid) -> None:
    """Draw x labels above a square board or along the upper left edge of a hex board."""
    r = grid.board.radius
    for x in range(-r, grid.board.side - r):
        row, column = grid.locate(x, max(-r, -r - x) if r else 0)
        back = grid.width // (2 * grid.pitch) if r else 0
        canvas.put(row - 1, max(0, column + 1 - back), f"{x}", DIM)


def _viewport_start(centre: int, available: int, size: int) -> int:
    """Return the offset of a viewport centered on `centre` and clamped to `size`."""
    return max(0, min(centre - available // 2, size - available))


def draw_board(
    p: Position,
    marks: Highlights,
    columns: int,
    rows: int,
    *,
    centre: str = "",
    whole: bool = False,
) -> list[Line]:
    """Render the board within `columns` x `rows`, scrolling to the cell `centre` if necessary.

    If `whole` is set, render the entire board even if it exceeds that size.
    """
    grid = _Grid.best_fit(p.board, columns, rows)
    canvas = Canvas()
    _paint_cells(canvas, grid, p, marks)
    _paint_column_labels(canvas, grid)
    side = p.board.side
    r = p.board.radius
    size = (side * grid.width + 1, (side - 1) * grid.pitch + 1)
    available, height = size if whole else (min(columns - _MARGIN, size[0]), min(rows - 1, size[1]))
    row, column = grid.locate(*p.coordinates.get(centre, (side // 2 - r, side // 2 - r)))
    left = _viewport_start(column, available, size[0])
    top = _viewport_start(row, height, size[1])
    left -= left % (grid.width // 2 if r else grid.width)
    # Column labels are pinned on square boards and scroll with their row on hex boards.
    shown = [-1 + (top if r else 0), *range(top, top + height)]
    lines: list[Line] = []
    for at in shown:
        y, rest = divmod(at, grid.pitch)
        number = "" if rest or at < 0 else f"y{y - r}" if r else f"{y:>3}"
        first = grid.locate(max(-r, -r - (y - r)), y - r)[1] - grid.width - _MARGIN if r else 0
        if first > left:
            canvas.put(at, first, number, DIM)
            number = ""
        lines.append(
            [(f"{number:<{_MARGIN}}", DIM), *canvas.read_row(at, range(left, left + available))]
        )
    return lines


_SCOREBOARD_WIDTH = 40  # columns


def render_scoreboard(p: Position, t: Tables, names: tuple[str, ...], columns: int) -> list[Line]:
    """Render each seat's rings in hand and its progress towards both victory thresholds."""
    rows = [("", "hand", "elim", "terr")]
    for q, name in enumerate(names):
        out = f"{p.eliminated[q]}/{t.threshold}"
        territory_text = f"{p.territory[q]}/{t.territory}"
        rows.append((name, p.hand[q], out, territory_text))
    widths = [1 + max(len(row[at]) for row in rows) for at in (1, 2, 3)]
    available = columns - 5 - sum(widths)
    lines: list[Line] = []
    for q, (name, *values) in enumerate(rows):
        row_text = "".join(f"{text:>{w}}" for text, w in zip(values, widths, strict=True))
        if q == 0:
            lines.append([(f"     {'seat':<{available}}{row_text}", DIM)])
            continue
        acting = q == p.seat
        seat_label = f"{SEAT_SYMBOLS[q - 1]} {q} {name[:available]:<{available}}"
        lines.append(
            [("▶" if acting else " ", BOLD), (seat_label, seat_style(q)), (row_text, BOLD * acting)]
        )
    return lines


def wrap_paragraph(text: str, columns: int, style: str = PLAIN) -> list[Line]:
    """Wrap text into styled lines with a hanging indent."""
    return [[(line, style)] for line in wrap(text, columns, subsequent_indent="  ")]


def render_position(
    state: str, t: Tables, names: tuple[str, ...], columns: int = 120
) -> list[Line]:
    """Render the entire board above the scoreboard, for line-based output."""
    p = Position.read(state)
    board = draw_board(p, Highlights(), columns, p.board.side + 1, whole=True)
    return [*board, [], *render_scoreboard(p, t, names, _SCOREBOARD_WIDTH)]
