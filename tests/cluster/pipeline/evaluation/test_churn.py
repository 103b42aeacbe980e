"""A slice of the `promotion_churn` experiment, in which a test lasts as long as a worker stays."""

import pytest

from benchmarks.experiments.promotion_churn import Row, compute_median_s, measure

pytestmark = pytest.mark.extended


def test_auto_promotes_about_as_often_and_as_fast_as_off() -> None:
    row = Row(game_s=3, stay_s=600, workers=4)
    off = measure(6, row, "off", 100)
    auto = measure(6, row, "auto", 100)
    assert all(trial.is_promoted for trial in auto)
    assert compute_median_s(auto) <= 2 * compute_median_s(off)


def test_liar_cannot_promote_a_weaker_candidate_while_the_others_are_replaced() -> None:
    trials = measure(6, Row(game_s=3, stay_s=600, workers=3), "auto", -50, has_liar=True)
    assert not any(trial.is_promoted for trial in trials)
