"""The ladder: the fixed players that hold a game configuration's rating scale in place.

`heuristic-2` is 1200 by definition, and the anchors are rated once, from their calibration matches.
A cluster's own matches never move them, so ratings are comparable between clusters.
"""

from collections.abc import Mapping
from functools import cache
from typing import Final, NamedTuple

from ringrift.builtin.ladder import BUILTIN_MATCHES_PATH, read_calibration
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.rating import Match, Rating, fit_ratings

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


class BuiltinRating(NamedTuple):
    """A built-in model's rating, whose error excludes that of the anchor it played."""

    sha256: str
    rating: Rating
    anchor_error: float


@cache
def load_builtin_rating(config: str) -> BuiltinRating | None:
    """Return the packaged rating of a configuration's built-in model, if there is one."""
    for played in reversed(read_calibration(BUILTIN_MATCHES_PATH)):
        anchor = load_ladder(config).get(played.others)
        if played.config == config and anchor is not None and anchor.elo is not None:
            match = Match.from_histogram(played.lone, played.others, played.histogram)
            rating = fit_ratings([match], played.others, anchor.elo)[played.lone]
            return BuiltinRating(played.lone, rating, anchor.standard_error or 0.0)
    return None


def find_nearest_anchor(config: str, elo: float, *, heuristic: bool = True) -> str:
    """Return the player of the ladder that is rated nearest to `elo`, optionally `heuristic-2`."""
    distances = {
        name: abs(rating.elo - elo)
        for name, rating in load_ladder(config).items()
        if rating.elo is not None and (heuristic or name != HEURISTIC)
    }
    return min(distances, key=distances.__getitem__)
