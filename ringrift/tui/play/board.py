"""Format the board and scoreboard for printing, in line mode and `ringrift engine show`.

A styled line is a list of (text, ANSI SGR codes) runs.
"""

from collections.abc import Sequence

from ringrift.engine.state import Tables
from ringrift.present.board import SEAT_SYMBOLS
from ringrift.tui.draw.board import SEAT_COLORS
from ringrift.tui.draw.board_grid import COMPACT, Density, build_layout
from ringrift.tui.draw.lines import Span
from ringrift.tui.play.draw.board import PICKED, build_shape, render_marked
from ringrift.tui.play.position import Position

Run = tuple[str, str]  # text, SGR codes separated by ";"
Line = list[Run]

BOLD = "1"
DIM = "2"


def seat_style(seat: int) -> str:
    """Return a seat's text color. The colors differ in brightness for color-blind users."""
    return ("96", "93", "95", "92")[seat - 1]


def to_runs(spans: Sequence[Span]) -> Line:
    """Keep only bold text and the seats' colors, which suit any terminal background."""
    codes = {color: seat_style(seat) for seat, color in enumerate(SEAT_COLORS, 1)}
    codes["bold"] = BOLD
    return [
        (span.text, ";".join(codes[word] for word in span.style.split() if word in codes))
        for span in spans
    ]


def to_ansi(line: Line) -> str:
    """Render a line with ANSI escapes."""
    return "".join(
        f"\x1b[{style}m{text}\x1b[0m" if text and style else text for text, style in line
    )


def to_plain_text(line: Line) -> str:
    """Return a line's text without styles or trailing spaces."""
    return "".join(text for text, _ in line).rstrip()


_PRINTED_DENSITY = Density(6, 1)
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


def render_position(
    state: str, t: Tables, names: tuple[str, ...], columns: int = 120
) -> list[Line]:
    """Render the entire board above the scoreboard, for line-based output."""
    p = Position.read(state)
    shape = build_shape(p.board)
    layout = build_layout(shape, _PRINTED_DENSITY)
    if layout.width > columns:
        layout = build_layout(shape, COMPACT)
    board = render_marked(p, layout, {p.must: PICKED} if p.must in p.stacks else {})
    return [*map(to_runs, board), [], *render_scoreboard(p, t, names, _SCOREBOARD_WIDTH)]
