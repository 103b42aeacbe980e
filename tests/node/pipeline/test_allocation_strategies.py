"""Shares by need bring the last configuration to its target sooner than equal ones."""

import pytest

from tests.node.pipeline.toy_learner import TRUTHS, WAYS, steered


@pytest.mark.parametrize("way", [way for way in WAYS if way != "equal shares of time"])
def test_no_loop_makes_shares_swing(way: str) -> None:
    toy = steered(way, 1)
    toy.run(most_h=12.0)
    assert toy.swing() < 10
    assert min(toy.champion(config) for config in TRUTHS) > 0


def test_the_last_configuration_arrives_sooner_with_shares_by_need() -> None:
    even, needed = (
        steered(way, 1).run(most_h=40.0) for way in ("equal shares of time", "shares by need")
    )
    assert needed < even
