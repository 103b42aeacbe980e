"""Find the evaluator whose results in a match cannot be explained by chance."""

import math
from collections.abc import Sequence
from typing import Final

from ringrift.stats.scores import Histogram

MIN_STANDARD_ERRORS: Final = 5.0
"""Chance exceeds this once in two million comparisons. A large fleet makes thousands a day."""
MIN_OPENINGS: Final = 30
"""Fewer openings on either side make the normal approximation too optimistic."""


def find_dissenters(histograms: Sequence[Histogram]) -> list[int]:
    """Return the position of the histogram that clearly differs from the rest, if there is one.

    If there are only two, either could be wrong, so both are returned.
    """
    total = [sum(column) for column in zip(*histograms, strict=True)]
    deviations = [_measure_deviation(histogram, total) for histogram in histograms]
    if max(deviations, default=0.0) < MIN_STANDARD_ERRORS:
        return []
    return [0, 1] if len(histograms) == 2 else [deviations.index(max(deviations))]


def _measure_deviation(own: Histogram, total: Sequence[int]) -> float:
    """Return the standard errors between one evaluator's wins per opening and the others'."""
    openings = sum(total)
    own_openings = sum(own)
    if min(own_openings, openings - own_openings) < MIN_OPENINGS:
        return 0.0
    mean = sum(wins * count for wins, count in enumerate(total)) / openings
    variance = sum((wins - mean) ** 2 * count for wins, count in enumerate(total)) / openings
    excess = sum((wins - mean) * count for wins, count in enumerate(own))
    spread = math.sqrt(variance * own_openings * (openings - own_openings) / openings)
    return abs(excess) / spread if spread else 0.0
