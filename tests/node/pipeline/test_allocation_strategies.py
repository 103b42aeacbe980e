"""Shares by need bring the last configuration to its target sooner than equal ones."""

import pytest

from tests.node.pipeline.toy_learner import CURVES, STRATEGIES, build_learner


@pytest.mark.parametrize("way", [way for way in STRATEGIES if way != "equal shares of time"])
def test_no_loop_makes_shares_swing(way: str) -> None:
    toy = build_learner(way, 1)
    toy.run(max_hours=12.0)
    assert toy.share_volatility() < 10
    assert min(toy.champion_elo(config) for config in CURVES) > 0


def test_the_last_configuration_arrives_sooner_with_shares_by_need() -> None:
    even, needed = (
        build_learner(way, 1).run(max_hours=40.0)
        for way in ("equal shares of time", "shares by need")
    )
    assert needed < even
