"""Decide whether a candidate is used for self-play and whether it becomes champion.

Self-play uses the newest candidate that is not significantly worse than its reference opponent
(`is_eligible_for_selfplay`). Promotion requires the candidate to win its test against the champion
(`fixed_length`), and to pass every other check (`promotion_verdict`).
"""

import math
from dataclasses import dataclass
from typing import Literal, Protocol

from ringrift.stats.scores import (
    DISTINCT_SHARE,
    Histogram,
    Score,
    check_diversity,
    confidence_interval,
)
from ringrift.wire.views import CheckView

TestVerdict = Literal["accepted", "rejected", "continue"]


class TestResult(Protocol):
    """The current state of a test against the champion."""

    @property
    def verdict(self) -> TestVerdict: ...

    @property
    def required(self) -> str:
        """The condition for passing, for display."""
        ...

    def describe(self, match: Score | None) -> str:
        """Describe the outcome, given all games against the champion."""
        ...


def expected_win_rate(elo: float, seats: int) -> float:
    """Return the win rate of a player rated `elo` above its `seats - 1` equal opponents.

    This is the model used in `rating`: g / (g + seats - 1) with g = 10**(elo / 400).
    """
    strength = 10 ** (elo / 400)
    return strength / (strength + seats - 1)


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


class PromotionCheck(CheckView, frozen=True):
    """One promotion criterion. Select checks by `kind` and `opponent`; `name` is for display."""

    kind: Literal["superiority", "non_inferiority", "evidence"]
    opponent: str
    """The opponent's role: "random", "heuristic" or "champion"."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """A promotion decision and the checks behind it.

    The decision is "undecided" if a required match is missing, too short or too repetitive, or if
    the test has not stopped. A superseded candidate therefore stays undecided.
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
    champion. A single check excludes at most 2.5% of equal candidates.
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
    result: TestResult | None = None,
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
        result: The test against the champion. A candidate that fails it is rejected without playing
            the baselines. If None, the match's lower 95% bound must exceed an even score.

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
        if result is None:
            strength.append(_check_superiority("champion", champion, seats))
        else:
            strength.append(_check_test_result(champion, result))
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


def format_score(match: Score | None) -> str:
    """Describe a win rate, its 95% interval and the number of games."""
    if match is None or not match.games:
        return "not played"
    score, low, high = confidence_interval(match.histogram)
    return f"{score:.1%} [{low:.1%}, {high:.1%}] in {match.games} games"


def _check_superiority(opponent: str, match: Score | None, seats: int) -> PromotionCheck:
    even = 1 / seats
    return PromotionCheck(
        f"better than {opponent}",
        f"lower 95% bound > {even:.1%}",
        format_score(match),
        _lower_bound(match) > even,
        kind="superiority",
        opponent=opponent,
    )


def _check_test_result(match: Score | None, result: TestResult) -> PromotionCheck:
    running = ", still running" if result.verdict == "continue" else ""
    return PromotionCheck(
        "better than champion",
        result.required,
        result.describe(match) + running,
        None if running else result.verdict == "accepted",
        kind="superiority",
        opponent="champion",
    )


def _check_heuristic(match: Score | None, seats: int, *, required: bool) -> PromotionCheck:
    name, actual = "not worse than heuristic", format_score(match)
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
