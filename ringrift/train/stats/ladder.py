"""The ladder: the fixed players that hold a game configuration's rating scale in place.

`heuristic-2` is 1200 by definition, and the anchors are rated once, from their calibration matches.
A cluster's own matches never move them, so ratings are comparable between clusters.
"""

from collections.abc import Mapping
from functools import cache
from typing import Final

from ringrift.builtin.ladder import read_calibration
from ringrift.train.stats.promotion import HEURISTIC
from ringrift.train.stats.rating import Match, Rating, fit_ratings

HEURISTIC_ELO: Final = 1200.0


@cache
def load_ladder(config: str) -> Mapping[str, Rating]:
    """Return the ratings of `heuristic-2` and of the anchors calibrated for a configuration."""
    matches = [
        Match.from_histogram(match.lone, match.others, match.histogram)
        for match in read_calibration()
        if match.config == config
    ]
    return fit_ratings(matches, HEURISTIC, HEURISTIC_ELO)


def find_nearest_anchor(config: str, elo: float) -> str:
    """Return the player of the ladder, possibly `heuristic-2`, whose rating is nearest to `elo`."""
    distances = {
        name: abs(rating.elo - elo)
        for name, rating in load_ladder(config).items()
        if rating.elo is not None
    }
    return min(distances, key=distances.__getitem__)
