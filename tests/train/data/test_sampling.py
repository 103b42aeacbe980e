"""Weighted sampling of training data."""

import numpy as np
import pytest

from ringrift.train.data.dataset import Dataset, DatasetError
from ringrift.train.data.sampling import CHEAP_ROW_WEIGHT, draw_rows, row_weights


def make_dataset(full: list[bool], validation: list[bool]) -> Dataset:
    """Return a dataset of one-sample games with the given full-search and validation flags."""
    n = len(full)
    return Dataset(
        config="hex8_2p",
        states=np.zeros((n, 1), np.int16),
        offsets=np.zeros(n + 1, np.int64),
        policy=np.zeros(0, np.float16),
        full=np.array(full),
        later=np.zeros((n, 2), np.float32),
        surprise=np.zeros(n, np.float32),
        simulations=np.zeros(n, np.int32),
        starts=np.arange(n + 1),
        owner=np.zeros((n, 1), np.int8),
        eliminations=np.zeros((n, 2), np.float32),
        ranking=np.ones((n, 2), np.int8),
        turns=np.ones(n, np.int32),
        holdout=np.array(validation),
        source=np.full(n, b"untrained"),
    )


def weights(full: list[bool], validation: list[bool]) -> list[float]:
    return row_weights(make_dataset(full, validation), np.ones(len(full), np.float32)).tolist()


def test_sampling_downweights_cheap_searches_and_excludes_validation_games():
    found = weights([True, False, True], [False, False, True])
    assert found == pytest.approx([1, CHEAP_ROW_WEIGHT, 0])
    assert CHEAP_ROW_WEIGHT <= 0.25


def test_strategy_weights_are_normalized():
    data = make_dataset([True, True], [False, False])
    found = row_weights(data, np.array([1, 3], np.float32))
    assert found.tolist() == pytest.approx([0.5, 1.5])


def test_training_set_without_full_search_samples_is_rejected():
    with pytest.raises(DatasetError, match="no full-search samples"):
        weights([True, False], [True, False])


def test_sampling_frequency_follows_weights():
    sample_weights = np.array([0.5, 1.0, 2.25, 0.0] * 50)
    drawn = draw_rows(sample_weights, 40_000, seed=3)
    assert len(drawn) == 40_000
    counts = np.bincount(drawn, minlength=200).reshape(50, 4)
    share = counts.sum(axis=0) / counts.sum()
    assert share == pytest.approx([0.5 / 3.75, 1 / 3.75, 2.25 / 3.75, 0], abs=0.01)
    # A sample with weight 1 appears exactly once in each pass.
    assert counts[:, 1].max() - counts[:, 1].min() <= 1


def test_sampling_is_determined_by_seed():
    sample_weights = np.ones(100)
    one, same, other = (draw_rows(sample_weights, 150, seed=seed) for seed in (1, 1, 2))
    assert one.tolist() == same.tolist() != other.tolist()
