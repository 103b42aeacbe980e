"""The games behind every released built-in model, which a cluster that starts from one inherits.

The list includes the models of earlier releases, because their clusters outlive an upgrade.
"""

from functools import cache

from ringrift.builtin import DIRECTORY
from ringrift.wire.decoding import json_decoder

GAMES_PATH = DIRECTORY / "games.json"
"""Each model's self-play games in its own game configuration, by the hash of its file."""


@cache
def _load_games() -> dict[str, int]:
    return json_decoder(dict[str, int]).decode(GAMES_PATH.read_bytes())


def count_builtin_games(sha256: str) -> int:
    """Return the games that a built-in model was trained on, or 0 for any other model."""
    return _load_games().get(sha256, 0)
