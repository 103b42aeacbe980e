"""Promotion checks and their error rates."""

import numpy as np
import pytest

from ringrift.engine.baselines import RANDOM_NAME
from ringrift.engine.heuristic import TURN_NAME
from ringrift.stats.fixed_length import run_test
from ringrift.stats.promotion import (
    HEURISTIC,
    RANDOM,
    PromotionCheck,
    PromotionSettings,
    Verdict,
    is_eligible_for_selfplay,
    is_significantly_worse,
    promotion_verdict,
)
from ringrift.stats.scores import Score, build_histogram


def match(*histogram: int, openings: int | None = None, games: int | None = None) -> Score:
    """Return a score whose openings and games are all distinct by default."""
    played = Score(tuple(histogram))
    return Score(
        tuple(histogram),
        played.openings if openings is None else openings,
        played.games if games is None else games,
    )


SWEEP = match(0, 2, 18)
EVEN = match(5, 10, 5)
LOST = match(15, 5, 0)


def find_check(verdict: Verdict, name: str) -> PromotionCheck:
    return next(check for check in verdict.checks if check.name == name)


def test_better_candidate_is_promoted_with_all_checks_listed():
    verdict = promotion_verdict(2, SWEEP, EVEN, SWEEP)
    assert verdict.decision == "promoted"
    beaten = [check.opponent for check in verdict.checks if check.kind == "superiority"]
    assert beaten == ["random", "champion"]
    assert [check.name for check in verdict.checks] == [
        "better than random",
        "better than champion",
        "not worse than heuristic",
        "games against random",
        "distinct openings against random",
        "distinct games against random",
        "games against champion",
        "distinct openings against champion",
        "distinct games against champion",
    ]
    assert find_check(verdict, "better than champion").required == "lower 95% bound > 50.0%"
    assert find_check(verdict, "better than champion").actual.startswith("95.0% [")
    assert find_check(verdict, "games against champion").actual == "40"


@pytest.mark.parametrize(
    ("random", "champion", "failed"),
    [(EVEN, SWEEP, "better than random"), (SWEEP, EVEN, "better than champion")],
)
def test_one_failed_check_rejects_candidate(random: Score, champion: Score, failed: str):
    verdict = promotion_verdict(2, random, EVEN, champion)
    assert verdict.decision == "rejected"
    assert [check.name for check in verdict.checks if check.passed is False] == [failed]


def test_first_champion_only_needs_to_beat_random():
    assert promotion_verdict(2, SWEEP, LOST, None, has_champion=False).decision == "promoted"
    assert promotion_verdict(2, EVEN, LOST, None, has_champion=False).decision == "rejected"


def test_missing_match_leaves_candidate_undecided():
    verdict = promotion_verdict(2, SWEEP, None, None)
    assert verdict.decision == "undecided"
    assert find_check(verdict, "better than champion").actual == "not played"
    assert find_check(verdict, "not worse than heuristic").actual == "not played"
    assert promotion_verdict(2, None, None, SWEEP).decision == "undecided"


def test_heuristic_check_is_optional_until_champion_beats_it():
    verdict = promotion_verdict(2, SWEEP, LOST, SWEEP, champion_against_heuristic=EVEN)
    assert verdict.decision == "promoted"
    assert find_check(verdict, "not worse than heuristic").passed is None
    verdict = promotion_verdict(2, SWEEP, LOST, SWEEP, champion_against_heuristic=SWEEP)
    assert verdict.decision == "rejected"
    assert find_check(verdict, "not worse than heuristic").passed is False
    verdict = promotion_verdict(2, SWEEP, EVEN, SWEEP, champion_against_heuristic=SWEEP)
    assert verdict.decision == "promoted"
    assert find_check(verdict, "not worse than heuristic").passed is True
    verdict = promotion_verdict(2, SWEEP, None, SWEEP, champion_against_heuristic=SWEEP)
    assert verdict.decision == "rejected"


@pytest.mark.parametrize(
    ("thin", "named"),
    [
        (match(0, 0, 19), "games against champion"),
        (match(0, 0, 20, openings=19), "distinct openings against champion"),
        (match(0, 0, 20, games=35), "distinct games against champion"),
        (Score((0, 0, 20), 20, None), "distinct games against champion"),
        (Score((0, 0, 20), None, 40), "distinct openings against champion"),
    ],
)
def test_short_or_repetitive_match_leaves_candidate_undecided(thin: Score, named: str):
    verdict = promotion_verdict(2, SWEEP, EVEN, thin)
    assert verdict.decision == "undecided"
    assert named in [check.name for check in verdict.checks if check.passed is False]


def test_minimum_match_size_is_configurable():
    short = match(0, 0, 10)
    settings = PromotionSettings(minimum_games=20, minimum_openings=10)
    assert promotion_verdict(2, short, None, short).decision == "undecided"
    assert promotion_verdict(2, short, None, short, settings).decision == "promoted"


def test_win_rate_threshold_depends_on_player_count():
    third = match(5, 8, 5, 4)
    verdict = promotion_verdict(3, third, None, third)
    assert verdict.decision == "rejected"
    assert find_check(verdict, "better than champion").required == "lower 95% bound > 33.3%"
    strong = match(1, 6, 20, 5)
    assert promotion_verdict(3, strong, None, strong).decision == "promoted"


def test_wrong_player_count_is_rejected():
    with pytest.raises(ValueError, match="3 rotations, got 2"):
        promotion_verdict(3, SWEEP, None, None)


def test_significantly_worse_requires_a_clear_loss():
    assert not is_significantly_worse(None)
    assert not is_significantly_worse((0, 0, 0))
    assert not is_significantly_worse((5, 10, 5))
    assert not is_significantly_worse((7, 10, 3))
    assert is_significantly_worse((14, 5, 1))


def decide(random: Score, champion: Score) -> Verdict:
    return promotion_verdict(2, random, EVEN, champion, result=run_test(champion.histogram))


def test_running_test_is_always_undecided():
    running = decide(EVEN, match(4, 9, 7))
    assert running.decision == "undecided"
    tested = find_check(running, "better than champion")
    assert tested.passed is None
    assert tested.required == ">= 52.9% in 320 games, or a clear lead sooner"
    assert tested.actual.endswith("in 40 games, still running")


def test_result_of_the_test_is_combined_with_other_checks():
    assert decide(SWEEP, SWEEP).decision == "promoted"
    assert decide(EVEN, SWEEP).decision == "rejected"
    assert decide(SWEEP, LOST).decision == "rejected"
    assert decide(SWEEP, match(40, 80, 40)).decision == "rejected"
    assert decide(SWEEP, match(0, 2, 18, games=30)).decision == "undecided"


@pytest.mark.parametrize(
    ("reference", "eligible"),
    [
        (SWEEP, True),
        (EVEN, True),
        (match(7, 10, 3), True),
        (LOST, False),
        (None, True),
        (match(15, 5, 0, games=20), True),
    ],
)
def test_candidate_is_eligible_for_selfplay_unless_significantly_worse(
    reference: Score | None, eligible: bool
):
    assert is_eligible_for_selfplay(reference) is eligible


def test_baseline_names_match_engine():
    assert (RANDOM, HEURISTIC) == (RANDOM_NAME, TURN_NAME)


@pytest.mark.extended
@pytest.mark.parametrize("seats", [2, 3, 4])
@pytest.mark.parametrize("correlated", [0.0, 0.5, 1.0])
def test_candidates_equal_to_champion_are_rarely_misclassified(seats: int, correlated: float):
    """`correlated` is the fraction of openings that one player wins from every seat."""
    rng = np.random.default_rng(seats)
    challengers, blocks = 3000, 20
    alike = rng.random((challengers, blocks)) < correlated
    wins = np.where(
        alike,
        seats * (rng.random((challengers, blocks)) < 1 / seats),
        rng.binomial(seats, 1 / seats, (challengers, blocks)),
    )
    sweep = match(*([0] * seats), 20)
    promoted = worse = 0
    for blocks_won in wins.tolist():
        histogram = build_histogram(blocks_won, seats)
        promoted += promotion_verdict(seats, sweep, None, match(*histogram)).decision == "promoted"
        worse += is_significantly_worse(histogram)
    assert promoted / challengers <= 0.04
    assert worse / challengers <= 0.04


def test_clearly_stronger_candidates_are_usually_promoted():
    """A 40-game match has over 80% power at +200 Elo (a 76% win rate)."""
    rng = np.random.default_rng(3)
    promoted = 0
    for _ in range(500):
        histogram = build_histogram(rng.binomial(2, 0.76, 20).tolist(), 2)
        promoted += promotion_verdict(2, SWEEP, None, match(*histogram)).decision == "promoted"
    assert promoted / 500 > 0.8
