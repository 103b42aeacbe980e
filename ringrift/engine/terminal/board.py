"""The board as a picture, and the account of its seats beside or below it.

The picture is drawn from a state text as large as the room allows; on a small screen it is a window
onto the board. Coloured text is plain data: runs of characters with the SGR numbers to write them.
"""

from dataclasses import dataclass
from itertools import groupby
from textwrap import wrap

from ringrift.engine.config import BOARDS, Board
from ringrift.engine.notation import cell_names
from ringrift.engine.state import Tables

Run = tuple[str, str]  # text, numbers joined with ";"
Line = list[Run]

PLAIN, BOLD, DIM, UNDERLINE, REVERSE = "", "1", "2", "4", "7"
_LAST_WITHOUT_COLOUR = 9


def seat_style(seat: int) -> str:
    """The colour of a seat: told apart by the colour-blind too, by brightness."""
    return ("96", "93", "95", "92")[seat - 1]


def territory_style(seat: int) -> str:
    """The ground of a seat's territory."""
    return "30;" + ("46", "43", "45", "42")[seat - 1]


def join_styles(*styles: str) -> str:
    """Both styles at once."""
    return ";".join(style for style in styles if style)


def line_width(line: Line) -> int:
    """How many columns a line takes."""
    return sum(len(text) for text, _ in line)


def fit_to_width(line: Line, columns: int) -> Line:
    """The line cut or padded to so many columns."""
    fitted: Line = []
    left = columns
    for text, style in line:
        fitted.append((text[:left], style))
        left -= len(fitted[-1][0])
    return [*fitted, (" " * left, PLAIN)]


def to_ansi(line: Line, colour: bool) -> str:
    """The line as a terminal wants it; without colour bold, dim and reverse remain."""
    out: list[str] = []
    for text, style in line:
        numbers = [n for n in style.split(";") if n and (colour or int(n) <= _LAST_WITHOUT_COLOUR)]
        out.append(f"\x1b[{';'.join(numbers)}m{text}\x1b[0m" if text and numbers else text)
    return "".join(out)


def to_plain_text(line: Line) -> str:
    """The characters alone."""
    return "".join(text for text, _ in line).rstrip()


def _owners(text: str) -> dict[str, str]:
    return dict(item.split(":") for item in text.split(";") if item)


@dataclass(frozen=True, slots=True)
class Position:
    """Cells by name; rings of a stack from the bottom to the top, a digit each."""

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
        """The position in a valid state text."""
        _, board, _, *fields = state.split("|")
        value = dict(field.split("=", 1) for field in fields)
        return Position(
            BOARDS[board],
            value["ph"],
            int(value["p"]),
            tuple(value["hand"].split(",")),
            tuple(value["elim"].split(",")),
            tuple(value["terr"].split(",")),
            _owners(value["S"]),
            _owners(value["M"]),
            _owners(value["C"]),
            value["must"],
            value["pend"],
            value["win"],
        )

    @property
    def coordinates(self) -> dict[str, tuple[int, int]]:
        """The x and y of each cell."""
        names = ((name, name.split(",")) for name in cell_names(self.board.name))
        return {name: (int(words[0]), int(words[1])) for name, words in names}

    def describe(self, cell: str) -> str:
        """What lies on a cell, in words."""
        if rings := self.stacks.get(cell):
            words = f"stack of seat {rings[-1]}, height {len(rings)}, cap {cap_height(rings)}"
            return f"{words}, rings from the bottom {rings}"
        if owner := self.markers.get(cell):
            return f"marker of seat {owner}"
        if owner := self.collapsed.get(cell):
            return f"territory of seat {owner}"
        return "empty"


def cap_height(rings: str) -> int:
    """The run of the owner's rings at the top of a stack."""
    return len(rings) - len(rings.rstrip(rings[-1]))


STACKS, MARKERS = "●○▲△", "•◦▴▵"
_SMALL = str.maketrans("0123456789", "⁰¹²³⁴⁵⁶⁷⁸⁹")
_MARGIN = 4  # columns left of the board, for the number of the row
_SQUARE_WIDTHS, _HEX_WIDTHS = (7, 6, 5, 4), (8, 6, 4)  # of a cell; hex rows shift by half of it


@dataclass(frozen=True, slots=True)
class Highlights:
    """What to point at; cells by name."""

    cursor: str = ""
    picked: frozenset[str] = frozenset()
    last: frozenset[str] = frozenset()
    open: frozenset[str] = frozenset()  # what may be picked


class _Canvas:
    """Characters by row and column; what is not painted is blank."""

    def __init__(self) -> None:
        self._painted: dict[tuple[int, int], Run] = {}

    def put(self, row: int, column: int, text: str, style: str) -> None:
        for at, character in enumerate(text, column):
            self._painted[row, at] = (character, style)

    def line(self, row: int, columns: range) -> Line:
        runs = (self._painted.get((row, column), (" ", PLAIN)) for column in columns)
        return [
            ("".join(text for text, _ in same), style)
            for style, same in groupby(runs, key=lambda run: run[1])
        ]


def _stack(rings: str, room: int) -> str:
    height, top = len(rings), cap_height(rings)
    tall = f"{STACKS[int(rings[-1]) - 1]}{height}"
    if top == height:
        return tall
    forms = (f"{tall}/{top}", tall + str(top).translate(_SMALL), tall)
    return next((form for form in forms if len(form) <= room), tall)


def _content(p: Position, cell: str, can: bool, room: int) -> Run:
    under = UNDERLINE if can else PLAIN
    if rings := p.stacks.get(cell):
        return _stack(rings, room), join_styles(BOLD, under, seat_style(int(rings[-1])))
    if owner := p.markers.get(cell):
        return MARKERS[int(owner) - 1] + "+" * can, join_styles(under, seat_style(int(owner)))
    if owner := p.collapsed.get(cell):
        return f"{owner:▒^{room}}", territory_style(int(owner))
    return ("+", BOLD) if can else ("·", DIM)


def _brackets(p: Position, cell: str, marks: Highlights) -> str:
    if cell == marks.cursor:
        return "[]"
    if cell in marks.picked:
        return "{}"
    if cell == p.must:
        return "()"
    return "‹›" if cell in marks.last else ""


@dataclass(frozen=True, slots=True)
class _Grid:
    """Where cells lie on the canvas: `width` columns and `pitch` rows apart."""

    board: Board
    width: int
    pitch: int

    @staticmethod
    def within(board: Board, columns: int, rows: int) -> "_Grid":
        """The largest that fits, or the smallest there is."""
        widths = _HEX_WIDTHS if board.is_hex else _SQUARE_WIDTHS
        width = next((w for w in widths if board.side * w < columns - _MARGIN), widths[-1])
        return _Grid(board, width, 2 if 2 * board.side <= rows else 1)

    def at(self, x: int, y: int) -> tuple[int, int]:
        """Row and column of a cell; a hex row is shifted by half a cell against the next."""
        r = self.board.radius
        return (y + r) * self.pitch, (x + r) * self.width + (y * self.width // 2 if r else 0)


def _paint_cells(canvas: _Canvas, grid: _Grid, p: Position, marks: Highlights) -> None:
    for cell, (x, y) in p.coordinates.items():
        row, column = grid.at(x, y)
        text, style = _content(p, cell, cell in marks.open, grid.width - 1)
        lit = REVERSE if cell == marks.cursor else PLAIN
        canvas.put(row, column + 1, text, join_styles(style, lit))
        for bracket, at in zip(
            _brackets(p, cell, marks), (column, column + 1 + len(text)), strict=False
        ):
            canvas.put(row, at, bracket, join_styles(BOLD, lit))


def _paint_files(canvas: _Canvas, grid: _Grid) -> None:
    """The numbers of x: above a square board, at the upper left edge of a hex one."""
    r = grid.board.radius
    for x in range(-r, grid.board.side - r):
        row, column = grid.at(x, max(-r, -r - x) if r else 0)
        back = grid.width // (2 * grid.pitch) if r else 0
        canvas.put(row - 1, max(0, column + 1 - back), f"{x}", DIM)


def _from(centre: int, room: int, size: int) -> int:
    """Where a window of that room begins."""
    return max(0, min(centre - room // 2, size - room))


def draw_board(
    p: Position,
    marks: Highlights,
    columns: int,
    rows: int,
    *,
    centre: str = "",
    whole: bool = False,
) -> list[Line]:
    """The board in so many columns and rows, or the part of it around the cell `centre`.

    With `whole` all of it is drawn, even where that takes more room.
    """
    grid, canvas = _Grid.within(p.board, columns, rows), _Canvas()
    _paint_cells(canvas, grid, p, marks)
    _paint_files(canvas, grid)
    side, r = p.board.side, p.board.radius
    size = (side * grid.width + 1, (side - 1) * grid.pitch + 1)
    room, height = size if whole else (min(columns - _MARGIN, size[0]), min(rows - 1, size[1]))
    row, column = grid.at(*p.coordinates.get(centre, (side // 2 - r, side // 2 - r)))
    left, top = _from(column, room, size[0]), _from(row, height, size[1])
    left -= left % (grid.width // 2 if r else grid.width)
    # The numbers of square files stay in sight, those of hex ones belong to their row.
    shown = [-1 + (top if r else 0), *range(top, top + height)]
    lines: list[Line] = []
    for at in shown:
        y, rest = divmod(at, grid.pitch)
        number = "" if rest or at < 0 else f"y{y - r}" if r else f"{y:>3}"
        first = grid.at(max(-r, -r - (y - r)), y - r)[1] - grid.width - _MARGIN if r else 0
        if first > left:
            canvas.put(at, first, number, DIM)
            number = ""
        lines.append([(f"{number:<{_MARGIN}}", DIM), *canvas.line(at, range(left, left + room))])
    return lines


_ACCOUNT = 40  # columns


def render_scoreboard(p: Position, t: Tables, names: tuple[str, ...], columns: int) -> list[Line]:
    """Of every seat: rings in hand, eliminated of what wins, territory of what wins."""
    rows = [("", "hand", "elim", "terr")]
    for q, name in enumerate(names):
        out, land = f"{p.eliminated[q]}/{t.threshold}", f"{p.territory[q]}/{t.territory}"
        rows.append((name, p.hand[q], out, land))
    widths = [1 + max(len(row[at]) for row in rows) for at in (1, 2, 3)]
    room = columns - 5 - sum(widths)
    lines: list[Line] = []
    for q, (name, *figures) in enumerate(rows):
        row_text = "".join(f"{text:>{w}}" for text, w in zip(figures, widths, strict=True))
        if q == 0:
            lines.append([(f"     {'seat':<{room}}{row_text}", DIM)])
            continue
        acting = q == p.seat
        who = f"{STACKS[q - 1]} {q} {name[:room]:<{room}}"
        lines.append(
            [("▶" if acting else " ", BOLD), (who, seat_style(q)), (row_text, BOLD * acting)]
        )
    return lines


def wrap_paragraph(text: str, columns: int, style: str = PLAIN) -> list[Line]:
    """A text broken into lines."""
    return [[(line, style)] for line in wrap(text, columns, subsequent_indent="  ")]


def render_position(
    state: str, t: Tables, names: tuple[str, ...], columns: int = 120
) -> list[Line]:
    """The whole board above the account of its seats, for where there is no screen."""
    p = Position.read(state)
    board = draw_board(p, Highlights(), columns, p.board.side + 1, whole=True)
    return [*board, [], *render_scoreboard(p, t, names, _ACCOUNT)]
