"""The likelihood ratio of the sequential test, on which older certificates rest."""

import math

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.stats.promotion import expected_win_rate
from ringrift.stats.sequential import SequentialTest, log_likelihood_ratio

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


@pytest.mark.parametrize(
    ("changes", "message"),
    [
        ({"error": 0.0}, "error must"),
        ({"miss": 0.5}, "miss must"),
        ({"elo": -1.0}, "elo must"),
        ({"first_look": 1}, "got 1"),
    ],
)
def test_invalid_parameters_are_rejected(changes: dict[str, float], message: str):
    with pytest.raises(ValueError, match=message):
        SequentialTest(**changes)
