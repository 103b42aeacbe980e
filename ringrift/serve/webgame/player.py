"""Answer the web game's requests with the served models. These functions block."""

import datetime as dt
import secrets
import time
from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING

from ringrift.engine import moves
from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.game import Game
from ringrift.engine.kernels import fill_region, new_scratch, next_choice_for_move
from ringrift.engine.kernels.board import collapse, set_marker
from ringrift.engine.kernels.movement import has_move_or_capture
from ringrift.engine.moves import KIND_MASK
from ringrift.engine.state import Tables, new_state
from ringrift.player.levels import MIN_TACTICAL_SIMULATIONS, Level, get_level
from ringrift.player.options import Deadline
from ringrift.serve.webgame.messages import (
    EvaluationRequest,
    GameState,
    MoveReply,
    MoveRequest,
    PositionEvaluation,
    Score,
    SeatEvaluation,
)
from ringrift.serve.webgame.moves import MoveWriter
from ringrift.serve.webgame.positions import WebPosition, get_config_name, read_position
from ringrift.serve.webgame.referee import WebReferee
from ringrift.train.tactics.walk import TURN_END, Allowance, Threats, TurnWalker
from ringrift.train.tactics.wins import WinFinder

if TYPE_CHECKING:
    from ringrift.player.model import Model

EVALUATION_STRENGTH = Level(
    simulations=64, temperature=1.0, large_board_simulations=MIN_TACTICAL_SIMULATIONS
)
_FORCED_STRENGTH = Level(simulations=1, temperature=1.0)
_LINE_KINDS = (
    moves.LINE,
    moves.LINE_WHOLE,
    moves.LINE_WINDOW,
    moves.RECOVER_LINE,
    moves.RECOVER_WINDOW,
)


class UnplayableError(Exception):
    """A well-formed request that no model can answer. `code` labels the metrics."""

    def __init__(self, code: str, message: str) -> None:
        super().__init__(message)
        self.code = code


def choose_move(request: MoveRequest, models: Mapping[str, Model], deadline: Deadline) -> MoveReply:
    """Return a move that the caller accepts. Raises `UnplayableError`."""
    started = time.perf_counter()
    state = request.game_state
    model, position = _prepare(state, models)
    if request.player_number != state.current_player:
        raise UnplayableError(
            "invalid_position",
            f"Seat {request.player_number} asked for a move, but seat {state.current_player} is "
            "to act.",
        )
    referee = WebReferee(position)
    playable = referee.list_candidates()
    if not playable and position.game.phase == "movement":
        # The server lists recoveries by the standard line length, even where its lines are longer.
        position = position.with_line_length(position.required_line_length)
        playable = WebReferee(position).list_playable()
    game = _select_search_game(position, playable)
    if not playable and game.phase != "ring_placement":
        raise UnplayableError(
            "no_move", f"The game offers none of the legal moves in {game.phase}."
        )
    strength = get_level(request.difficulty) if len(playable) > 1 else _FORCED_STRENGTH
    seed = secrets.randbits(63) if request.seed is None else request.seed
    analyze = partial(
        model.analyzers.analyze,
        game,
        strength,
        seed,
        deadline,
        reuse_tree=True,
        limits=referee.limits,
    )
    analysis = analyze(playable or None)
    if playable and game.phase == "ring_placement" and not referee.is_safe(analysis.moves[0].move):
        analysis = analyze(referee.list_playable())
    # The game treats a seat that could only place several rings as unable to place.
    move = analysis.moves[0].move if playable else "no_placement_action"
    return MoveReply(
        move=MoveWriter(position).write(move),
        evaluation=analysis.moves[0].win_probability,
        thinking_time_ms=round(1000 * (time.perf_counter() - started)),
        difficulty=request.difficulty,
    )


def evaluate_position(
    request: EvaluationRequest, models: Mapping[str, Model], deadline: Deadline
) -> PositionEvaluation:
    """Return each seat's margin and probability of winning. Raises `UnplayableError`."""
    state = request.game_state
    wins = _estimate_wins(state, models, deadline)
    per_player = {
        seat: SeatEvaluation(100 * (share - 1 / len(wins)), share)
        for seat, share in enumerate(wins, 1)
    }
    return describe_evaluation(state, per_player)


def describe_evaluation(
    state: GameState, per_player: dict[int, SeatEvaluation]
) -> PositionEvaluation:
    return PositionEvaluation(
        per_player=per_player,
        move_number=len(state.move_history),
        board_type=state.board_type,
        game_id=state.id,
        generated_at=dt.datetime.now(dt.UTC).isoformat(timespec="milliseconds"),
    )


def score_position(
    request: EvaluationRequest, models: Mapping[str, Model], deadline: Deadline
) -> Score:
    """Return one seat's probability of winning. Raises `UnplayableError`."""
    wins = _estimate_wins(request.game_state, models, deadline)
    seat = request.player_number or request.game_state.current_player
    if not 1 <= seat <= len(wins):
        raise UnplayableError("invalid_position", f"The game has no seat {seat}.")
    return Score(wins[seat - 1], {"win_probability": wins[seat - 1]})


def warm_up(model: Model) -> None:
    """Load or compile the kernels that requests need, so that the first request is not slow."""
    game = model.new_game()
    model.analyzers.analyze(game, Level(simulations=2, temperature=1.0), 0, Deadline())
    _load_late_kernels(game.tables)
    game.play(game.legal()[0])
    playable = WebReferee(
        WebPosition(game, is_sandbox=False, follows_payment=False)
    ).list_playable()
    model.analyzers.analyze(Game.from_text(game.state), _FORCED_STRENGTH, 0, Deadline(), playable)


def _load_late_kernels(t: Tables) -> None:
    """Call the kernels that the first turn of a game does not need."""
    row = new_state(t)
    has_move_or_capture(t, row, 0)
    next_choice_for_move(t, row, moves.SKIP_PLACEMENT)
    fill_region(t, row, moves.REGION, new_scratch(t))
    next(TurnWalker(t).walk(row, [], TURN_END, Allowance(1), threats=Threats()), None)
    WinFinder(t).find(row)
    set_marker(row, 0, 0)
    collapse(row, 1, 0)
    for read_field in (moves.field_a, moves.field_b, moves.field_c, moves.field_d):
        read_field(0)


def _estimate_wins(
    state: GameState, models: Mapping[str, Model], deadline: Deadline
) -> tuple[float, ...]:
    seats = range(1, len(state.players) + 1)
    if state.winner in seats:
        return tuple(float(seat == state.winner) for seat in seats)
    model, position = _prepare(state, models)
    # Without reuse, an evaluation would discard the tree that the next move continues.
    analysis = model.analyzers.analyze(
        position.to_search_game(), EVALUATION_STRENGTH, None, deadline, reuse_tree=True
    )
    return analysis.win_probabilities


def _prepare(state: GameState, models: Mapping[str, Model]) -> tuple[Model, WebPosition]:
    config = get_config_name(state)
    if config not in models:
        raise UnplayableError(
            "unknown_config",
            f"This server has no model for {quote_truncated(config)}. Add `builtin` to its models.",
        )
    if state.winner is not None or state.current_phase == "game_over":
        raise UnplayableError("game_over", "The game is over.")
    try:
        return models[config], read_position(state)
    except EngineError as error:
        raise UnplayableError("invalid_position", str(error)) from error


def _select_search_game(position: WebPosition, playable: Sequence[int]) -> Game:
    """Return the game to search. A move that collapses a line is legal only with its length."""
    collapses_line = any(move & KIND_MASK in _LINE_KINDS for move in playable)
    return position.game if collapses_line else position.to_search_game()
