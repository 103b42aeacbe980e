"""Test memory pressure tiers and the resilience score."""

import itertools

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.health.resilience import (
    TIERS,
    WEIGHTS,
    MemoryPressure,
    classify_score,
    compute_resilience,
)

START = MemoryPressure(thresholds=(60.0, 70.0, 80.0, 90.0), hysteresis=3.0, samples=3)


def track_tiers(*percents: float) -> list[str]:
    state, seen = START, []
    for percent in percents:
        state = state.with_sample(percent)
        seen.append(state.tier)
    return seen


@pytest.mark.parametrize(
    ("percents", "last"),
    [
        ((59.9,) * 9, "NORMAL"),
        ((65, 65), "NORMAL"),
        ((65, 65, 65), "CAUTION"),
        ((65, 65, 50, 65, 65), "NORMAL"),
        ((95, 95, 95), "EMERGENCY"),
        ((85, 85, 85, 78, 78, 78), "CRITICAL"),
        ((85, 85, 85, 76, 76, 76), "WARNING"),
        ((65, 65, 65, 57, 57, 57, 57), "CAUTION"),
        ((65, 65, 65, 56, 56, 56), "NORMAL"),
        ((65, 65, 65, 75, 50, 75, 50, 75), "CAUTION"),
    ],
)
def test_tier_changes_need_consecutive_samples_and_apply_hysteresis(
    percents: tuple[float, ...], last: str
) -> None:
    assert track_tiers(*percents)[-1] == last


@pytest.mark.extended
@given(st.lists(st.floats(0, 100), max_size=60))
def test_tier_never_changes_before_enough_samples(percents: list[float]) -> None:
    seen = ["NORMAL", *track_tiers(*percents)]
    changes = [at for at in range(1, len(seen)) if seen[at] != seen[at - 1]]
    assert all(b - a >= START.samples for a, b in itertools.pairwise([0, *changes]))


def reference_tier(tier: int, percent: float) -> int:
    """Return the tier for one reading, using the documented thresholds."""
    enters, leaves = (60, 70, 80, 90), (57, 67, 77, 87)
    while tier < 4 and percent >= enters[tier]:
        tier += 1
    while tier > 0 and percent < leaves[tier - 1]:
        tier -= 1
    return tier


@pytest.mark.extended
@given(st.lists(st.sampled_from([50, 56, 58, 65, 68, 75, 78, 85, 88, 95]), max_size=60))
def test_tiers_match_a_reference_implementation(percents: list[float]) -> None:
    tier, changed, expected = 0, 0, []
    for position, percent in enumerate(percents, 1):
        recent = [
            reference_tier(tier, each) - tier
            for each in percents[max(changed, position - 3) : position]
        ]
        if len(recent) == 3 and (min(recent) > 0 or max(recent) < 0):
            tier, changed = reference_tier(tier, percent), position
        expected.append(TIERS[tier])
    assert track_tiers(*percents) == expected


@given(st.floats(0, 100), st.integers(0, 4))
def test_constant_usage_reaches_a_stable_tier(percent: float, start: int) -> None:
    state = MemoryPressure(START.thresholds, START.hysteresis, START.samples, TIERS[start])
    for _ in range(START.samples):
        state = state.with_sample(percent)
    assert state.with_sample(percent).tier == state.tier


def test_healthy_node_scores_one() -> None:
    whole = compute_resilience("NORMAL", True, True, (True, True, None))
    assert whole.score == pytest.approx(1.0)
    assert whole.components.keys() == WEIGHTS.keys()
    assert sum(WEIGHTS.values()) == pytest.approx(1.0)


def test_resilience_score_is_a_weighted_sum_of_its_components() -> None:
    result = compute_resilience("WARNING", False, True, (True, False))
    assert result.score == pytest.approx(0.30 * 0.5 + 0.30 * 0.3 + 0.25 + 0.15 * 0.5)


@pytest.mark.extended
@given(st.sampled_from(TIERS), st.booleans(), st.booleans(), st.integers(0, 9), st.integers(0, 9))
def test_score_matches_the_documented_formula(
    memory: str, has_leader: bool, quorum: bool, healthy: int, failing: int
) -> None:
    loops = (True,) * healthy + (False,) * failing + (None,)
    found = compute_resilience(memory, has_leader, quorum, loops).score
    if not healthy + failing:
        assert found is None
        return
    points = (
        30
        - 7.5 * TIERS.index(memory)
        + (30 if has_leader else 9)
        + 15 * healthy / (healthy + failing)
    )
    expected = points + 25 if quorum else min(points, 44)
    assert found == pytest.approx(expected / 100)


def test_lost_quorum_is_always_critical() -> None:
    score = compute_resilience("NORMAL", True, False, (True,)).score
    assert score is not None
    assert classify_score(score) == "CRITICAL"


def test_unknown_component_makes_the_score_unknown() -> None:
    result = compute_resilience(None, True, True, (None,))
    assert result.score is None
    assert result.components == {"memory": None, "coordinator": 1, "quorum": 1, "daemons": None}


@pytest.mark.parametrize(
    ("score", "name"),
    [(0.44, "CRITICAL"), (0.45, "DEGRADED"), (0.65, "WARNING"), (0.85, "HEALTHY")],
)
def test_level_thresholds_are_inclusive(score: float, name: str) -> None:
    assert classify_score(score) == name
