"""Detect a shard whose search values contradict the outcomes of its games.

The last search of a game nearly always sees the end, even with an untrained model. So a value that
clearly favors a loser there points to a faulty machine, not to a weak model.
"""

from pathlib import Path
from typing import Final

import numpy as np

from ringrift.train.data.shards import GameRecord, read_game_sample

MIN_DEFICIT: Final = 0.25
"""How far the winner's value must be below the mean of the other seats to contradict the result."""
MAX_CHECKED_GAMES: Final = 32
"""Bounds the cost for a node, which checks every shard that its jobs write."""
MIN_CONTRADICTIONS: Final = 4
MIN_CONTRADICTED_SHARE: Final = 0.75


def find_value_contradiction(shard: Path) -> str | None:
    """Return why a shard must not be trained on, or None. Other checks report a damaged file."""
    games = read_game_sample(shard, MAX_CHECKED_GAMES)
    # A baseline records no decisions, so its winning moves can surprise the last search.
    searched = [it for it in games if len({row.model for row in it.rows}) >= max(1, len(it.models))]
    wrong = sum(map(_is_contradicted, searched))
    if wrong < max(MIN_CONTRADICTIONS, MIN_CONTRADICTED_SHARE * len(searched)):
        return None
    return f"its search values contradict the outcome in {wrong} of {len(searched)} checked games"


def _is_contradicted(game: GameRecord) -> bool:
    values = game.rows[-1].root_value
    if len(values) < 2 or not 0 <= game.winner < len(values):
        return False
    return bool(np.delete(values, game.winner).mean() - values[game.winner] > MIN_DEFICIT)
