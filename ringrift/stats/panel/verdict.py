"""Apply the promotion rules to a panel's evidence.

While the evidence is undisputed, the members' results are pooled and tested like those of a single
node, and an audit protects the test. After a dispute, a test that tolerates liars replaces it.

Terms that are not `is_served` use a sequential test. The `test` arguments give its hypotheses and
length limit, and its pooled and robust forms share the error rate of the terms.
"""

import math
from collections.abc import Sequence
from dataclasses import replace
from statistics import median
from typing import Final

from ringrift.stats import promotion as rules
from ringrift.stats.fixed_length import FixedLengthResult, run_test, run_trimmed_test
from ringrift.stats.panel.evidence import count_assumed_liars, list_counted
from ringrift.stats.promotion import HEURISTIC, RANDOM
from ringrift.stats.scores import Score, sum_histograms
from ringrift.stats.sequential import (
    LARGE_GAIN_TEST,
    SequentialResult,
    SequentialTest,
    mix_ratios,
)
from ringrift.wire.panels import Evidence, MatchTotals, compute_quorum

POOLED_ERROR_SHARE: Final = 0.8
"""The pooled test's share of the error budget. The robust test has the rest."""
MIN_ROBUST_LENGTH_FACTOR: Final = 2
"""The robust test learns less from each game, so it may play max(2, f) times as many games."""


def assess_evidence(evidence: Evidence, test: SequentialTest = LARGE_GAIN_TEST) -> rules.Verdict:
    """Return the promotion decision and its checks. It is "undecided" while games are missing."""
    terms = evidence.terms
    baseline = terms.champion_baseline
    return rules.promotion_verdict(
        terms.seats,
        _count_baseline_match(evidence, RANDOM),
        _count_baseline_match(evidence, HEURISTIC),
        pool_match(evidence, terms.champion),
        rules.PromotionSettings(terms.minimum_games, terms.minimum_openings, terms.distinct_share),
        has_champion=terms.champion is not None,
        champion_against_heuristic=None if baseline is None else Score(baseline),
        result=None if terms.champion is None else run_champion_test(evidence, test),
    )


def find_next_opponent(evidence: Evidence, test: SequentialTest = LARGE_GAIN_TEST) -> str | None:
    """Return the opponent that the candidate must play next, or None if the evidence suffices."""
    champion = evidence.terms.champion
    verdict = "accepted" if champion is None else run_champion_test(evidence, test).verdict
    if verdict != "accepted":
        return champion if verdict == "continue" else None
    heuristic = _count_baseline_match(evidence, HEURISTIC)
    if heuristic is None:
        return HEURISTIC
    if rules.is_significantly_better(heuristic) or _count_baseline_match(evidence, RANDOM):
        return None
    return RANDOM


def run_champion_test(
    evidence: Evidence, test: SequentialTest = LARGE_GAIN_TEST
) -> rules.TestResult:
    """Run the test that the terms specify on the games against the champion."""
    if evidence.terms.is_served:
        return run_served_test(evidence)
    return _run_sequential_test(evidence, test)


def run_served_test(evidence: Evidence) -> FixedLengthResult:
    """Run the fixed-length test on all games, or after a dispute on the middle members' games."""
    terms = evidence.terms
    histograms = [totals.histogram for totals in list_counted(evidence, terms.champion)]
    if not evidence.disputed:
        return run_test(sum_histograms(histograms, terms.seats))
    return run_trimmed_test(histograms, terms.seats, len(terms.members), count_assumed_liars(terms))


def _run_sequential_test(evidence: Evidence, test: SequentialTest) -> SequentialResult:
    terms = evidence.terms
    match = pool_match(evidence, terms.champion) or Score((0,) * (terms.seats + 1))
    if evidence.disputed:
        test = replace(test, error=(1 - POOLED_ERROR_SHARE) * terms.error)
        factor = max(MIN_ROBUST_LENGTH_FACTOR, count_assumed_liars(terms))
        accepts_at, limit = -math.log(test.error), factor * test.maximum_games
        bets = (_run_robust_test(evidence, elo) for elo in test.alternatives)
        ratio = mix_ratios(
            [support if support >= opposition else -opposition for support, opposition in bets]
        )
    else:
        test = replace(test, error=POOLED_ERROR_SHARE * terms.error)
        accepts_at, limit = test.accepts_at, test.maximum_games
        ratio = test.compute_ratio(match.histogram)
    verdict: rules.TestVerdict = "continue"
    exhausted = False
    if match.openings >= test.first_look:
        if ratio >= accepts_at:
            verdict = "accepted"
        elif ratio <= test.rejects_at:
            verdict = "rejected"
        elif match.games >= limit:
            verdict, exhausted = "rejected", True
    return SequentialResult(
        verdict, ratio, accepts_at, test.rejects_at, match.games, limit, exhausted
    )


def _run_robust_test(evidence: Evidence, elo: float) -> tuple[float, float]:
    """Return the log-evidence that the candidate is stronger, and that it is not `elo` stronger.

    Each member's blocks drive a bet against the null hypothesis, whose value is a martingale for an
    honest member (Shafer, "Testing by betting", 2021). The result is the product of all values but
    the f highest. It cannot exceed the product over a fixed set of honest members, so by Ville's
    inequality it reaches 1 / error with a probability of at most `error`.
    """
    terms = evidence.terms
    seats, members, liars = terms.seats, len(terms.members), count_assumed_liars(terms)
    even, better = 1 / seats, rules.expected_win_rate(elo, seats)
    stake = seats * (better - even) / (even * (1 - even))  # Optimal for independent games.
    # Part of each member's value is never bet, which limits what a liar can subtract.
    reserve = liars / members
    counted = list_counted(evidence, terms.champion)

    def combine(payoffs: Sequence[float]) -> float:
        values = [0.0] * members
        for totals in counted:
            growth = sum(n * math.log(x) for n, x in zip(totals.histogram, payoffs, strict=True))
            values[totals.member] = math.log(reserve + (1 - reserve) * math.exp(min(growth, 700)))
        return sum(sorted(values)[: members - liars])

    scores = [wins / seats for wins in range(seats + 1)]
    return (
        combine([1 + stake * (score - even) for score in scores]),
        combine([1 + stake * (better - score) for score in scores]),
    )


def compute_win_rate(totals: MatchTotals) -> float:
    return Score(totals.histogram).score or 0.0


def find_median_report(reports: Sequence[MatchTotals]) -> MatchTotals:
    """Return the report with the median win rate, or the lower of the two middle ones."""
    return sorted(reports, key=compute_win_rate)[(len(reports) - 1) // 2]


def pool_match(evidence: Evidence, opponent: str | None) -> Score | None:
    """Return the sum of the counted results against an opponent, or None if there are none."""
    counted = list_counted(evidence, opponent)
    columns = zip(*(totals.histogram for totals in counted), strict=True)
    return _add_diversity(tuple(map(sum, columns)), counted) if counted else None


def _count_baseline_match(evidence: Evidence, opponent: str) -> Score | None:
    """Return the result against a baseline, or None if more games are needed.

    After a dispute each member plays a whole match, and the median match counts. It lies between
    the results of two honest members.
    """
    terms = evidence.terms
    if not evidence.disputed:
        match = pool_match(evidence, opponent)
        return match if match is not None and match.openings >= terms.openings else None
    whole = [it for it in list_counted(evidence, opponent) if sum(it.histogram) >= terms.openings]
    if len(whole) < compute_quorum(len(terms.members)):
        return None
    return _add_diversity(find_median_report(whole).histogram, whole)


def _add_diversity(histogram: tuple[int, ...], reports: Sequence[MatchTotals]) -> Score:
    """Scale the median member's distinct counts, so that a liar cannot invalidate a match."""
    match = Score(histogram)
    played = [(it, max(1, sum(it.histogram))) for it in reports]
    openings = median(it.distinct_openings / blocks for it, blocks in played)
    games = median(it.distinct_games / blocks for it, blocks in played)
    return Score(histogram, round(openings * match.openings), round(games * match.openings))
