"""Decides whether a candidate plays selfplay, and whether it becomes champion.

The selfplay network is the newest candidate *not shown worse* than its reference (`is_eligible_for_selfplay`).
The champion is replaced only by a candidate *shown better* that passes every other line of the
checklist as well (`promotion_verdict`). Better is shown by a match of fixed length that was looked
at once, or by the sequential test; either has the error it states, a mixture of the two has not.

The test is a generalised sequential probability ratio test (GSPRT; Van den Bergh, "A practical
introduction to the GSPRT", 2019) on block scores. Null: the score is even, 1/n. Alternative: it is
that of a player `elo` above its opponents. The ratio is that of a normal mean whose variance is
estimated from the blocks themselves: games of a block that go together or against each other are
thereby counted for what they are worth. Wald's bounds (1945) end it. `benchmarks/promotion.py` and
docs/promotion.md have what is reached.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from ringrift.train.stats.rating import (
    DISTINCT_SHARE,
    Histogram,
    Score,
    block_scores,
    build_histogram,
    check_diversity,
    confidence_interval,
)
from ringrift.wire.views import CheckView as Check

# Half a block of all wins and half a block of none are added before the variance is taken: a few
# blocks that happen to end alike would otherwise look certain.
_VIRTUAL_BLOCKS = 0.5


@dataclass(frozen=True, slots=True)
class SequentialTest:
    """What the test may get wrong and how long it may take.

    `error`: share of equal challengers that it accepts. `miss`: share of challengers `elo` better
    that it rejects, before the maximum length takes its toll. Looks come after `first_look` blocks
    and then after every `every`; at `maximum_games` a challenger not shown better is rejected.
    Raises ValueError on a probability outside (0, .5), or lengths that leave no look.
    """

    error: float = 0.05
    miss: float = 0.09
    elo: float = 50.0
    first_look: int = 20
    every: int = 4
    maximum_games: int = 1000

    def __post_init__(self) -> None:
        for name, value in (("error", self.error), ("miss", self.miss)):
            if not 0 < value < 0.5:
                raise ValueError(f"{name} is {value}; it must lie between 0 and 0.5.")
        if self.elo <= 0:
            raise ValueError(f"elo is {self.elo}; it must be above 0.")
        if self.first_look < 2 or self.every < 1:
            raise ValueError(
                f"looks are after {self.first_look} blocks and every {self.every}; the first needs "
                "2 or more blocks, and the others must be 1 or more apart."
            )

    @property
    def accepts_at(self) -> float:
        """The log-likelihood ratio from which a challenger is accepted."""
        return math.log((1 - self.miss) / self.error)

    @property
    def rejects_at(self) -> float:
        """The log-likelihood ratio down to which a challenger is rejected."""
        return math.log(self.miss / (1 - self.error))

    def next_analysis(self, blocks: int, seats: int) -> int:
        """How many blocks there must be at the first look after `blocks` have been played.

        Never beyond the last look, which is at the maximum length.
        """
        looks = max(0, (blocks - self.first_look) // self.every + 1)
        return min(self.first_look + looks * self.every, self.max_blocks(seats))

    def chunk_end(self, played: int, openings: int, seats: int) -> int:
        """Where a piece of `openings` or a few more ends that begins after `played` blocks.

        At a look, and at the last one where less than such a piece would be left.
        """
        end, last = self.next_analysis(played + openings - 1, seats), self.max_blocks(seats)
        return end if end + openings <= last else max(last, played + openings)

    def max_blocks(self, seats: int) -> int:
        """Blocks at the maximum length. Raises ValueError when it comes before the first look."""
        most = self.maximum_games // seats
        if most < self.first_look:
            raise ValueError(
                f"maximum_games is {self.maximum_games}; it must hold {self.first_look} blocks of "
                f"{seats} games."
            )
        return most - (most - self.first_look) % self.every


TestVerdict = Literal["accepted", "rejected", "continue"]


@dataclass(frozen=True, slots=True)
class SequentialResult:
    """How the test stands: `ratio` is accepted from `accepts_at` and rejected from `rejects_at`.

    `exhausted`: rejected because the maximum length was reached, not because of the ratio.
    """

    verdict: TestVerdict
    ratio: float
    accepts_at: float
    rejects_at: float
    games: int
    maximum_games: int
    exhausted: bool = False


def promotion_test(attempt: int) -> SequentialTest:
    """The test for the `attempt`-th candidate, from 1, that meets the same champion."""
    return SequentialTest(error=error_budget(attempt))


def error_budget(attempt: int, total: float = 0.05) -> float:
    """What the `attempt`-th candidate against one champion gets of the error of all together.

    The first .7 of it, the k-th .3 / (k (k - 1)), which add up to 1: in a row of candidates that
    are all equal to the champion, however long, the chance that any is promoted stays below
    `total`. A row begins anew with each champion. The first gets most because the rest of a row is
    there for candidates that keep growing stronger. Raises ValueError on an attempt below 1.
    """
    if attempt < 1:
        raise ValueError(f"attempt is {attempt}; it must be 1 or more.")
    return total * (0.7 if attempt == 1 else 0.3 / (attempt * (attempt - 1)))


def expected_win_rate(elo: float, seats: int) -> float:
    """First places per game of a player `elo` above its `seats - 1` equal opponents.

    As in `rating`: g / (g + seats - 1) with g = 10**(elo / 400).
    """
    strength = 10 ** (elo / 400)
    return strength / (strength + seats - 1)


def log_likelihood_ratio(histogram: Histogram, elo: float) -> float:
    """How much better `elo` above the opponents explains these blocks than an even score does."""
    match = Score(histogram)
    if match.score is None:
        return 0.0
    even, better = match.even, expected_win_rate(elo, match.rotations)
    gap = better - even
    variance = block_scores(histogram, _VIRTUAL_BLOCKS)[1]
    return match.openings * gap * (2 * match.score - even - better) / (2 * variance)


def evaluation_is_due(evaluation_s: float, all_s: float, share: float) -> bool:
    """Whether evaluation has had no more than its share of the core seconds worked so far."""
    return evaluation_s <= share * all_s


MAX_SUPERSEDED = 2
"""Candidates in a row whose tests newer ones may cut short; the next is tested to its end."""


def can_be_superseded(seen: SequentialResult, overtaken_before: int = 0) -> bool:
    """Whether a newer candidate should be tested in place of one whose test stands like this.

    It should where the games so far do not speak for it: tests take longer than fits, and a network
    no better than the champion would else keep all newer ones waiting for a thousand games. One
    whose games do speak for it is tested to the end; so is one after `MAX_SUPERSEDED` others that
    were not.
    """
    return seen.verdict == "continue" and seen.ratio <= 0 and overtaken_before < MAX_SUPERSEDED


def run_sequential_test(histogram: Histogram, test: SequentialTest) -> SequentialResult:
    """Judge all blocks played so far; between two looks the answer is always "continue"."""
    match = Score(histogram)
    ratio = log_likelihood_ratio(histogram, test.elo)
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
    """Where the test ends in blocks that were played side by side, in the order of their openings.

    Returns how many of them count and the look at these. Those beyond the first look that ends it
    must not count; while none does, all count. So many games can run at once without bending the
    test.
    """
    blocks = 0
    while (blocks := test.next_analysis(blocks, seats)) <= len(wins_per_block):
        seen = run_sequential_test(build_histogram(wins_per_block[:blocks], seats), test)
        if seen.verdict != "continue":
            return blocks, seen
    return len(wins_per_block), run_sequential_test(build_histogram(wins_per_block, seats), test)


# Names of `ringrift.engine.heuristic`, which would bring numba along; a test holds them together.
RANDOM = "random-1"
HEURISTIC = "heuristic-2"
"""Baselines of the checklist; ratings are anchored at the second."""


def required_opponents(champion: str | None, test: TestVerdict) -> tuple[str, ...]:
    """Whom a candidate has to meet next, where its test against the champion stands like this.

    The champion until the test has ended; then the baselines, unless it lost. Before the first
    champion there is no test, and the baselines are all.
    """
    if champion is None or test == "accepted":
        return (RANDOM, HEURISTIC)
    return (champion,) if test == "continue" else ()


@dataclass(frozen=True, slots=True)
class PromotionSettings:
    """What a match must hold before it may speak; `distinct_share` is of games and of openings."""

    minimum_games: int = 40
    minimum_openings: int = 20
    distinct_share: float = DISTINCT_SHARE


DEFAULT_SETTINGS = PromotionSettings()


@dataclass(frozen=True, slots=True)
class Verdict:
    """The decision with every reason.

    "undecided": a required match is missing, too short or too uniform to tell, or the sequential
    test has not ended: a candidate that a newer one overtakes stays undecided, it is not rejected.
    """

    decision: Literal["promoted", "rejected", "undecided"]
    checks: tuple[Check, ...]


def is_significantly_worse(histogram: Histogram | None) -> bool:
    """Whether the upper 95 % bound lies below the even share; nothing is shown by no match."""
    if histogram is None or not sum(histogram):
        return False
    return confidence_interval(histogram)[2] < Score(histogram).even


def is_eligible_for_selfplay(reference: Score | None) -> bool:
    """Whether a candidate may play selfplay, by its match against the champion, or before the first
    one against random: unless a sound match shows it worse.

    One look refuses at most 2.5 % of equal candidates; who is refused how often else:
    `benchmarks/promotion.py`.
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
) -> Verdict:
    """Judge a candidate by its matches against random, the heuristic and the champion.

    With `has_champion` False only the lines against random are required. The heuristic is reported;
    once the champion is shown better than it, a candidate must not be shown worse than it, so that
    a chain of narrow promotions cannot drift away from it.

    With `test` the champion's match is judged by it, at whatever length it has. Without, the match
    is of fixed length and its lower 95 % bound must lie above the even share: an equal challenger
    is promoted in less than 2.5 % (simulated over 40 to 100 games: 1.1 to 2.2 %). One that lost the
    test is rejected by that alone, as it is not sent against the others any more.

    Raises ValueError on a match of other seats.
    """
    _check_seats(seats, random, heuristic, champion, champion_against_heuristic)
    evidence = _evidence("random", random, settings)
    strength = [_better("random", random, seats)]
    running = lost = False
    if has_champion:
        evidence += _evidence("champion", champion, settings)
        if test is None:
            strength.append(_better("champion", champion, seats))
        else:
            seen = run_sequential_test(champion.histogram if champion else (0,) * (seats + 1), test)
            strength.append(_tested(champion, seen))
            running, lost = seen.verdict == "continue", seen.verdict == "rejected"
    mastered = _lower(champion_against_heuristic) > 1 / seats
    strength.append(_heuristic(heuristic, seats, required=has_champion and mastered))
    if lost:
        strength = [check for check in strength if "champion" in check.name]
        evidence = [check for check in evidence if "champion" in check.name]
    checks = (*strength, *evidence)
    if running or any(check.passed is False for check in evidence):
        return Verdict("undecided", checks)
    refused = any(check.passed is False for check in strength)
    return Verdict("rejected" if refused else "promoted", checks)


def _check_seats(seats: int, *matches: Score | None) -> None:
    for match in matches:
        if match is not None and match.rotations != seats:
            raise ValueError(f"a match has {match.rotations} rotations; it must have {seats}.")


def _lower(match: Score | None) -> float:
    return confidence_interval(match.histogram)[1] if match is not None and match.games else 0.0


def _shown(match: Score | None) -> str:
    if match is None or not match.games:
        return "not played"
    score, low, high = confidence_interval(match.histogram)
    return f"{score:.1%} [{low:.1%}, {high:.1%}] in {match.games} games"


def _better(opponent: str, match: Score | None, seats: int) -> Check:
    even = 1 / seats
    return Check(
        f"better than {opponent}",
        f"lower 95 % bound > {even:.1%}",
        _shown(match),
        _lower(match) > even,
    )


def _tested(match: Score | None, seen: SequentialResult) -> Check:
    end = ", the most it may play" if seen.exhausted else ""
    running = ", not ended" if seen.verdict == "continue" else ""
    return Check(
        "better than champion",
        f"log-likelihood ratio >= {seen.accepts_at:.2f} within {seen.maximum_games} games",
        f"{seen.ratio:.2f}: {_shown(match)}{end}{running}",
        None if running else seen.verdict == "accepted",
    )


def _heuristic(match: Score | None, seats: int, *, required: bool) -> Check:
    name, actual = "not worse than heuristic", _shown(match)
    if not required:
        return Check(name, "reported until the champion is better than it", actual, None)
    passed = match is not None and match.games > 0 and not is_significantly_worse(match.histogram)
    return Check(name, f"upper 95 % bound >= {1 / seats:.1%}", actual, passed)


def _evidence(opponent: str, match: Score | None, settings: PromotionSettings) -> list[Check]:
    openings = match.openings if match is not None else 0
    games = match.games if match is not None else 0
    return [
        Check(
            f"games against {opponent}",
            f">= {settings.minimum_games}",
            str(games),
            games >= settings.minimum_games,
        ),
        _distinct(
            f"distinct openings against {opponent}",
            max(settings.minimum_openings, math.ceil(settings.distinct_share * openings)),
            match.distinct_openings if match is not None else None,
        ),
        _distinct(
            f"distinct games against {opponent}",
            math.ceil(settings.distinct_share * games),
            match.distinct_games if match is not None else None,
        ),
    ]


def _distinct(name: str, required: int, counted: int | None) -> Check:
    actual = "unknown" if counted is None else str(counted)
    return Check(name, f">= {required}", actual, counted is not None and counted >= required)
