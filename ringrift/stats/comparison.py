"""Turn matches into an Elo difference with a verdict, for one match or for an experiment.

An experiment plays each seed's variant against that seed's control. All runs are independent, so
the seeds' differences are independent samples, and their spread includes both the luck of training
and the luck of the games.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import fmean, variance
from typing import Final, Literal

from ringrift.stats.rating import Difference, Match, head_to_head_difference
from ringrift.stats.scores import Histogram, build_histogram, t_critical_95
from ringrift.stats.sequential import SequentialTest

Verdict = Literal["better", "worse", "inconclusive"]

MIN_SEEDS: Final = 3
"""With two seeds, an interval would span 25 standard errors."""
_POWER_80: Final = 0.8416
"""The normal quantile that a true difference must add to be detected four times in five."""
_ELO_PER_LOGIT: Final = 400 / math.log(10)
SEQUENTIAL_ERROR: Final = 0.05


@dataclass(frozen=True, slots=True)
class Comparison:
    """An Elo difference and its 95% interval."""

    elo: float
    low: float
    high: float

    @property
    def verdict(self) -> Verdict:
        if self.low > 0:
            return "better"
        return "worse" if self.high < 0 else "inconclusive"

    def __str__(self) -> str:
        return f"{round(self.elo):+d} [{round(self.low):+d}, {round(self.high):+d}]"


def estimate_difference(forward: Histogram, reverse: Histogram | None = None) -> Difference:
    """Return a player's Elo lead. In the `reverse` match, its opponent had the single seat."""
    matches = [Match.from_histogram("player", "opponent", forward)]
    if reverse is not None:
        matches.append(Match.from_histogram("opponent", "player", reverse))
    difference = head_to_head_difference(matches, "player", "opponent")
    assert difference is not None, matches
    return difference


def combine_seeds(differences: Sequence[Difference]) -> Comparison:
    """Return the mean of at least `MIN_SEEDS` differences, with Student's interval.

    A few seeds can agree by chance, so the variance is at least that of their games.
    """
    seeds = len(differences)
    mean = fmean(each.elo for each in differences)
    game_variance = fmean(each.standard_error**2 for each in differences)
    spread = max(game_variance, variance(each.elo for each in differences))
    margin = t_critical_95(seeds - 1) * math.sqrt(spread / seeds)
    return Comparison(mean, mean - margin, mean + margin)


def estimate_detectable_elo(seeds: int, games: int, players: int, run_deviation: float) -> float:
    """Return the smallest true difference that an experiment finds about four times in five.

    Args:
        seeds: The number of seeds.
        games: The games of each seed.
        players: The number of seats.
        run_deviation: The standard deviation of Elo among runs with the same settings.
    """
    even = 1 / players
    game_variance = _ELO_PER_LOGIT**2 / (games * even * (1 - even))
    error = math.sqrt((game_variance + 2 * run_deviation**2) / seeds)
    return (t_critical_95(seeds - 1) + _POWER_80) * error


def find_sequential_stop(blocks: Sequence[int], seats: int, elo: float) -> tuple[int, bool] | None:
    """Test a gain of `elo` against no gain after each opening.

    Returns:
        The number of openings that decided the test and whether it found the gain, or None if the
        test needs more openings.
    """
    test = SequentialTest(error=SEQUENTIAL_ERROR, miss=SEQUENTIAL_ERROR, elo=elo)
    counts = list(build_histogram((), seats))
    for played, wins in enumerate(blocks, 1):
        counts[wins] += 1
        if played >= test.first_look:
            ratio = test.compute_ratio(tuple(counts))
            if not test.rejects_at < ratio < test.accepts_at:
                return played, ratio > 0
    return None
