"""The sequential test of the certificates before state format 19, and of `ringrift.consensus`.

It is a generalized sequential probability ratio test on block scores (GSPRT; Van den Bergh, "A
practical introduction to the GSPRT", 2019) with Wald's (1945) stopping bounds. The null hypothesis
is an even score, 1/n; the alternative is an advantage of `elo`. Scores are modeled as normal with
the variance estimated from the blocks, which accounts for correlation between the games of a block.

A test for a large gain rejects small ones, and a test for a small gain is slow to accept large
ones. `SMALL_GAIN_TEST` therefore averages the likelihood ratios of two alternatives. That average
is the likelihood ratio of their mixture, so the same bounds apply.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from ringrift.stats.promotion import TestVerdict, expected_win_rate, format_score
from ringrift.stats.scores import Histogram, Score, block_scores

# Pseudo-count of all-win and all-loss blocks for the variance estimate. Without it, a few blocks
# with identical results would have zero variance.
_VIRTUAL_BLOCKS = 0.5


@dataclass(frozen=True, slots=True)
class SequentialTest:
    """Error rates and stopping schedule of the sequential test.

    Attributes:
        error: Probability of accepting a candidate that is equal to the champion (type I error).
        miss: Probability of rejecting a candidate that is `elo` stronger (type II error), not
            counting rejections at `maximum_games`.
        elo: Advantage under the alternative hypothesis.
        first_look: Number of blocks before the first interim analysis.
        maximum_games: Length at which an inconclusive test rejects the candidate.
        smaller_elo: Advantage under a second, equally likely alternative. The type II error under
            each alternative is then up to twice `miss`.

    Raises:
        ValueError: A probability is outside (0, 0.5), or an advantage or the schedule is invalid.
    """

    error: float = 0.05
    miss: float = 0.09
    elo: float = 50.0
    first_look: int = 20
    maximum_games: int = 1000
    smaller_elo: float | None = None

    def __post_init__(self) -> None:
        for name, value in (("error", self.error), ("miss", self.miss)):
            if not 0 < value < 0.5:
                raise ValueError(f"{name} must be between 0 and 0.5, got {value}.")
        if self.elo <= 0:
            raise ValueError(f"elo must be positive, got {self.elo}.")
        if self.smaller_elo is not None and not 0 < self.smaller_elo < self.elo:
            raise ValueError(
                f"smaller_elo must be between 0 and {self.elo}, got {self.smaller_elo}."
            )
        if self.first_look < 2:
            raise ValueError(f"first_look must be at least 2, got {self.first_look}.")

    @property
    def alternatives(self) -> tuple[float, ...]:
        """The advantage in Elo under each alternative hypothesis."""
        return (self.elo,) if self.smaller_elo is None else (self.smaller_elo, self.elo)

    def compute_ratio(self, histogram: Histogram) -> float:
        """Return the log-likelihood ratio of the alternatives versus equal strength."""
        return mix_ratios([log_likelihood_ratio(histogram, elo) for elo in self.alternatives])

    @property
    def accepts_at(self) -> float:
        """The log-likelihood ratio at or above which the candidate is accepted."""
        return math.log((1 - self.miss) / self.error)

    @property
    def rejects_at(self) -> float:
        """The log-likelihood ratio at or below which the candidate is rejected."""
        return math.log(self.miss / (1 - self.error))


LARGE_GAIN_TEST = SequentialTest()
"""The test of the panels up to state format 14."""
SMALL_GAIN_TEST = SequentialTest(miss=0.05, smaller_elo=20.0, maximum_games=20_000)
"""The test of the panels in state formats 15 to 18."""


@dataclass(frozen=True, slots=True)
class SequentialResult:
    """The current state of a sequential test.

    Attributes:
        ratio: The log-likelihood ratio, which is compared with `accepts_at` and `rejects_at`.
        exhausted: Whether the candidate was rejected for reaching `maximum_games`.
    """

    verdict: TestVerdict
    ratio: float
    accepts_at: float
    rejects_at: float
    games: int
    maximum_games: int
    exhausted: bool = False

    @property
    def required(self) -> str:
        return f"log-likelihood ratio >= {self.accepts_at:.2f} within {self.maximum_games} games"

    def describe(self, match: Score | None) -> str:
        end = ", game limit reached" if self.exhausted else ""
        return f"{self.ratio:.2f}: {format_score(match)}{end}"


def log_likelihood_ratio(histogram: Histogram, elo: float) -> float:
    """Return the log-likelihood ratio of an advantage of `elo` versus equal strength."""
    match = Score(histogram)
    if match.score is None:
        return 0.0
    even, better = match.even, expected_win_rate(elo, match.rotations)
    gap = better - even
    variance = block_scores(histogram, _VIRTUAL_BLOCKS)[1]
    return match.openings * gap * (2 * match.score - even - better) / (2 * variance)


def mix_ratios(ratios: Sequence[float]) -> float:
    """Return the log-likelihood ratio of an even mixture of alternatives, given that of each."""
    highest = max(ratios)
    return highest + math.log(sum(math.exp(ratio - highest) for ratio in ratios) / len(ratios))


def compute_evidence_per_win(histogram: Histogram, elo: float) -> float:
    """Return by how much one additional win raises `log_likelihood_ratio`."""
    seats = len(histogram) - 1
    gap = expected_win_rate(elo, seats) - 1 / seats
    return gap / (seats * block_scores(histogram, _VIRTUAL_BLOCKS)[1])
