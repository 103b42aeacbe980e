"""The Games screen: step through recent self-play games with the model's win estimate."""

from functools import partial
from typing import Final

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page, PageKey
from ringrift.tui.dashboard.panels.board import (
    NO_GAMES,
    choose_featured_step,
    draw_board,
    format_result,
    format_seat,
)
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.board import SEAT_COLORS, board_size, render_legend
from ringrift.tui.draw.charts import draw_bar
from ringrift.tui.draw.lines import (
    COLUMN_GAP,
    Content,
    Line,
    Span,
    accent,
    align,
    beside,
    dim,
    join,
    measure,
    pad,
    panel,
    rule,
    separate,
    stack,
    strong,
)
from ringrift.tui.draw.table import Column, Table
from ringrift.tui.draw.win_chart import draw_win_chart
from ringrift.wire.games import GameSummaryView, GameView

GAME_TABLE: Final = "games"
MAX_CANDIDATES: Final = 4
MIN_BOARD_COLUMN: Final = 38


def draw(frame: Frame) -> list[Line]:
    data, state, gap = frame.data, frame.state, frame.gap
    games = list(frame.fetch(queries.GAMES) or ())
    if state.game is not None and state.game not in games:
        games.append(state.game)  # Keep the open game after the cluster has replaced it.
    view = frame.arrange(_build_table(data, games))
    if view.current is None or frame.plain:
        return frame.draw(view, frame.width, frame.height)
    if view.current != state.game:
        state.game, state.step, state.playing = view.current, None, False
        view.select(view.current.id)
    query = queries.query_game(view.current.id)
    game = frame.fetch(query)
    if game is None:
        message = [join(" ", dim(data.explain_missing(query)))]
        return stack(message, frame.draw(view, frame.width, frame.height - 2), gap=gap)
    step = _get_step(frame, game)
    left = max(MIN_BOARD_COLUMN, board_size(game, frame.width // 2, frame.height - 1)[0] + 2)
    right = frame.width - left - COLUMN_GAP
    candidates = _draw_candidates(game, step, right) if frame.is_tall else []
    moves = _draw_moves(game, step, right)
    table = frame.draw(view, right, max(4, frame.height // 4))
    used = sum(len(block) + gap for block in (candidates, moves, table) if block)
    estimate = _draw_estimate(game, step, right, frame.height - used)
    return beside(
        (_draw_position(game, step, left, frame.height), left),
        (stack(estimate, candidates, moves, table, gap=gap), right),
    )


def _get_step(frame: Frame, game: GameView) -> int:
    step = frame.state.step
    return choose_featured_step(game) if step is None else min(step, len(game.steps))


def _build_table(data: ClusterData, games: list[GameSummaryView]) -> Table[GameSummaryView]:
    is_loaded = data.get(queries.GAMES) is not None
    return Table(
        name=GAME_TABLE,
        title="RECENT GAMES",
        columns=[
            Column("CONFIG", lambda game: strong(game.config)),
            Column("PLAYER", lambda game: dim(game.player), drop=1),
            Column("MOVES", lambda g: str(g.moves), lambda g: g.moves, right=True, drop=3),
            Column("RESULT", format_result, flex=22),
            Column("NODE", lambda game: dim(data.get_name(game.node)), drop=4),
            Column(
                "TIME",
                lambda g: dim(text.recent_time(g.at, data.status.at)),
                lambda g: g.at,
                True,
                drop=2,
            ),
        ],
        rows=games,
        key=lambda game: game.id,
        note=join(accent("↑ ↓"), dim(" select")),
        empty=NO_GAMES if is_loaded else data.explain_missing(queries.GAMES),
    )


def _draw_position(game: GameView, step: int, width: int, height: int) -> list[Line]:
    heading = rule(game.summary.config, width, game.summary.player)
    board = draw_board(game, step, width, height - 1)
    legend = [join(" ", line) for line in render_legend(game.players)]
    return stack([heading, *board], legend if len(board) + len(legend) + 2 <= height else [])


def _draw_estimate(game: GameView, step: int, width: int, height: int) -> list[Line]:
    """Show each seat's latest estimate and score, and chart the estimates. Later moves are dim."""
    played = game.steps[:step]
    estimates = [(n, move.values) for n, move in enumerate(played, 1) if move.values]
    rows: list[list[Content]] = []
    label = "territory" if width >= 48 else "terr."
    for seat in range(game.players):
        value = estimates[-1][1][seat] if estimates else None
        rings, cells = (
            (played[-1].eliminated[seat], played[-1].territory[seat]) if played else (0, 0)
        )
        score = f"rings {rings}/{game.rings_to_win} · {label} {cells}/{game.territory_to_win}"
        bar = draw_bar(value or 0.0, max(0, min(24, width - 48)), SEAT_COLORS[seat])
        percent = dim(f"{text.UNKNOWN:>5}") if value is None else strong(f"{100 * value:3.0f} %")
        rows.append([format_seat(seat), join(bar, " ", percent), dim(score)])
    lines = panel("WIN ESTIMATE", align(rows), width, f"move {step} of {len(game.steps)}")
    if not any(move.values for move in game.steps):
        return [*lines, join(" ", dim("No estimates: this game was played without a model."))]
    points = [(n, move.values) for n, move in enumerate(game.steps, 1) if move.values]
    size = (width - 1, min(20, height - len(lines)))
    chart = draw_win_chart(points, range(game.players), step, len(game.steps), size)
    return pad(lines + chart, min(height, len(lines) + 20))


def _draw_candidates(game: GameView, step: int, width: int) -> list[Line]:
    candidates = game.steps[step - 1].candidates if step else ()
    shown = [c for n, c in enumerate(candidates) if n < MAX_CANDIDATES or c.played]
    del shown[MAX_CANDIDATES - 1 : -1]  # Keep the played move even if it ranks lower.
    rows: list[list[Content]] = [
        [
            strong(f"▸ {each.move}") if each.played else f"  {each.move}",
            join(draw_bar(each.policy, 12), f" {100 * each.policy:3.0f} %"),
            dim(plural(each.visits, "visit")),
        ]
        for each in shown
    ]
    body = align(rows) or [join(dim("No search results were recorded for this move."))]
    return pad(panel("SEARCH", body, width, "policy after search"), MAX_CANDIDATES + 1)


def _draw_moves(game: GameView, step: int, width: int) -> list[Line]:
    """List as many moves as fit, ending with the current move."""
    line: Line = []
    for number in range(step, 0, -1):
        move = game.steps[number - 1]
        name = Span(move.move, theme.STRONG if number == step else theme.PLAIN)
        longer = separate([join(Span(f"{number}. ", SEAT_COLORS[move.seat]), name), line], "  ")
        if line and measure(longer) > width - 2:
            break
        line = longer
    note = format_result(game.summary)
    return panel("MOVES", [line or dim("Start position")], width, note)


def _find_game(frame: Frame) -> GameView | None:
    game = frame.state.game
    return None if game is None else frame.data.get(queries.query_game(game.id))


def _has_game(frame: Frame) -> bool:
    return _find_game(frame) is not None


def _seek(moves: int, frame: Frame) -> None:
    if (game := _find_game(frame)) is not None:
        frame.state.step = max(0, min(len(game.steps), _get_step(frame, game) + moves))
        frame.state.playing = False


def _toggle_playback(frame: Frame) -> None:
    game, state = _find_game(frame), frame.state
    if game is not None and state.step in (None, len(game.steps)):
        state.step = 0
    state.playing = not state.playing


def _advance(frame: Frame) -> None:
    _seek(1, frame)
    game = _find_game(frame)
    frame.state.playing = game is not None and frame.state.step != len(game.steps)


_WHOLE_GAME: Final = 1_000_000
PAGE: Final = Page(
    "games",
    "Games",
    draw,
    keys=(
        PageKey(("right",), "← →", "move", partial(_seek, 1), _has_game),
        PageKey(("left",), "", "previous move", partial(_seek, -1), _has_game),
        PageKey(("p",), "p", "play/pause", _toggle_playback, _has_game),
        PageKey(("home",), "home end", "first/last", partial(_seek, -_WHOLE_GAME), _has_game),
        PageKey(("end",), "", "last move", partial(_seek, _WHOLE_GAME), _has_game),
    ),
    animate=_advance,
    json=("games",),
)
