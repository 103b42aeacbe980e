"""Allocation strategies compared on a simulated learner."""

import pytest

from tests.support.cluster.pipeline.toy_learner import CURVES, STRATEGIES, build_learner

pytestmark = pytest.mark.extended


@pytest.mark.parametrize(
    "strategy", [strategy for strategy in STRATEGIES if strategy != "equal shares"]
)
def test_feedback_loops_do_not_make_shares_oscillate(strategy: str) -> None:
    toy = build_learner(strategy, 1)
    toy.run(max_hours=12.0)
    assert toy.share_volatility() < 10
    assert min(toy.champion_elo(config) for config in CURVES) > 0


@pytest.mark.slow
def test_demand_based_shares_reach_the_target_sooner_than_equal_shares() -> None:
    # The gain is about three hours, and varies by six between seeds.
    equal_h, demand_h = (
        sum(build_learner(strategy, seed).run(max_hours=40.0) for seed in range(16))
        for strategy in ("equal shares", "demand-based shares")
    )
    assert demand_h < equal_h
