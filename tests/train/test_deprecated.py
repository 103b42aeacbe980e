"""Deprecated formulas keep their behavior under their released import paths."""

import dataclasses
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.engine.config import CONFIGS, Config
from ringrift.train.feedback import FeedbackError
from ringrift.train.feedback.curriculum import (
    CurriculumState,
    Intensity,
    after_regression,
    is_mastered,
    next_boost,
    select_intensity,
    training_plan,
)
from ringrift.train.feedback.quality import (
    DataMetrics,
    data_quality,
    quality_gate,
)
from ringrift.train.feedback.regression import (
    Severity,
    escalate_severity,
    plan_response,
)
from ringrift.train.feedback.shares import (
    search_budget,
)

HEX8 = Config.parse("hex8_2p")
HEXAGONAL4 = Config.parse("hexagonal_4p")
share = st.floats(0, 1)
maybe_elo = st.none() | st.floats(-500, 3000)
LEVELS: tuple[Intensity, ...] = (
    "intensive",
    "hot_path",
    "high",
    "accelerated",
    "normal",
    "reduced",
    "paused",
)
maybe_velocity = st.none() | st.floats(-200, 200)
measures = st.builds(
    DataMetrics,
    games=st.integers(0, 10**6),
    budgets=st.lists(
        st.tuples(st.integers(0, 5000), st.integers(1, 10**6)), min_size=1, max_size=4
    ).map(tuple),
    generator_gap=st.floats(-800, 800),
    target_entropy=share,
    truncated=share,
    duplicates=share,
    parity_checked=share,
    age_h=st.floats(0, 1000),
)
GOOD = DataMetrics(
    games=1000,
    budgets=((64, 900),),
    generator_gap=0.0,
    target_entropy=0.3,
    truncated=0.0,
    duplicates=0.0,
    parity_checked=1.0,
    age_h=0.0,
)


def quality_with(m: DataMetrics = GOOD, **changes: Any) -> float:
    found = data_quality(dataclasses.replace(m, **changes), 64).score
    assert found is not None
    return found


@pytest.mark.extended
@given(measures)
def test_quality_is_bounded_and_monotonic(m: DataMetrics):
    now = quality_with(m)
    assert 0 <= now <= 1
    for worse in (
        {"age_h": 2 * (m.age_h or 0) + 1},
        {"games": m.games // 2 if m.games else 0},
        {"generator_gap": (m.generator_gap or 0) - 50},
        {"truncated": (1 + (m.truncated or 0)) / 2},
        {"duplicates": (1 + (m.duplicates or 0)) / 2},
        {"parity_checked": (m.parity_checked or 0) / 2},
        {"budgets": tuple((sims // 2, rows) for sims, rows in m.budgets or ())},
    ):
        assert quality_with(m, **worse) <= now + 1e-12


@pytest.mark.extended
@given(measures, st.sampled_from([f.name for f in dataclasses.fields(DataMetrics)]))
def test_one_missing_measurement_makes_quality_unknown(m: DataMetrics, name: str):
    found = data_quality(dataclasses.replace(m, **{name: None}), 64)
    assert found.score is None
    assert found.missing == (name,)
    gate = quality_gate(HEX8, found.score, 0, None)
    assert gate == "unknown"
    assert select_intensity(found.score, gate) is None


def test_stale_data_fails_quality_gate():
    assert quality_with() > 0.95
    assert quality_with(age_h=24) < 0.02
    assert quality_gate(HEX8, quality_with(age_h=24), 100, None) == "closed"


def test_one_hot_and_uniform_targets_lower_quality():
    assert quality_with(target_entropy=0.0) == quality_with(target_entropy=1.0) < quality_with()


def test_mastery_is_unknown_before_twenty_games():
    assert is_mastered(19, 19) is None
    assert is_mastered(17, 20) is True
    assert is_mastered(16, 20) is False
    with pytest.raises(FeedbackError):
        is_mastered(21, 20)


@given(
    st.sampled_from(LEVELS),
    st.floats(0, 4),
    maybe_velocity,
    st.sampled_from([None, "accelerating", "stable", "decelerating", "plateauing"]),
)
def test_training_plans_are_bounded(level: Intensity, base: float, v: float | None, trend: Any):
    plan = training_plan(level, base_reuse=base, velocity=v, trend=trend)
    assert 0 <= plan.reuse <= 4
    assert 0.3 <= plan.rate <= 2.5
    assert 128 <= plan.batch <= 2048
    assert plan.reuse == 0 or level != "paused"


@given(share, share, st.sampled_from(CONFIGS))
def test_higher_data_quality_never_lowers_sample_reuse(a: float, b: float, config: Config):
    reuse = [
        training_plan(level, base_reuse=2.0).reuse
        for level in (select_intensity(q, quality_gate(config, q, 0, None)) for q in sorted((a, b)))
        if level is not None
    ]
    assert reuse == sorted(reuse)


def test_unknown_velocity_does_not_change_plan():
    assert training_plan("normal", base_reuse=2.0) == training_plan(
        "normal", base_reuse=2.0, velocity=0.7
    )
    assert training_plan("normal", base_reuse=2.0, velocity=-1.0).rate == pytest.approx(0.6)


@given(st.sampled_from(Severity), st.integers(1, 100), maybe_elo)
def test_regression_responses_are_bounded_and_monotonic(
    level: Severity, n: int, drop: float | None
):
    response = plan_response(level, n, drop)
    assert 1 <= response.exploration <= 2
    assert 0 <= response.extra_games <= 2000
    assert plan_response(level, n + 1, drop).extra_games >= response.extra_games
    if level < Severity.CRITICAL:
        assert plan_response(Severity(level + 1), n, drop).extra_games >= response.extra_games
    assert escalate_severity(level, n).severity in (level, min(Severity.CRITICAL, level + 1))


@given(st.integers(0, 10**6), maybe_elo, st.sampled_from(LEVELS), st.sampled_from(CONFIGS))
def test_search_budget_is_bounded(games: int, elo: float | None, level: Any, c: Config):
    budget = search_budget(c, games, elo, level)
    assert 1 <= budget <= (800 if c.board in ("square19", "hexagonal") else 5600)
    assert search_budget(c, games, None, level) <= budget


def test_search_budget_matches_documented_values():
    assert search_budget(HEX8, 99, 2500, "normal") == 64
    assert search_budget(HEX8, 1000, 1799, "normal") == 800
    assert search_budget(HEX8, 1000, 2000, "hot_path") == 4800
    assert search_budget(HEX8, 10**6, None, "normal") == 200
    assert search_budget(HEXAGONAL4, 1000, 2000, "normal") == 800


def test_out_of_range_measurement_is_named_in_error():
    with pytest.raises(FeedbackError, match=r"truncated .* got 1\.5"):
        quality_with(truncated=1.5)
    with pytest.raises(FeedbackError, match=r"age_h .* got nan"):
        quality_with(age_h=float("nan"))


@pytest.mark.parametrize("drop", [0, 75, 1000])
def test_larger_regression_lowers_the_weight_further(drop: float):
    state = CurriculumState()
    fell = after_regression(state, drop)
    assert fell.weight <= state.weight
    assert after_regression(state, drop + 50).weight <= fell.weight


@given(st.floats(1, 2), st.floats(1, 2), maybe_velocity)
def test_next_boost_is_bounded(boost: float, required: float, v: float | None):
    assert required <= next_boost(boost, required, v) <= 2
    assert next_boost(boost, 1.0, None) == boost
