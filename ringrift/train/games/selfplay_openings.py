"""Play the random openings of self-play games.

Evaluation matches have their own generator in `openings.py`. Nodes of different versions replay
matches from a seed, so those openings are fixed, while these can change between releases.
"""

from functools import cache

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.notation import get_board_name
from ringrift.engine.rng import Rng, randbelow
from ringrift.engine.state import Moves, Row, new_state, tables_for
from ringrift.train.data.replay import Referee, play_random_turns


def play_random_opening(referee: Referee, turns: int, rng: Rng) -> tuple[Row, Moves, list[int]]:
    """Start a game with `turns` random turns. Return (position, next choices, moves played).

    An opening of one turn is drawn uniformly from all first turns. Drawing its two moves separately
    would favor tall stacks and edge cells, which have fewer moves.
    """
    t = referee.tables
    state = new_state(t)
    if turns != 1:
        return state, *play_random_turns(referee, state, turns, rng)
    first_turns = _list_first_turns(Config(get_board_name(t), t.players))
    placement, movement = first_turns[randbelow(rng, len(first_turns))].tolist()
    _, placed = referee.play(state, placement)
    choices, moved = referee.play(state, movement)
    return state, choices, placed + moved


@cache
def _list_first_turns(config: Config) -> NDArray[np.int64]:
    """Return every (placement, movement). On an empty board, a turn has no other decisions."""
    referee = Referee(tables_for(config))
    start = new_state(referee.tables)
    return np.array(
        [
            (placement, movement)
            for placement in referee.legal_moves(start).tolist()
            for movement in referee.play(start.copy(), placement)[0].tolist()
        ]
    )
