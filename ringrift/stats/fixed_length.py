"""The test for a title: a match of fixed length, which the candidate must lead by a small margin.

The rule minimizes the strength that users forgo. Replacing a model with its equal costs nothing, so
the test does not try to prove a gain. The margin only keeps a declining run from passing the title
down one small loss at a time. `benchmarks/experiments/promotion.py` measures both effects.

Both bounds are on the *surplus*: the candidate's wins, less those that the margin requires.
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from ringrift.stats.promotion import TestVerdict, expected_win_rate, format_score
from ringrift.stats.scores import Histogram, Score, sum_histograms

MARGIN_ELO: Final = 20.0
OPENINGS: Final = {2: 160, 3: 120, 4: 100}
"""The length by the number of players. A game with more players says less, so they play more."""
MIN_OPENINGS: Final = 20
CLEAR_SURPLUS: Final = 12
"""The wins above or below the margin that end a test early. Its last games rarely reverse that."""


@dataclass(frozen=True, slots=True)
class FixedLengthResult:
    """The current state of a test.

    Attributes:
        counted: The games that the verdict rests on.
        openings: The test's full length.
    """

    verdict: TestVerdict
    counted: Score
    openings: int

    @property
    def openings_left(self) -> int:
        """The most openings that the test still needs."""
        return self.openings - self.counted.openings if self.verdict == "continue" else 0

    @property
    def required(self) -> str:
        seats = self.counted.rotations
        rate = expected_win_rate(MARGIN_ELO, seats)
        return f">= {rate:.1%} in {self.openings * seats} games, or a clear lead sooner"

    def describe(self, match: Score | None) -> str:
        text = format_score(self.counted)
        return (
            text
            if match is None or match.games == self.counted.games
            else f"{text} of {match.games}"
        )


def compute_surplus(histogram: Histogram) -> float:
    """Return the candidate's wins, less those that the margin requires of as many games."""
    match = Score(histogram)
    return match.wins - match.games * expected_win_rate(MARGIN_ELO, match.rotations)


def run_test(histogram: Histogram, factor: int = 1) -> FixedLengthResult:
    """Test the openings played so far. `factor` scales the length and the early stop."""
    match = Score(histogram)
    openings = factor * OPENINGS[match.rotations]
    surplus = compute_surplus(histogram)
    is_clear = match.openings >= MIN_OPENINGS and abs(surplus) >= factor * CLEAR_SURPLUS
    if match.openings < openings and not is_clear:
        return FixedLengthResult("continue", match, openings)
    return FixedLengthResult("accepted" if surplus >= 0 else "rejected", match, openings)


def run_confirmation(histograms: Sequence[Histogram], seats: int) -> FixedLengthResult:
    """Run the test once without each node's histogram, and return the least favorable result.

    One of those runs omits the node that lies, whichever it is. A node that hides wins can still
    prevent a promotion, because the test on all results comes first.
    """
    results = [
        run_test(sum_histograms([*histograms[:at], *histograms[at + 1 :]], seats))
        for at in range(max(1, len(histograms)))
    ]
    order = {"rejected": 0, "continue": 1, "accepted": 2}
    return min(
        results, key=lambda it: (order[it.verdict], -it.openings_left, it.counted.score or 0)
    )


def run_trimmed_test(
    histograms: Sequence[Histogram], seats: int, members: int, liars: int
) -> FixedLengthResult:
    """Run the test without the `liars` best and the `liars` worst of a panel's members.

    Each remaining result lies between two honest ones. Liars can still choose which honest results
    remain, so the test is longer if there can be several. Members without a histogram count as the
    worst.
    """
    best_first = sorted(histograms, key=lambda it: (compute_surplus(it), it), reverse=True)
    return run_test(sum_histograms(best_first[liars : members - liars], seats), liars)
