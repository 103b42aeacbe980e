"""Name the player in each seat, and get the moves of the players that are not models."""

from collections.abc import Callable

import numpy as np

from ringrift.base.text import normalize_input
from ringrift.engine.baselines import BASELINES, RANDOM_NAME, find_baseline
from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.game import Game
from ringrift.engine.heuristic import TURN_NAME
from ringrift.engine.kernels import legal_moves, new_scratch
from ringrift.engine.rng import seed_rng
from ringrift.engine.trace import RECORDED

HUMAN = "human"
_PLAYER_ALIASES = {"random": RANDOM_NAME, "heuristic": TURN_NAME}
"""Short player names and the baseline versions that they currently refer to."""


BUILT_IN_PLAYERS = (HUMAN, *sorted([*_PLAYER_ALIASES, *BASELINES]), RECORDED)


def choose_fair_seat(players: int) -> int:
    """Return a seat that gives a new player an even or better start."""
    # The built-in models give seat 2 of two over 80% on the small boards, and about 60% on the
    # large ones. With more players, every seat is within three points of an even share.
    return 2 if players == 2 else 1


def split_seats(text: str, is_model: Callable[[str], bool] | None = None) -> tuple[str, ...]:
    """Split a player list into built-in names and the model references that `is_model` accepts."""
    seats: list[str] = []
    for typed in text.replace("，", ",").split(","):
        name = normalize_input(typed).strip().lower()
        if name in BUILT_IN_PLAYERS:
            seats.append(name)
        elif is_model is not None and is_model(typed.strip()):
            seats.append(typed.strip())
        else:
            models = ", or a model such as champion or ./FILE" if is_model else ""
            raise EngineError(
                f"Unknown player {quote_truncated(name)}: expected one of "
                f"{', '.join(BUILT_IN_PLAYERS)}{models}."
            )
    return tuple(seats)


def parse_seats(
    text: str | None, count: int, is_model: Callable[[str], bool] | None = None
) -> tuple[str, ...]:
    """Parse a player list such as `human,heuristic`. Default to one human against heuristics."""
    if text is None:
        return (HUMAN, *["heuristic"] * (count - 1))
    seats = split_seats(text, is_model)
    if len(seats) != count:
        raise EngineError(f"Wrong number of seats: expected {count} players, got {len(seats)}.")
    return seats


def choose_baseline_move(name: str, game: Game, seed: int) -> str:
    """Return the named baseline's move. The result is deterministic for a given seed."""
    tables = game.tables
    row = game.row
    scratch = new_scratch(tables)
    n = legal_moves(tables, row, scratch.moves, scratch)
    moves = np.array(scratch.moves[:n])
    player = find_baseline(_PLAYER_ALIASES.get(name, name))(tables)
    return game.legal()[player.choose(row, moves, seed_rng(seed))]
