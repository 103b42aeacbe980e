"""Match scores and their confidence intervals.

A *block* is one opening played in every seat rotation. Its games are correlated, so the block is
the statistical unit. A match is summarized by an additive histogram, where `histogram[k]` is the
number of blocks in which the candidate won k games.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

Histogram = tuple[int, ...]

NORMAL_95 = 1.959963984540054

DISTINCT_SHARE = 0.9
"""Minimum fraction of distinct games and openings. A repeated game adds no information."""


def build_histogram(wins_per_block: Sequence[int], rotations: int) -> Histogram:
    """Count blocks by their number of wins.

    Args:
        wins_per_block: The candidate's wins in each block.
        rotations: Games per block, which equals the number of players.

    Returns:
        A tuple of `rotations + 1` counts, indexed by wins.

    Raises:
        ValueError: A win count is outside 0 to `rotations`.
    """
    counts = [0] * (rotations + 1)
    for wins in wins_per_block:
        if not 0 <= wins <= rotations:
            raise ValueError(f"Expected 0 to {rotations} wins per block, got {wins}.")
        counts[wins] += 1
    return tuple(counts)


def sum_histograms(histograms: Sequence[Histogram], rotations: int) -> Histogram:
    """Return the histogram of several parts of a match, of which there may be none."""
    return tuple(map(sum, zip((0,) * (rotations + 1), *histograms, strict=True)))


@dataclass(frozen=True, slots=True)
class Score:
    """A candidate's result against one opponent.

    Attributes:
        histogram: Block counts, indexed by wins.
        distinct_openings: Number of distinct openings, if known.
        distinct_games: Number of distinct final positions, if known.

    Raises:
        ValueError: The histogram has fewer than two entries or a negative count.
    """

    histogram: Histogram
    distinct_openings: int | None = None
    distinct_games: int | None = None

    def __post_init__(self) -> None:
        if len(self.histogram) < 2 or min(self.histogram) < 0:
            raise ValueError(
                f"Invalid histogram {list(self.histogram)}: expected 2 or more non-negative counts."
            )

    @property
    def rotations(self) -> int:
        """The number of games per block, which equals the number of seats."""
        return len(self.histogram) - 1

    @property
    def openings(self) -> int:
        """The number of blocks played."""
        return sum(self.histogram)

    @property
    def games(self) -> int:
        return self.openings * self.rotations

    @property
    def wins(self) -> int:
        """The number of games that the candidate won."""
        return sum(k * count for k, count in enumerate(self.histogram))

    @property
    def even(self) -> float:
        """The expected win rate against equal opponents."""
        return 1 / self.rotations

    @property
    def score(self) -> float | None:
        """The win rate, or None if there are no games."""
        return self.wins / self.games if self.games else None


def check_diversity(score: Score, share: float = DISTINCT_SHARE) -> str | None:
    """Return why a match is too repetitive to use, or None if it is diverse enough.

    At least `share` of the openings and games must be distinct. Unknown counts fail the check.
    """
    counted = (
        ("openings", score.distinct_openings, score.openings),
        ("games", score.distinct_games, score.games),
    )
    for name, distinct, played in counted:
        if distinct is None:
            return f"the number of distinct {name} is unknown"
        if distinct < share * played:
            # Stored in summary files and compared during verification: do not reword.
            return f"{distinct} of {played} {name} are distinct; {share:.0%} are required"
    return None


def block_scores(histogram: Histogram, virtual: float) -> tuple[float, float]:
    """Return the mean and variance of block scores, adding `virtual` blocks at each extreme."""
    rotations = len(histogram) - 1
    counts = [float(count) for count in histogram]
    counts[0] += virtual
    counts[-1] += virtual
    total = sum(counts)
    mean = sum(k * count for k, count in enumerate(counts)) / (total * rotations)
    squares = sum(count * (k / rotations - mean) ** 2 for k, count in enumerate(counts))
    return mean, squares / (total - 1)


def effective_games(histogram: Histogram) -> float:
    """Return the effective sample size, between the number of blocks and the number of games.

    This divides the games by the design effect of cluster sampling (Kish 1965). One all-win and one
    all-loss block are added first, so that short or one-sided matches count each block as one game.
    The design effect is at least 1: seat rotation can reduce the variance, but an estimate from a
    few blocks is too noisy to justify a narrower interval.
    """
    rotations = len(histogram) - 1
    blocks = sum(histogram)
    if blocks == 0:
        return 0.0
    mean, variance = block_scores(histogram, 1.0)
    design_effect = rotations * variance / (mean * (1 - mean))
    return blocks * rotations / min(max(design_effect, 1.0), float(rotations))


def t_critical_95(freedom: int) -> float:
    """Return the two-sided 95% quantile of Student's t within 1%, for `freedom` >= 2.

    This is the third-order expansion in Abramowitz and Stegun 26.7.5. It is 5% off at two degrees
    of freedom, so the exact value is used there.
    """
    if freedom < 3:
        return 4.302652729696142
    z, n = NORMAL_95, float(freedom)
    return (
        z
        + (z**3 + z) / (4 * n)
        + (5 * z**5 + 16 * z**3 + 3 * z) / (96 * n**2)
        + (3 * z**7 + 19 * z**5 + 17 * z**3 - 15 * z) / (384 * n**3)
    )


def confidence_interval(histogram: Histogram) -> tuple[float, float, float]:
    """Compute a match's win rate and 95% confidence interval.

    This is the Wilson (1927) interval, which remains valid at 0% and 100%. It uses
    `effective_games` as the sample size, and Student's t because the variance is estimated.

    Args:
        histogram: Block counts, indexed by wins.

    Returns:
        The win rate, lower bound and upper bound, each in [0, 1].

    Raises:
        ValueError: The histogram is invalid or has no games.
    """
    summary = Score(histogram)
    share = summary.score
    if share is None:
        raise ValueError("Cannot compute a confidence interval: the histogram has no games.")
    n = effective_games(histogram)
    t = t_critical_95(summary.openings + 1)
    center = (share + t * t / (2 * n)) / (1 + t * t / n)
    half = t / (1 + t * t / n) * math.sqrt(share * (1 - share) / n + t * t / (4 * n * n))
    # At 0 and 100% rounding would put the bound on the wrong side of the score.
    return share, min(share, max(0.0, center - half)), max(share, min(1.0, center + half))
