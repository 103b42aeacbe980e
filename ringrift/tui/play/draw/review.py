"""Draw a review: the win-probability chart, the costliest turns and the model's choice."""

from bisect import bisect_left
from dataclasses import replace
from itertools import pairwise

from ringrift.tui.draw import theme
from ringrift.tui.draw.board import ORIGIN, TARGET, Mark, render_mark_sample
from ringrift.tui.draw.charts import AXIS_WIDTH, draw_bar
from ringrift.tui.draw.lines import (
    Line,
    Link,
    Span,
    bad,
    dim,
    fit,
    join,
    pad,
    panel,
    rule,
    separate,
    stack,
    strong,
    wrap,
)
from ringrift.tui.draw.win_chart import draw_win_chart
from ringrift.tui.play.draw.board import SUGGESTED, add_marks
from ringrift.tui.play.draw.controls import draw_key, draw_seat, with_link
from ringrift.tui.play.narration import describe_turn
from ringrift.tui.play.position import Position
from ringrift.tui.play.review import Review
from ringrift.tui.play.turns import Turn
from ringrift.wire.text import printable

MAX_CHART_HEIGHT = 17
_SUGGESTED_END = replace(SUGGESTED, symbol="*")
_MISTAKE_WIDTH = 17
_ARROWS = ("↖↑↗", "← →", "↙↓↘")


def mark_review(review: Review) -> dict[str, Mark]:
    """Mark the step that is shown, or else the played path and the model's path."""
    marks: dict[str, Mark] = {}
    played = review.turn
    suggested = review.alternative
    if step := review.step:
        played, suggested = (None, step.move) if step.is_suggested else (step.move, None)
        if not step.move.path:
            add_marks(marks, step.move.changed_cells, SUGGESTED if step.is_suggested else ORIGIN)
    for turn, start, end in ((played, ORIGIN, TARGET), (suggested, SUGGESTED, _SUGGESTED_END)):
        if turn is not None:
            _mark_path(marks, turn, start)
            add_marks(marks, turn.path[-1:], end)
    return marks


def _mark_path(marks: dict[str, Mark], turn: Turn, mark: Mark) -> None:
    """Draw arrows from the start of each jump to its landing."""
    position = turn.positions[0]
    for origin, target in pairwise(turn.path):
        arrow = _find_arrow(position, origin, target)
        for cell in position.list_cells_between(origin, target) or ():
            marks.setdefault(
                cell, replace(mark, walls="", background=theme.BACKGROUND, symbol=arrow)
            )
        add_marks(marks, [origin], replace(mark, symbol=arrow))


def _find_arrow(position: Position, origin: str, target: str) -> str:
    x, y = position.coordinates[origin]
    target_x, target_y = position.coordinates[target]
    down = target_y - y
    # Each hexagonal row is shifted by half a cell.
    across = 2 * (target_x - x) + (down if position.board.is_hex else 0)
    return _ARROWS[(down >= 0) + (down > 0)][(across >= 0) + (across > 0)]


def draw_review_prompt(review: Review) -> Line:
    turn = review.turn
    if turn is None:
        return join(strong("Last position"))
    if step := review.step:
        source = "model plays" if step.is_suggested else "played"
        title = f"turn {turn.number}, {source}: step {step.number} of {step.count}"
        style = theme.CHAMPION if step.is_suggested else theme.STRONG
        return join(draw_seat(turn.seat, f"Seat {turn.seat} "), Span(title, style))
    line = join(draw_seat(turn.seat, f"Seat {turn.seat} "), strong(f"before turn {turn.number}"))
    if chances := review.get_chances(review.at):
        change = f"win chance {chances[0]:.0%} → {chances[1]:.0%}"
        line += join(dim(" · "), bad(change) if review.at in review.mistakes else change)
    return line


def draw_review_panel(review: Review, width: int, height: int) -> list[Line]:
    choices = _draw_choices(review, width)
    if review.error is not None:
        error = wrap(printable(str(review.error)), width - 1, theme.BAD)
        return stack(panel("NO ANALYSIS", error, width), choices)
    chart = _draw_chart(review, width, min(MAX_CHART_HEIGHT, height // 3))
    lines = stack(chart, _draw_mistakes(review, width), choices, gap=int(height > 24))
    if len(lines) <= height:
        return lines
    if review.shows_text_only:
        return [*pad(choices, height)[: height - 1], join(" ", draw_key("tab", "show the chart"))]
    return [*lines[: height - 1], join(dim(" … "), draw_key("tab", "read the rest"))]


def _draw_chart(review: Review, width: int, height: int) -> list[Line]:
    numbers = [*(turn.number for turn in review.turns), review.turns[-1].number + 1]
    points = list(zip(numbers, review.estimates, strict=False))
    players = review.turns[0].tables.players
    # With two players, the second line would only mirror the first.
    seats = [review.main_seat - 1] if players == 2 else range(players)
    chart = draw_win_chart(points, seats, numbers[review.at], numbers[-1], (width, height))
    columns = width - AXIS_WIDTH
    places = [round((n - 1) / (numbers[-1] - 1) * (2 * columns - 1)) // 2 for n in numbers]
    marks = [
        Span("╌", theme.RULE, Link("turn", str(bisect_left(places, column))))
        for column in range(columns)
    ]
    for index in reversed(review.mistakes):
        marks[places[index]] = Span("!", theme.BAD, Link("turn", str(index)))
    marks[places[review.at]] = Span(
        "↑", theme.BAD if review.at in review.mistakes else theme.STRONG
    )
    note: Line = []
    if review.at < len(review.estimates):
        values = review.estimates[review.at]
        note = separate((draw_seat(seat + 1, f"{values[seat]:.0%}") for seat in seats), " ")
    heading = rule("WIN ESTIMATE", width, note)
    return [heading, *pad(chart, height), join(dim("turn ".rjust(AXIS_WIDTH)), marks)]


def _draw_mistakes(review: Review, width: int) -> list[Line]:
    if not review.is_estimated:
        done = len(review.estimates)
        total = len(review.turns) + 1
        return panel("ANALYZING", [draw_bar(done / total, width - 2)], width, f"{done}/{total}")
    entries: list[Line] = []
    for index, cost in review.mistakes.items():
        turn = review.turns[index]
        pointer = strong("▸" if index == review.at else " ")
        entry = join(pointer, draw_seat(turn.seat, f"turn {turn.number}"), bad(f" -{cost:.0%}"))
        entries.append(with_link(fit(entry, _MISTAKE_WIDTH), Link("turn", str(index))))
    per_line = width // _MISTAKE_WIDTH
    lines = [join(*entries[at : at + per_line]) for at in range(0, len(entries), per_line)]
    heading = rule("COSTLIEST TURNS", width, "worst first")
    return [heading, *(lines or [join(dim(" The model found no mistakes."))])]


def _draw_choices(review: Review, width: int) -> list[Line]:
    if review.turn is None:
        return panel("LAST TURN", wrap(describe_turn(review.turns[-1]), width - 1), width)
    legend = join(render_mark_sample(ORIGIN, " from "), render_mark_sample(TARGET, " to"))
    played = panel("PLAYED", wrap(describe_turn(review.turn), width - 1), width, legend)
    if review.error is not None:
        return played
    text = "Thinking…"
    if review.agrees(review.at):
        text = "The same."
    elif review.at in review.suggestions:
        text = describe_turn(review.suggestions[review.at])
    sample = join(
        render_mark_sample(SUGGESTED, " from "), render_mark_sample(_SUGGESTED_END, " to")
    )
    return played + panel("MODEL PLAYS", wrap(text, width - 1, theme.GOLD), width, sample)
