"""Decide whether a candidate is used for self-play and whether it becomes champion.

Self-play uses the newest candidate that is not significantly worse than its reference opponent
(`is_eligible_for_selfplay`). Promotion requires the candidate to be significantly better and to
pass every other check (`promotion_verdict`). Significance comes from either a fixed-length match
that is analyzed once or a sequential test. Mixing the two would invalidate the error rates.

The sequential test is a generalised sequential probability ratio test on block scores (GSPRT; Van
den Bergh, "A practical introduction to the GSPRT", 2019) with Wald's (1945) stopping bounds. The
null hypothesis is an even score, 1/n; the alternative is an advantage of `elo`. Scores are modeled
as normal with the variance estimated from the blocks, which accounts for correlation between the
games of a block. `benchmarks/experiments/promotion.py` measures the actual error rates.

A test for a large gain rejects small ones, and a test for a small gain is slow to accept large
ones. `SMALL_GAIN_TEST` therefore averages the likelihood ratios of two alternatives. That average
is the likelihood ratio of their mixture, so the same bounds apply.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Literal

from ringrift.train.stats.scores import (
    DISTINCT_SHARE,
    Histogram,
    Score,
    block_scores,
    build_histogram,
    check_diversity,
    confidence_interval,
)
from ringrift.wire.views import CheckView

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
        every: Number of blocks between analyses.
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
    every: int = 4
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
        if self.first_look < 2 or self.every < 1:
            raise ValueError(
                f"Expected first_look >= 2 and every >= 1, got {self.first_look} and {self.every}."
            )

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

    def next_analysis(self, blocks: int, seats: int) -> int:
        """Return the block count of the first analysis after `blocks`, capped at `max_blocks`."""
        analyses = max(0, (blocks - self.first_look) // self.every + 1)
        return min(self.first_look + analyses * self.every, self.max_blocks(seats))

    def chunk_end(self, played: int, openings: int, seats: int) -> int:
        """Return the total block count after `played` blocks and a chunk of at least `openings`.

        The chunk is extended to the next analysis, or to the final one if less than a full chunk
        would remain.
        """
        end, last = self.next_analysis(played + openings - 1, seats), self.max_blocks(seats)
        return end if end + openings <= last else max(last, played + openings)

    def max_blocks(self, seats: int) -> int:
        """Return the maximum match length in blocks, at which the final analysis runs.

        Raises:
            ValueError: `maximum_games` is reached before the first analysis.
        """
        limit = self.maximum_games // seats
        if limit < self.first_look:
            raise ValueError(
                f"maximum_games must allow {self.first_look} blocks of {seats} games, got "
                f"{self.maximum_games}."
            )
        return limit - (limit - self.first_look) % self.every


LARGE_GAIN_TEST = SequentialTest()
"""The promotion test up to state format 14. Its certificates remain valid."""
SMALL_GAIN_TEST = SequentialTest(miss=0.05, smaller_elo=20.0, maximum_games=20_000)
"""The promotion test. At +20 Elo, even the 300th test against a champion rarely hits the limit."""

TestVerdict = Literal["accepted", "rejected", "continue"]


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


def promotion_test(attempt: int, test: SequentialTest = LARGE_GAIN_TEST) -> SequentialTest:
    """Return `test` with the error rate of the `attempt`-th candidate (from 1) to be tested."""
    return replace(test, error=error_budget(attempt))


def error_budget(attempt: int, total: float = 0.05) -> float:
    """Return the type I error allowed for the `attempt`-th candidate to play a champion.

    The first candidate gets 0.7 of `total` and the k-th gets 0.3 / (k (k - 1)). These fractions
    sum to 1, so the chance of promoting a candidate that merely equals the champion stays below
    `total`, however many are tested. The games that a test needs grow only with the logarithm
    of its share. The count restarts with each champion.

    Raises:
        ValueError: `attempt` is less than 1.
    """
    if attempt < 1:
        raise ValueError(f"attempt must be at least 1, got {attempt}.")
    return total * (0.7 if attempt == 1 else 0.3 / (attempt * (attempt - 1)))


def expected_win_rate(elo: float, seats: int) -> float:
    """Return the win rate of a player rated `elo` above its `seats - 1` equal opponents.

    This is the model used in `rating`: g / (g + seats - 1) with g = 10**(elo / 400).
    """
    strength = 10 ** (elo / 400)
    return strength / (strength + seats - 1)


def leads_by(histogram: Histogram, elo: float) -> bool:
    """Return whether the score so far corresponds to an advantage of at least `elo`."""
    match = Score(histogram)
    return match.score is not None and match.score >= expected_win_rate(elo, match.rotations)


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


def evaluation_is_due(evaluation_s: float, all_s: float, share: float) -> bool:
    """Return whether evaluation is within its `share` of the CPU time used so far."""
    return evaluation_s <= share * all_s


MAX_SUPERSEDED = 2
"""Maximum number of consecutive tests that newer candidates may interrupt."""


def can_be_superseded(seen: SequentialResult, overtaken_before: int = 0) -> bool:
    """Return whether a running test should be abandoned in favor of a newer candidate.

    Tests take longer than training jobs, so a model that is no better than the champion could block
    newer ones for thousands of games. A test is kept if the results so far favor the candidate, or
    if the previous `MAX_SUPERSEDED` tests were abandoned.
    """
    return seen.verdict == "continue" and seen.ratio <= 0 and overtaken_before < MAX_SUPERSEDED


def run_sequential_test(histogram: Histogram, test: SequentialTest) -> SequentialResult:
    """Test the blocks played so far. The verdict is always "continue" between analyses."""
    match = Score(histogram)
    ratio = test.compute_ratio(histogram)
    last = test.max_blocks(match.rotations)
    due = (match.openings - test.first_look) % test.every == 0
    ended = match.openings >= last
    verdict, exhausted = "continue", False
    if ended or (due and match.openings >= test.first_look):
        if ratio >= test.accepts_at:
            verdict = "accepted"
        elif ratio <= test.rejects_at:
            verdict = "rejected"
        elif ended:
            verdict, exhausted = "rejected", True
    return SequentialResult(
        verdict,
        ratio,
        test.accepts_at,
        test.rejects_at,
        match.games,
        last * match.rotations,
        exhausted,
    )


def find_stopping_point(
    wins_per_block: Sequence[int], seats: int, test: SequentialTest
) -> tuple[int, SequentialResult]:
    """Find where the test stops in a list of blocks ordered by opening.

    Discarding the blocks after that point lets games run concurrently without biasing the test.

    Returns:
        The number of blocks that count (all of them if the test has not stopped), and the result.
    """
    blocks = 0
    while (blocks := test.next_analysis(blocks, seats)) <= len(wins_per_block):
        result = run_sequential_test(build_histogram(wins_per_block[:blocks], seats), test)
        if result.verdict != "continue":
            return blocks, result
    return len(wins_per_block), run_sequential_test(build_histogram(wins_per_block, seats), test)


# Duplicated from the engine to avoid importing numba. A test checks that the names match.
RANDOM = "random-1"
HEURISTIC = "heuristic-2"
"""Baselines used in promotion checks. The heuristic is also the rating anchor."""


def required_opponents(champion: str | None, test: TestVerdict) -> tuple[str, ...]:
    """Return a candidate's next opponents, given the state of its test against the champion.

    The candidate plays the champion until the test stops, then the baselines if it was accepted. If
    there is no champion, it plays only the baselines.
    """
    if champion is None or test == "accepted":
        return (RANDOM, HEURISTIC)
    return (champion,) if test == "continue" else ()


@dataclass(frozen=True, slots=True)
class PromotionSettings:
    """Minimum size and diversity of a match. `distinct_share` applies to games and openings."""

    minimum_games: int = 40
    minimum_openings: int = 20
    distinct_share: float = DISTINCT_SHARE


DEFAULT_SETTINGS = PromotionSettings()
Check = CheckView  # alias kept for backward compatibility


class PromotionCheck(CheckView, frozen=True):
    """One promotion criterion. Select checks by `kind` and `opponent`; `name` is for display."""

    kind: Literal["superiority", "non_inferiority", "evidence"]
    opponent: str
    """The opponent's role: "random", "heuristic" or "champion"."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """A promotion decision and the checks behind it.

    The decision is "undecided" if a required match is missing, too short or too repetitive, or if
    the sequential test has not stopped. A superseded candidate therefore stays undecided.
    """

    decision: Literal["promoted", "rejected", "undecided"]
    checks: tuple[PromotionCheck, ...]

    def summarize(self) -> str:
        """Summarize the checks that determined the decision in one line."""
        promoted = self.decision == "promoted"
        checks = [check for check in self.checks if check.passed is promoted]
        if promoted:
            checks = [check for check in checks if check.kind == "superiority"]
        return "; ".join(
            f"{check.name}: {check.actual} (required: {check.required})" for check in checks
        )


def is_significantly_worse(histogram: Histogram | None) -> bool:
    """Return whether the upper 95% bound is below an even score, or False without games."""
    if histogram is None or not sum(histogram):
        return False
    return confidence_interval(histogram)[2] < Score(histogram).even


def is_significantly_better(match: Score | None) -> bool:
    """Return whether a valid match has a lower 95% bound above an even score."""
    return match is not None and check_diversity(match) is None and _lower_bound(match) > match.even


def is_eligible_for_selfplay(reference: Score | None) -> bool:
    """Return True unless a valid match shows that the candidate is significantly worse.

    `reference` is the match against the champion, or against the random baseline if there is no
    champion. A single check excludes at most 2.5% of equal candidates;
    `benchmarks/experiments/promotion.py` covers other cases.
    """
    if reference is None or check_diversity(reference) is not None:
        return True
    return not is_significantly_worse(reference.histogram)


def promotion_verdict(
    seats: int,
    random: Score | None,
    heuristic: Score | None,
    champion: Score | None,
    settings: PromotionSettings = DEFAULT_SETTINGS,
    *,
    has_champion: bool = True,
    champion_against_heuristic: Score | None = None,
    test: SequentialTest | None = None,
    result: SequentialResult | None = None,
) -> Verdict:
    """Decide whether to promote a candidate, based on its match results.

    Args:
        seats: Number of players.
        random: Score against the random baseline, if played. A candidate that significantly beats
            the heuristic may omit it, and must then pass the same checks against the heuristic.
        heuristic: Score against the heuristic baseline, if played.
        champion: Score against the champion, if played.
        settings: Minimum match size and diversity.
        has_champion: If False, only the checks against the random baseline are required.
        champion_against_heuristic: Once the champion significantly beats the heuristic, candidates
            must not be significantly worse than the heuristic. This stops a chain of narrow
            promotions from drifting.
        test: Sequential test for the champion match. A candidate that fails it is rejected without
            playing the baselines. If None, the match has a fixed length and its lower 95% bound
            must exceed an even score, which promotes under 2.5% of equal candidates (1.1 to 2.2% in
            simulations of 40 to 100 games).
        result: The result of a sequential test that the caller has run. It replaces `test`.

    Returns:
        The decision and its checks.

    Raises:
        ValueError: A match was played with a different number of seats.
    """
    _check_seats(seats, random, heuristic, champion, champion_against_heuristic)
    skips_random = random is None and is_significantly_better(heuristic)
    name, baseline = ("heuristic", heuristic) if skips_random else ("random", random)
    evidence = _check_evidence(name, baseline, settings)
    strength = [_check_superiority(name, baseline, seats)]
    running = lost = False
    if has_champion:
        evidence += _check_evidence("champion", champion, settings)
        if result is None and test is not None:
            histogram = champion.histogram if champion else (0,) * (seats + 1)
            result = run_sequential_test(histogram, test)
        if result is None:
            strength.append(_check_superiority("champion", champion, seats))
        else:
            strength.append(_check_sequential_result(champion, result))
            running, lost = result.verdict == "continue", result.verdict == "rejected"
    mastered = _lower_bound(champion_against_heuristic) > 1 / seats
    if not skips_random:
        strength.append(_check_heuristic(heuristic, seats, required=has_champion and mastered))
    if lost:
        strength = [check for check in strength if check.opponent == "champion"]
        evidence = [check for check in evidence if check.opponent == "champion"]
    checks = (*strength, *evidence)
    if running or any(check.passed is False for check in evidence):
        return Verdict("undecided", checks)
    failed = any(check.passed is False for check in strength)
    return Verdict("rejected" if failed else "promoted", checks)


def _check_seats(seats: int, *matches: Score | None) -> None:
    for match in matches:
        if match is not None and match.rotations != seats:
            raise ValueError(f"Expected a match with {seats} rotations, got {match.rotations}.")


def _lower_bound(match: Score | None) -> float:
    return confidence_interval(match.histogram)[1] if match is not None and match.games else 0.0


def _format_score(match: Score | None) -> str:
    if match is None or not match.games:
        return "not played"
    score, low, high = confidence_interval(match.histogram)
    return f"{score:.1%} [{low:.1%}, {high:.1%}] in {match.games} games"


def _check_superiority(opponent: str, match: Score | None, seats: int) -> PromotionCheck:
    even = 1 / seats
    return PromotionCheck(
        f"better than {opponent}",
        f"lower 95% bound > {even:.1%}",
        _format_score(match),
        _lower_bound(match) > even,
        kind="superiority",
        opponent=opponent,
    )


def _check_sequential_result(match: Score | None, result: SequentialResult) -> PromotionCheck:
    end = ", game limit reached" if result.exhausted else ""
    running = ", still running" if result.verdict == "continue" else ""
    return PromotionCheck(
        "better than champion",
        f"log-likelihood ratio >= {result.accepts_at:.2f} within {result.maximum_games} games",
        f"{result.ratio:.2f}: {_format_score(match)}{end}{running}",
        None if running else result.verdict == "accepted",
        kind="superiority",
        opponent="champion",
    )


def _check_heuristic(match: Score | None, seats: int, *, required: bool) -> PromotionCheck:
    name, actual = "not worse than heuristic", _format_score(match)
    if not required:
        rule = "only after the champion beats the heuristic"
        return PromotionCheck(
            name, rule, actual, None, kind="non_inferiority", opponent="heuristic"
        )
    passed = match is not None and match.games > 0 and not is_significantly_worse(match.histogram)
    rule = f"upper 95% bound >= {1 / seats:.1%}"
    return PromotionCheck(name, rule, actual, passed, kind="non_inferiority", opponent="heuristic")


def _check_evidence(
    opponent: str, match: Score | None, settings: PromotionSettings
) -> list[PromotionCheck]:
    openings = match.openings if match is not None else 0
    games = match.games if match is not None else 0
    return [
        PromotionCheck(
            f"games against {opponent}",
            f">= {settings.minimum_games}",
            str(games),
            games >= settings.minimum_games,
            kind="evidence",
            opponent=opponent,
        ),
        _check_distinct(
            "openings",
            opponent,
            max(settings.minimum_openings, math.ceil(settings.distinct_share * openings)),
            match.distinct_openings if match is not None else None,
        ),
        _check_distinct(
            "games",
            opponent,
            math.ceil(settings.distinct_share * games),
            match.distinct_games if match is not None else None,
        ),
    ]


def _check_distinct(unit: str, opponent: str, required: int, counted: int | None) -> PromotionCheck:
    actual = "unknown" if counted is None else str(counted)
    name = f"distinct {unit} against {opponent}"
    passed = counted is not None and counted >= required
    return PromotionCheck(
        name, f">= {required}", actual, passed, kind="evidence", opponent=opponent
    )
