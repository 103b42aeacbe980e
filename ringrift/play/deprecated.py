"""Released names of `engine.terminal` that ringrift itself does not use."""

import re
from dataclasses import dataclass
from textwrap import wrap

from ringrift.play.board import PLAIN, Line, to_runs
from ringrift.play.controller import Controller
from ringrift.play.draw.board import CURSOR, OPEN, PICKED, build_shape, render_marked
from ringrift.play.draw.screen import draw_screen
from ringrift.play.position import Position
from ringrift.play.viewport import Viewport
from ringrift.tui.board import ORIGIN
from ringrift.tui.board_grid import COMPACT, choose_layout

_KEY = re.compile(r"\x1b(?:\[[0-9;?]*[A-Za-z~]|O[A-Z])|.", re.DOTALL)
_KEY_NAMES = {
    **{
        f"\x1b{kind}{letter}": name
        for kind in "[O"
        for letter, name in zip("ABCD", ("up", "down", "right", "left"), strict=True)
    },
    "\x1b[5~": "pgup",
    "\x1b[6~": "pgdn",
    "\x1b": "esc",
    "\r": "enter",
    "\n": "enter",
    "\t": "tab",
    "\x7f": "backspace",
    "\b": "backspace",
    "\x03": "ctrl-c",
    "\x15": "ctrl-u",
}


def parse_keys(text: str) -> list[str]:
    """Split terminal input into key names, dropping unrecognized control sequences."""
    found = (match.group() for match in _KEY.finditer(text))
    return [name for each in found if (name := _KEY_NAMES.get(each, each)).isprintable()]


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


def wrap_paragraph(text: str, columns: int, style: str = PLAIN) -> list[Line]:
    """Wrap text into styled lines with a hanging indent."""
    return [[(line, style)] for line in wrap(text, columns, subsequent_indent="  ")]


@dataclass(frozen=True, slots=True)
class Highlights:
    """The names of the cells to highlight."""

    cursor: str = ""
    picked: frozenset[str] = frozenset()
    last: frozenset[str] = frozenset()
    open: frozenset[str] = frozenset()  # selectable cells


def draw_board(
    p: Position,
    marks: Highlights,
    columns: int,
    rows: int,
    *,
    centre: str = "",
    whole: bool = False,
) -> list[Line]:
    """Render the `whole` board, or the part around the cell `centre` that fits."""
    marked = {
        **dict.fromkeys(marks.last, ORIGIN),
        **dict.fromkeys(marks.open, OPEN),
        **dict.fromkeys(marks.picked, PICKED),
    }
    if marks.cursor:
        marked[marks.cursor] = CURSOR
    layout = choose_layout(build_shape(p.board), columns, rows, COMPACT)
    viewport = Viewport(p.board.name)
    viewport.reveal([centre] if centre else [])
    window = None if whole else viewport.place(layout, columns, rows)
    return [to_runs(line) for line in render_marked(p, layout, marked, window)]


class View(Controller):
    """A controller that also renders its screen."""

    # `moved.py` adds old names only for attributes that the class itself defines.
    handle_key = Controller.handle_key

    @property
    def key_timeout(self) -> float | None:
        return super().key_timeout

    def render(self, columns: int, rows: int) -> list[Line]:
        return [to_runs(line) for line in draw_screen(self, columns, rows)]
