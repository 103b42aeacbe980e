"""Draw each player's progress towards each way of winning."""

from ringrift.tui.draw.board import SEAT_COLORS
from ringrift.tui.draw.charts import draw_bar
from ringrift.tui.draw.lines import Line, dim, fit, join, panel, spread, strong
from ringrift.tui.play.draw.controls import draw_seat
from ringrift.tui.play.position import Position
from ringrift.tui.play.session import Session

_GOALS = ("rings eliminated", "territory", "last standing")
_SHORT_GOALS = ("eliminated", "territory", "standing")
_LABEL_WIDTH = 18
_COUNT_WIDTH = 8


def draw_scores(session: Session, position: Position, width: int, *, tall: bool) -> list[Line]:
    """Draw a line for each goal if `tall`, or else a column."""
    inner = width - 2
    last = len(_SHORT_GOALS[-1])
    columns = ((inner - last) // 2, (inner - last) // 2, last)
    lines: list[Line] = []
    if not tall:
        headings = zip(_SHORT_GOALS, columns, strict=True)
        lines.append(join(" ", *(fit(dim(goal), column) for goal, column in headings)))
    for seat, color in enumerate(SEAT_COLORS[: len(session.seats)], 1):
        lines.append(_draw_player(session, position, seat, width - 1))
        row = join(" ")
        progress = _measure_progress(session, position, seat)
        for goal, column, (have, need) in zip(_GOALS, columns, progress, strict=True):
            count = f" {have}/{need}"
            if tall:
                bar = draw_bar(have / need, inner - _LABEL_WIDTH - _COUNT_WIDTH, color)
                lines.append(
                    join(" ", fit(dim(goal), _LABEL_WIDTH), bar, count.rjust(_COUNT_WIDTH))
                )
            else:
                bar = draw_bar(have / need, column - len(f" {need}/{need} "), color)
                row += fit(join(bar, count), column)
        if not tall:
            lines.append(row)
    return panel("PLAYERS", lines, width, "fill a bar to win")


def _draw_player(session: Session, position: Position, seat: int, width: int) -> Line:
    name = draw_seat(seat, f"{seat} {session.player_label(seat)}")
    details = join(dim(f"hand {position.hand[seat - 1]}"))
    if session.estimate is not None:
        details += join(dim(" win "), strong(f"{session.estimate[seat - 1]:>3.0%}"))
    return spread(join(strong("▶" if seat == position.seat else " "), name), details, width)


def _measure_progress(session: Session, position: Position, seat: int) -> list[tuple[int, int]]:
    """Return what a seat has and needs for each goal."""
    rules = session.game.tables
    territory = int(position.territory[seat - 1])
    majority = len(position.collapsed) - territory + 1
    rounds = position.count_rounds_alone(seat)
    result = session.game.result
    if result and result.winner == seat and result.reason in ("lps_rounds", "last_survivor"):
        rounds = rules.lps_rounds
    return [
        (int(position.eliminated[seat - 1]), rules.threshold),
        (territory, max(rules.territory, majority)),
        (rounds, rules.lps_rounds),
    ]
