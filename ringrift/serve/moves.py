"""Validate a move request and compute its response."""

from collections.abc import Mapping
from typing import TYPE_CHECKING

from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.game import Game
from ringrift.player.levels import Level
from ringrift.player.options import Deadline
from ringrift.player.positions import check_position
from ringrift.serve.messages import Limits, ModelIdentity, MoveRequest, MoveResponse, MoveView
from ringrift.wire.http.requests import RequestError

if TYPE_CHECKING:
    from ringrift.player.model import Model

_MAX_UNDO_STEPS = 256
"""A game keeps up to 6 KB for each move until it is copied."""


def select_simulations(request: MoveRequest, limits: Limits) -> int:
    """Return the request's search budget. Raises `RequestError` if it is out of range."""
    simulations = limits.simulations if request.simulations is None else request.simulations
    if not 1 <= simulations <= limits.max_simulations:
        raise RequestError(
            422,
            f"Invalid simulations: expected 1 to {limits.max_simulations}.",
            "invalid_simulations",
        )
    return simulations


def compute_move(
    request: MoveRequest, simulations: int, models: Mapping[str, Model], deadline: Deadline
) -> MoveResponse:
    """Search the requested position with the model for its configuration. This blocks.

    Raises:
        RequestError: The position or a move is illegal, or no model plays the configuration.
    """
    game = _play_moves(_start_game(request, models), request.moves)
    model = models[game.config]
    seat = game.seat
    analysis = model.analyzers.analyze(
        game, Level(simulations, temperature=1.0), request.seed, deadline
    )
    move = analysis.moves[0].move if analysis.moves else None
    if move is not None:
        game.play(move)
    result = game.result
    return MoveResponse(
        move=move,
        seat=seat or None,
        forced=analysis.forced,
        win_probabilities=analysis.win_probabilities,
        ranked_moves=tuple(MoveView(m.move, m.win_probability, m.visits) for m in analysis.moves),
        next_position=game.state,
        next_seat=game.seat or None,
        winner=None if result is None else result.winner,
        simulations=simulations,
        model=ModelIdentity(model.config, model.sha256, model.generation),
        timed_out=analysis.timed_out,
    )


def _start_game(request: MoveRequest, models: Mapping[str, Model]) -> Game:
    if request.config is not None:
        _require_model(request.config, models)
    elif request.position is None and len(models) > 1:
        raise RequestError(
            422, f"Missing config: expected one of {', '.join(models)}.", "unknown_config"
        )
    try:
        if request.position is None:
            return Game.new(request.config or next(iter(models)), swap=request.swap)
        if request.swap:
            raise EngineError(
                "swap cannot be combined with position, which has its own swap field."
            )
        game = Game.from_text(request.position)
        _require_model(game.config, models)
        if request.config not in (None, game.config):
            raise EngineError(f"The position is for {game.config}, but config is {request.config}.")
        check_position(game, game.config)
    except EngineError as error:
        raise RequestError(422, str(error), "illegal_position") from error
    return game


def _require_model(config: str, models: Mapping[str, Model]) -> None:
    if config not in models:
        raise RequestError(
            422,
            f"This server has no model for {quote_truncated(config)}: expected "
            f"{' or '.join(models)}.",
            "unknown_config",
        )


def _play_moves(game: Game, moves: tuple[str, ...]) -> Game:
    for index, move in enumerate(moves):
        if index % _MAX_UNDO_STEPS == 0:
            game = game.copy()
        try:
            game.play(move)
        except EngineError as error:
            legal = game.legal()
            hint = f" Include the forced move {legal[0]!r} first." if len(legal) == 1 else ""
            raise RequestError(422, f"moves[{index}]: {error}{hint}", "illegal_move") from error
    return game
