"""Sample weighting strategies."""

from typing import get_args

import numpy as np
import pytest

from ringrift.cluster.pipeline.feedback.intensity import ELO_WEIGHTINGS
from ringrift.engine import state
from ringrift.engine.state import CAPTURE, CHAIN_CAPTURE, MOVEMENT, RING_PLACEMENT
from ringrift.settings.schema import WeightingName
from ringrift.train.data.dataset import FIELDS, Dataset
from ringrift.train.data.sampling import (
    STRATEGIES,
    SampleFeatures,
    WeightingError,
    compute_strategy_weights,
    extract_features,
    strategy_weights,
)

FEATURES = SampleFeatures(
    rows=4,
    progress=np.array([0, 0.5, 1, 1], np.float32),
    phase=np.array([RING_PLACEMENT, MOVEMENT, CAPTURE, CHAIN_CAPTURE]),
    source=np.array(["high", "medium", "base", "high"]),
    chain_start=np.array([False, False, True, False]),
    quality=np.array([0, 0.2, 0.6, 1], np.float32),
    opponent_elo=np.array([100, 400, 1200, 4000], np.float32),
)
LATE = np.array([0.5, 0.75, 1, 1])
PHASE = np.array([0.8, 1, 1.2, 1.3])
SOURCE = np.array([3, 1.5, 1, 3])
CHAIN = np.array([1, 1, 2, 0.5])
QUALITY = np.array([0.5, 0.8, 1.4, 2])
ELO = np.array([0, 0, 0.5, 1])
EXPECTED = {
    "uniform": np.ones(4),
    "late_game": LATE,
    "phase_emphasis": PHASE,
    "combined": LATE * PHASE,
    "source": SOURCE,
    "combined_source": LATE * PHASE * SOURCE,
    "chain_emphasis": CHAIN,
    "combined_chain": LATE * PHASE * SOURCE * CHAIN,
    "quality": QUALITY,
    "opponent_elo": 0.5 + 1.5 * ELO,
    "quality_combined": QUALITY * (0.7 + 0.6 * ELO) * LATE * SOURCE,
}


def test_every_strategy_has_expected_weights():
    assert set(STRATEGIES) == set(EXPECTED)
    assert len(EXPECTED) == 11


@pytest.mark.parametrize("strategy", EXPECTED)
def test_weighting_strategy_returns_expected_sample_weights(strategy: str):
    np.testing.assert_allclose(strategy_weights(strategy, FEATURES), EXPECTED[strategy], rtol=1e-6)


@pytest.mark.parametrize("strategy", sorted(set(EXPECTED) - {"uniform"}))
def test_missing_feature_is_an_error(strategy: str):
    with pytest.raises(WeightingError, match=f"{strategy} needs .* not available"):
        strategy_weights(strategy, SampleFeatures(rows=4))


def test_invalid_strategy_length_or_source_is_rejected():
    with pytest.raises(WeightingError, match=r"Unknown weighting 'best'.*uniform"):
        strategy_weights("best", FEATURES)
    with pytest.raises(WeightingError, match="progress has 4 values, expected 5"):
        strategy_weights("late_game", SampleFeatures(rows=5, progress=FEATURES.progress))
    with pytest.raises(WeightingError, match=r"Unknown source 'rumour'.*high, medium, base"):
        strategy_weights("source", SampleFeatures(rows=1, source=np.array(["rumour"])))


def test_features_include_chain_starts_and_source():
    states = np.zeros((7, state.CELLS), np.int16)
    states[:, state.PHASE] = [
        *(MOVEMENT, CAPTURE, CHAIN_CAPTURE, CHAIN_CAPTURE, CAPTURE),
        # A game's first decision can be inside a chain if the earlier moves were forced.
        *(CHAIN_CAPTURE, MOVEMENT),
    ]
    states[:, state.TURN] = [1, 2, 2, 2, 4, 1, 2]
    known = {
        "states": states,
        "starts": np.array([0, 5, 7]),
        "turns": np.array([4, 2], np.int32),
        "holdout": np.zeros(2, bool),
        "simulations": np.array([32, 8, 8, 8, 32, 0, 0]),
    }
    features = extract_features(Dataset(**dict.fromkeys(FIELDS) | {"config": "hex8_2p"} | known))
    assert features.chain_start is not None and features.source is not None
    assert features.chain_start.tolist() == [False, True, *[False] * 5]
    assert features.source.tolist() == [*["high"] * 5, "base", "base"]
    np.testing.assert_allclose(features.progress, [0.25, 0.5, 0.5, 0.5, 1, 0.5, 1])


def build_window() -> Dataset:
    """Return five games of two samples: good, its duplicate, shallow, uniform and unsearched."""
    states = np.zeros((10, state.CELLS), np.int16)
    states[:, state.TURN] = [1, 2] * 5
    states[:, state.ELIM] = [0, 0, 0, 0, 2, 2, 3, 3, 4, 4]
    states[1:4:2, state.PHASE] = CHAIN_CAPTURE
    known = {
        "states": states,
        "offsets": np.array([0, 2, 2, 4, 4, 6, 6, 8, 8, 8, 8]),
        "policy": np.array([0.9, 0.1] * 3 + [0.5, 0.5], np.float16),
        "simulations": np.array([32, 8, 32, 8, 4, 2, 32, 8, 0, 0]),
        "starts": np.arange(0, 11, 2),
        "turns": np.full(5, 2),
        "holdout": np.zeros(5, bool),
        "source": np.array([b"a" * 64, b"a" * 64, b"b" * 64, b"b" * 64, b"untrained"]),
    }
    return Dataset(**dict.fromkeys(FIELDS) | {"config": "hex8_2p"} | known)


def test_quality_weighting_prefers_distinct_and_well_searched_games():
    weights = compute_strategy_weights("quality", build_window(), {})
    good, duplicate, shallow, uniform, unsearched = weights[::2]
    assert (good, duplicate) == (2, 0.5)
    assert good > shallow > uniform > unsearched > duplicate


def test_elo_weighting_gives_unknown_sources_the_lowest_rating():
    elos = {"a" * 12: 2000, "b" * 12: 1200}
    weights = compute_strategy_weights("opponent_elo", build_window(), elos)
    assert weights[::2].tolist() == [2, 2, 1.25, 1.25, 1.25]


@pytest.mark.parametrize("strategy", sorted(set(STRATEGIES) - {"uniform"}))
def test_settings_offer_exactly_the_strategies_that_work_on_a_node(strategy: str):
    elos = {"a" * 12: 2000, "b" * 12: 1200} if strategy in ELO_WEIGHTINGS else {}
    if strategy in get_args(WeightingName):
        assert np.ptp(compute_strategy_weights(strategy, build_window(), elos)) > 0
    else:
        with pytest.raises(WeightingError, match="not available"):
            compute_strategy_weights(strategy, build_window(), elos)
