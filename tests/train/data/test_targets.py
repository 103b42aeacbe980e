"""Value, rank and policy weight targets."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift.train.data.dataset import (
    TD_LAMBDA_PER_ROUND,
    compute_td_targets,
    surprise_weights,
    win_probabilities,
)


def test_two_player_utility_equals_win_probability():
    given_ = np.array([[0.3, 0.7], [1, 0]], np.float32)
    np.testing.assert_allclose(win_probabilities(given_), given_)


@pytest.mark.parametrize("players", [3, 4])
def test_terminal_and_even_utilities_convert_correctly(players: int):
    rank = np.arange(1, players + 1)
    end = 0.8 * (rank == 1) + 0.2 * (players - rank) / (players - 1)
    even = np.full(players, 0.8 / players + 0.1)
    chances = win_probabilities(np.array([end, even], np.float32))
    assert chances[0].argmax() == 0
    assert chances[0, 0] > 0.9
    np.testing.assert_allclose(chances[1], 1 / players, atol=1e-6)


@pytest.mark.extended
@settings(derandomize=True, max_examples=50)
@given(st.lists(st.floats(0, 1, width=32), min_size=3, max_size=4).filter(lambda u: sum(u) > 0.7))
def test_win_probabilities_are_normalized_and_preserve_order(utilities: list[float]):
    chances = win_probabilities(np.array(utilities, np.float32))
    assert chances.sum() == pytest.approx(1, abs=1e-5)
    assert (chances >= 0).all()
    order = np.argsort(utilities, kind="stable")
    assert (np.diff(chances[order]) >= -1e-6).all()


@pytest.mark.parametrize("players", [2, 3, 4])
def test_outcome_fades_from_the_value_target_at_the_same_rate_per_round(players):
    outcome, believed = np.eye(players, dtype=np.float32)[:2]
    ten_rounds = np.tile(believed, (23 * players, 1))
    targets = compute_td_targets(ten_rounds, outcome)
    np.testing.assert_allclose(targets.sum(axis=1), 1, atol=1e-5)
    assert targets[0, 0] == pytest.approx(TD_LAMBDA_PER_ROUND**10, rel=1e-3)
    assert targets[-1, 0] > 0.9 and (np.diff(targets[:, 0]) > 0).all()
    assert compute_td_targets(ten_rounds[:0], outcome).shape == (0, players)


def test_half_of_policy_loss_weight_is_proportional_to_kl_divergence():
    assert surprise_weights(np.array([0, 0, 1, 3], np.float32)).tolist() == [0.5, 0.5, 1.0, 2.0]


def test_zero_surprise_gives_uniform_weights():
    assert surprise_weights(np.zeros(2, np.float32)).tolist() == [1, 1]


def test_unknown_surprise_gets_mean_weight():
    found = surprise_weights(np.array([np.nan, 0, 2], np.float32))
    assert found.tolist() == [1.0, 0.5, 1.5]
    assert surprise_weights(np.full(3, np.nan, np.float32)).tolist() == [1, 1, 1]


def test_surprise_outlier_is_clipped():
    found = surprise_weights(np.array([100.0] + [0.1] * 999, np.float32))
    assert np.mean(found) == pytest.approx(1)
    assert 4 < max(found) < 10
