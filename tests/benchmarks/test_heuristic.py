"""The heuristic benchmark and tuning scripts."""

import pytest

from benchmarks.experiments import heuristic, tune_heuristic
from ringrift.engine.baselines import RANDOM_NAME, find_baseline
from ringrift.engine.config import Config
from ringrift.engine.heuristic import HEURISTIC_NAME
from ringrift.engine.state import tables_for

pytestmark = pytest.mark.extended


def test_benchmark_match_counts_games_and_times_turns() -> None:
    t = tables_for(Config.parse("hex8_2p"))
    one, other = find_baseline(HEURISTIC_NAME)(t), find_baseline(RANDOM_NAME)(t)
    score, timed, _ = heuristic.play_match(t, one, other, games=8, seed=3)
    assert (score.games, score.openings) == (8, 4)
    assert len(timed.turns) > 8


def test_tuning_prefers_default_weights_to_negated_weights() -> None:
    weights = tune_heuristic.WEIGHTS
    negated = weights._make(-weight for weight in weights)
    assert tune_heuristic.compare_weights(weights, negated, seed=1) >= 0.5
    assert tune_heuristic.compare_weights(negated, weights, seed=1) <= -0.5
