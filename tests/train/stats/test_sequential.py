"""Stopping rule and error rates of the sequential test."""

import math

import numpy as np
import pytest
from hypothesis import given
from hypothesis import strategies as st

from benchmarks.experiments.promotion import (
    adversarial_distributions,
    block_distribution,
    build_test,
    compute_ratios,
    distribution_with_score,
    familywise_error_rate,
    log_likelihood_ratios,
    mean_score,
    simulate_tests,
    variance_ratio,
)
from ringrift.train.stats.promotion import (
    SequentialTest,
    error_budget,
    expected_win_rate,
    find_stopping_point,
    leads_by,
    log_likelihood_ratio,
    promotion_test,
    run_sequential_test,
)
from tests.support.replacing import ObjectPatcher

histograms = st.lists(st.integers(0, 60), min_size=3, max_size=5).filter(any).map(tuple)


def test_expected_win_rate_depends_on_elo_and_seats():
    assert expected_win_rate(0, 2) == 0.5
    assert expected_win_rate(50, 2) == pytest.approx(0.5715, abs=1e-4)
    assert expected_win_rate(50, 3) == pytest.approx(0.4000, abs=1e-4)
    assert expected_win_rate(0, 4) == 0.25


def test_log_likelihood_ratio_matches_gaussian_formula():
    """The variance includes half a virtual block at each extreme, but the mean does not."""
    histogram = (4, 14, 10)
    s0, s1, mean = 0.5, expected_win_rate(50, 2), 17 / 28
    center = (0.5 * 14 + 1.0 * 10.5) / 29
    squares = 4.5 * center**2 + 14 * (0.5 - center) ** 2 + 10.5 * (1 - center) ** 2
    exact = 28 * ((mean - s0) ** 2 - (mean - s1) ** 2) / (2 * squares / 28)
    assert log_likelihood_ratio(histogram, 50) == pytest.approx(exact)


@pytest.mark.extended
@given(histograms)
def test_log_likelihood_ratio_favors_nearer_hypothesis(histogram: tuple[int, ...]):
    seats = len(histogram) - 1
    score = sum(k * n for k, n in enumerate(histogram)) / sum(histogram) / seats
    nearer_to_better = score - (1 / seats + expected_win_rate(50, seats)) / 2
    ratio = log_likelihood_ratio(histogram, 50)
    assert ratio == 0 or math.copysign(1, ratio) == math.copysign(1, nearer_to_better)


def test_only_clear_results_stop_the_test():
    test = promotion_test(1)
    assert run_sequential_test((0, 4, 16), test).verdict == "accepted"
    assert run_sequential_test((16, 4, 0), test).verdict == "rejected"
    result = run_sequential_test((5, 9, 6), test)
    assert result.verdict == "continue"
    assert result.rejects_at < result.ratio < result.accepts_at
    assert (result.games, result.maximum_games) == (40, 1000)


def test_verdict_changes_only_at_scheduled_analyses():
    test = SequentialTest()
    assert run_sequential_test((0, 0, 19), test).verdict == "continue"
    assert run_sequential_test((0, 0, 20), test).verdict == "accepted"
    assert run_sequential_test((0, 0, 21), test).verdict == "continue"
    assert run_sequential_test((0, 0, 24), test).verdict == "accepted"
    assert [test.next_analysis(n, 2) for n in (0, 19, 20, 23, 24, 498, 500)] == [
        20, 20, 24, 24, 28, 500, 500,
    ]  # fmt: skip
    assert SequentialTest(maximum_games=100).max_blocks(3) == 32
    assert SequentialTest(maximum_games=100).next_analysis(30, 3) == 32


def test_inconclusive_test_rejects_candidate_at_game_limit():
    test = SequentialTest(maximum_games=80)
    midway = (5, 24, 11)
    assert run_sequential_test(midway, SequentialTest()).verdict == "continue"
    result = run_sequential_test(midway, test)
    assert (result.verdict, result.exhausted) == ("rejected", True)
    assert not run_sequential_test((20, 20, 0), test).exhausted


def test_blocks_after_stopping_point_are_ignored():
    test = SequentialTest(maximum_games=100)
    even = [0, 1, 1, 1, 2] * 4
    assert find_stopping_point(even, 2, test)[0] == 20
    assert find_stopping_point(even, 2, test)[1].verdict == "continue"
    blocks, result = find_stopping_point([*even, *[2] * 16, *[0] * 14], 2, test)
    assert (blocks, result.verdict) == (36, "accepted")
    assert result == run_sequential_test((4, 12, 20), test)
    blocks, result = find_stopping_point([1] * 60, 2, SequentialTest(maximum_games=100, elo=1))
    assert (blocks, result.exhausted) == (48, True)


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"error": 0.0}, "error must"),
        ({"miss": 0.5}, "miss must"),
        ({"elo": -1.0}, "elo must"),
        ({"every": 0}, "got 20 and 0"),
    ],
)
def test_invalid_parameters_are_rejected(changes: dict[str, float], message: str):
    with pytest.raises(ValueError, match=message):
        SequentialTest(**changes)


def test_game_limit_before_first_analysis_is_rejected():
    with pytest.raises(ValueError, match="20 blocks of 2 games, got 30"):
        run_sequential_test((1, 2, 3), SequentialTest(maximum_games=30))


def test_error_budgets_sum_to_total():
    assert sum(error_budget(k) for k in range(1, 10_000)) == pytest.approx(0.05, rel=1e-3)
    assert promotion_test(1).error == pytest.approx(0.035)
    with pytest.raises(ValueError, match="at least 1, got 0"):
        error_budget(0)


def test_simulated_correlations_have_expected_variance():
    assert variance_ratio(block_distribution(2, 0)) == pytest.approx(1)
    assert variance_ratio(block_distribution(3, 0, bias=200)) < 0.8
    assert variance_ratio(block_distribution(2, 0, affinity=200)) > 1.15
    assert variance_ratio(block_distribution(4, 0, correlation=1)) == pytest.approx(4)
    assert mean_score(distribution_with_score(2, 0.5715, bias=200)) == pytest.approx(0.5715)


EQUAL: list[tuple[int, dict[str, float]]] = [
    (2, {}),
    (2, {"bias": 200.0}),
    (2, {"affinity": 200.0}),
    (2, {"correlation": 1.0}),
    (3, {}),
    (3, {"correlation": 0.5}),
    (4, {}),
    (4, {"bias": 400.0}),
]


def acceptance_rate(distribution, challengers: int, seed: int) -> float:
    """Return the fraction of simulated candidates that `run_sequential_test` accepts."""
    rng, seats, test = np.random.default_rng(seed), len(distribution) - 1, promotion_test(1)
    accepted = 0
    for _ in range(challengers):
        histogram, result = np.zeros(seats + 1, dtype=np.int64), None
        while result is None or result.verdict == "continue":
            blocks = int(histogram.sum())
            histogram += rng.multinomial(test.next_analysis(blocks, seats) - blocks, distribution)
            result = run_sequential_test(tuple(histogram.tolist()), test)
        accepted += result.verdict == "accepted"
    return accepted / challengers


@pytest.mark.extended
@given(histograms)
def test_simulated_ratio_matches_implementation(histogram: tuple[int, ...]):
    many = log_likelihood_ratios(np.array([histogram]), 50)
    assert many[0] == pytest.approx(log_likelihood_ratio(histogram, 50))
    test = build_test(1)
    mixed = compute_ratios(np.array([histogram]), test)
    assert mixed[0] == pytest.approx(test.compute_ratio(histogram), abs=1e-9)


@pytest.mark.extended
def test_simulated_acceptance_matches_implementation():
    distribution = block_distribution(2, 40, bias=100)
    (simulated,) = simulate_tests(np.random.default_rng(1), distribution, [promotion_test(1)], 2000)
    assert abs(acceptance_rate(distribution, 200, seed=2) - simulated.accepted) < 0.09


@pytest.mark.extended
@pytest.mark.parametrize(("seats", "model"), EQUAL)
def test_candidates_equal_to_champion_are_rarely_accepted(seats: int, model: dict[str, float]):
    distribution = distribution_with_score(seats, 1 / seats, **model)
    (outcome,) = simulate_tests(np.random.default_rng(seats), distribution, [build_test(1)], 1000)
    assert outcome.accepted <= 0.05


@pytest.mark.extended
def test_error_rate_holds_for_adversarial_distributions():
    rng = np.random.default_rng(3)
    for seats in (2, 3, 4):
        for distribution in adversarial_distributions(seats, 3):
            assert simulate_tests(rng, distribution, [promotion_test(1)], 1000)[0].accepted <= 0.05


@pytest.mark.extended
@pytest.mark.parametrize("model", [{}, {"bias": 200.0}, {"affinity": 200.0}, {"correlation": 1.0}])
def test_error_rate_holds_over_hundreds_of_equal_candidates(model: dict[str, float]):
    distribution = distribution_with_score(2, 0.5, **model)
    assert (
        familywise_error_rate(np.random.default_rng(4), distribution, 2000) <= 0.055
    )  # .05 and its noise


def test_candidate_50_elo_stronger_is_accepted_within_300_games():
    distribution = distribution_with_score(2, expected_win_rate(50, 2))
    (outcome,) = simulate_tests(np.random.default_rng(5), distribution, [promotion_test(1)], 2000)
    assert outcome.accepted >= 0.9
    assert outcome.games <= 300


@pytest.mark.extended
def test_candidate_20_elo_stronger_is_usually_accepted_in_the_300th_test():
    rng = np.random.default_rng(6)
    (outcome,) = simulate_tests(rng, block_distribution(2, 20), [build_test(300)], 500)
    assert outcome.accepted >= 0.85


@pytest.mark.extended
def test_negated_log_likelihood_ratio_is_detected(instead: ObjectPatcher):
    instead(log_likelihood_ratio, lambda h, elo: -log_likelihood_ratio(h, elo))
    with pytest.raises(AssertionError):
        test_only_clear_results_stop_the_test()
    with pytest.raises(AssertionError):
        test_simulated_acceptance_matches_implementation()


@pytest.mark.parametrize(
    ("histogram", "expected"),
    [
        ((0, 0, 0), False),
        ((0, 84, 16), True),
        # The same multiple of an even score is only 35 Elo with four players.
        ((0, 84, 16, 0, 0), False),
        ((0, 76, 24, 0, 0), True),
    ],
)
def test_lead_is_measured_in_elo_for_any_player_count(histogram, expected):
    assert leads_by(histogram, 50) == expected
