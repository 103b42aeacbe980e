"""Show a recent self-play game on its board."""

from ringrift.present.board import SEAT_SYMBOLS
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame
from ringrift.tui.draw import theme
from ringrift.tui.draw.board import SEAT_COLORS, render_board
from ringrift.tui.draw.lines import Line, Span, dim, join, measure, panel, rule, wrap
from ringrift.wire.games import GameSummaryView, GameView

NO_GAMES = "A game appears here when the first self-play game finishes."


def format_seat(seat: int) -> Span:
    """Return a seat's symbol and number in its color."""
    return Span(f"{SEAT_SYMBOLS[seat % 4]} {seat + 1}", SEAT_COLORS[seat % 4])


def format_result(game: GameSummaryView) -> Line:
    if game.winner is None:
        return join(dim(f"no winner: {game.ending}"))
    return join(format_seat(game.winner), dim(f" won by {game.ending}"))


def choose_featured_step(game: GameView) -> int:
    """Return the searched position with the most stacks and markers. Final boards have few."""
    pieces: set[int] = set()
    best = (False, 0, 0)
    for number, step in enumerate(game.steps, 1):
        pieces -= {change.cell for change in step.changes}
        pieces |= {change.cell for change in step.changes if change.content in ("stack", "marker")}
        best = max(best, (bool(step.candidates), len(pieces), number))
    return best[-1]


def draw_board(game: GameView, step: int, width: int, height: int) -> list[Line]:
    """Draw the position after `step` moves, centered."""
    lines = render_board(game, step, width, height)
    margin = " " * ((width - max(map(measure, lines), default=0)) // 2)
    return [join(margin, line) for line in lines]


def draw_recent_game(frame: Frame, width: int, height: int) -> list[Line]:
    """Draw a position from the selected configuration's latest game."""
    games = frame.fetch(queries.GAMES)
    summary = next((game for game in games or () if game.config == frame.config), None)
    if summary is None:
        message = NO_GAMES if games is not None else frame.data.explain_missing(queries.GAMES)
        return panel("RECENT GAME", wrap(message, width - 2, theme.DIM), width)
    query = queries.query_game(summary.id)
    game = frame.fetch(query)
    if game is None:
        return panel("RECENT GAME", [dim(frame.data.explain_missing(query))], width)
    step = choose_featured_step(game)
    heading = rule("RECENT GAME", width, f"move {step} of {len(game.steps)}")
    return [heading, *draw_board(game, step, width, height - 1)]
