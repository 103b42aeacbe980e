"""A real shard of eight games, and a way to falsify it."""

from dataclasses import replace

from ringrift.train.data.shards import GameRecord
from tests.support.paths import ROOT

RELEASED_SHARD = min((ROOT / "tests/released/learn/shards").glob("*.shard"))


def invert_values(game: GameRecord) -> GameRecord:
    rows = tuple(replace(row, root_value=1 - row.root_value) for row in game.rows)
    return replace(game, rows=rows)
