"""Bounds, monotonicity and missing-value handling of the feedback formulas."""

import dataclasses
import subprocess
import sys

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from ringrift.engine.config import CONFIGS, Config
from ringrift.stats.feedback import FeedbackError
from ringrift.stats.feedback.curriculum import (
    CurriculumState,
    after_failure,
    after_promotion,
    after_propagation,
    required_exploration_boost,
    select_intensity,
    transfer_share,
)
from ringrift.stats.feedback.quality import (
    quality_gate,
    required_quality,
)
from ringrift.stats.feedback.regression import (
    Drop,
    Severity,
    classify_regression,
    escalate_severity,
    flag_regressions,
    rollback_blockers,
)
from ringrift.stats.feedback.shares import (
    MIN_SHARE,
    RESERVE,
    UNDER_SERVED,
    AllocationInputs,
    factors,
    score,
    selfplay_shares,
    weakness_factor,
)
from ringrift.stats.scores import NORMAL_95

HEX8, SQUARE8, HEXAGONAL4 = (Config.parse(n) for n in ("hex8_2p", "square8_2p", "hexagonal_4p"))

share = st.floats(0, 1)
maybe_elo = st.none() | st.floats(-500, 3000)
needs = st.builds(
    AllocationInputs,
    games=st.integers(0, 10**6),
    elo=maybe_elo,
    elo_error=st.none() | st.floats(0, 1000),
    hours_since_data=st.none() | st.floats(0, 1000),
    training_waits=st.booleans(),
    loops=st.dictionaries(st.sampled_from(["a", "b"]), st.floats(0.3, 3)),
)
curriculum_states = st.builds(CurriculumState, st.floats(0.3, 3), st.integers(0, 50))


# Quality


def test_quality_threshold_depends_on_config():
    gates = {config.name: required_quality(config) for config in CONFIGS}
    assert gates["hex8_2p"] == 0.50
    assert max(gates.values()) == gates["hexagonal_4p"] == pytest.approx(0.73)
    assert quality_gate(HEXAGONAL4, 0.72, 10_000, 1.0) == "closed"
    assert quality_gate(HEXAGONAL4, 0.72, 10_000, 5.0) == "relaxed"
    assert quality_gate(HEXAGONAL4, 0.74, 10_000, 1.0) == "open"
    assert [select_intensity(0.72, gate) for gate in ("closed", "relaxed", "open")] == [
        "paused",
        "reduced",
        "normal",
    ]


# Curriculum


@pytest.mark.extended
@given(curriculum_states, share)
def test_curriculum_weight_is_bounded(state: CurriculumState, part: float):
    assert after_promotion(state).weight >= state.weight
    assert after_failure(state).multiplier >= state.multiplier
    assert after_propagation(state, part).weight >= state.weight
    for after in (after_promotion(state), after_failure(state)):
        assert 0.3 <= after.multiplier <= 3


def test_three_failures_escalate_and_promotion_resets_them():
    state = CurriculumState()
    for _ in range(3):
        state = after_failure(state)
    assert state.multiplier == pytest.approx(1.6)
    assert after_promotion(state) == CurriculumState(1.1, 0)


def test_transfer_needs_related_config_or_elo_lead():
    square19 = Config.parse("square19_2p")
    assert transfer_share(SQUARE8, square19, None) == 0.80
    assert transfer_share(SQUARE8, Config.parse("square8_3p"), None) == 0.60
    assert transfer_share(HEX8, SQUARE8, 60.0) == 0.40
    assert transfer_share(HEX8, SQUARE8, 40.0) == 0.0
    assert transfer_share(HEX8, SQUARE8, None) is None
    assert transfer_share(HEX8, Config.parse("square8_3p"), 500.0) == 0.0
    assert transfer_share(HEX8, HEX8, 500.0) == 0.0


# Exploration


@given(st.integers(0, 10**6))
def test_exploration_boost_is_bounded_and_grows_with_the_stall(stalled: int):
    required = required_exploration_boost(stalled)
    assert 1 <= required <= 1.5
    assert required_exploration_boost(stalled + 1) >= required


# Regression


@pytest.mark.extended
@given(st.floats(-0.5, 0.5), st.floats(0, 0.3), st.floats(0, 0.15))
def test_severity_grows_with_the_drop_and_shrinks_with_its_error(
    size: float, error: float, more: float
):
    level = classify_regression(Drop(size, error))
    assert classify_regression(Drop(size, error + more)) in (level, Severity.NONE)
    assert classify_regression(Drop(size + more, error)) >= level
    assert level == Severity.NONE or size > NORMAL_95 * error


def test_regression_needs_a_significant_drop_and_50_games():
    assert classify_regression(Drop(0.11, 0.03)) == Severity.SEVERE
    assert classify_regression(Drop(0.11, 0.06)) == Severity.NONE
    assert flag_regressions([(24, 0, 0)]) == [False]
    assert flag_regressions([(25, 0, 0)]) == [True]


def test_consecutive_regressions_escalate():
    assert escalate_severity(Severity.MINOR, 1) == Severity.MINOR
    assert escalate_severity(Severity.MINOR, 2) == Severity.MODERATE
    assert escalate_severity(Severity.NONE, 9) == Severity.NONE


def test_rollback_lists_all_blockers():
    day = 86_400.0
    assert rollback_blockers(Severity.SEVERE, 3, 20, (), now=day) == ()
    assert rollback_blockers(Severity.SEVERE, 3, 20, (0.0, 1.0, 2.0), now=2 * day) == ()
    full = rollback_blockers(Severity.MINOR, 2, 19, (day - 3, day - 2, day - 1), now=day)
    assert len(full) == 5
    assert rollback_blockers(Severity.CRITICAL, 3, 20, (0.0,), now=3599.0) == (
        "the last rollback was less than 1 h ago",
    )


# Shares


@pytest.mark.extended
@given(st.dictionaries(st.sampled_from(CONFIGS), needs, min_size=1))
def test_shares_sum_to_one_and_respect_minimums(
    inputs: dict[Config, AllocationInputs],
):
    shares = selfplay_shares(inputs)
    assert sum(shares.values()) == pytest.approx(1)
    assert min(shares.values()) >= MIN_SHARE - 1e-12
    assert max(shares.values()) <= 50 * min(shares.values())
    underserved = [config for config, need in inputs.items() if need.games < UNDER_SERVED]
    if underserved:
        assert sum(shares[config] for config in underserved) >= RESERVE - 1e-9


@pytest.mark.extended
@given(needs, st.integers(0, 10**6), st.sampled_from(CONFIGS))
def test_fewer_games_never_lower_selfplay_allocation_score(
    need: AllocationInputs, games: int, config: Config
):
    assume(games <= need.games)
    assert 0 < score(config, need) <= 50
    assert score(config, dataclasses.replace(need, games=games)) >= score(config, need)


def test_missing_measurements_give_equal_shares():
    blank = AllocationInputs(
        games=9000,
        elo=None,
        elo_error=None,
        hours_since_data=None,
        training_waits=False,
    )
    assert set(factors(HEX8, blank).values()) == {1.0}
    shares = selfplay_shares(dict.fromkeys(CONFIGS, blank))
    assert list(shares.values()) == pytest.approx([1 / 12] * 12)
    fresh = dataclasses.replace(blank, games=0)
    assert selfplay_shares({HEX8: blank, SQUARE8: fresh})[SQUARE8] > 0.9
    with pytest.raises(FeedbackError):
        selfplay_shares({})


def test_uncertain_rating_does_not_reach_the_goal():
    uncertain = AllocationInputs(
        games=700, elo=2100.0, elo_error=240.0, hours_since_data=0.0, training_waits=False
    )
    certain = dataclasses.replace(uncertain, elo_error=40.0)
    assert factors(HEXAGONAL4, uncertain)["games to go"] > 0.99
    assert factors(HEXAGONAL4, certain)["games to go"] == 0.25


def test_weakness_factor_scales_with_rating_confidence():
    assert (
        weakness_factor(None, 50) == weakness_factor(1200, None) == weakness_factor(1500, 50) == 1
    )
    assert weakness_factor(1300, 0) == pytest.approx(2)
    assert weakness_factor(1100, 20) > weakness_factor(1300, 20) > weakness_factor(1300, 300) > 1
    assert weakness_factor(3000, 0) == 0.25
    assert weakness_factor(-500, 0) == 4


# Imports


def test_feedback_imports_neither_torch_nor_numba():
    names = ("curriculum", "quality", "regression", "shares")
    imports = ", ".join(f"ringrift.stats.feedback.{name}" for name in names)
    code = f"import sys, {imports}; print([n for n in ('torch', 'numba') if n in sys.modules])"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == "[]"
