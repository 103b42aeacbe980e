"""Memory tiers and the resilience score: tables of what was measured and what is said of it."""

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


def tiers(*percents: float) -> list[str]:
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
def test_tiers_change_with_patience(percents: tuple[float, ...], last: str) -> None:
    assert tiers(*percents)[-1] == last


@given(st.lists(st.floats(0, 100), max_size=60))
def test_a_tier_never_changes_before_enough_measurements(percents: list[float]) -> None:
    seen = ["NORMAL", *tiers(*percents)]
    changes = [at for at in range(1, len(seen)) if seen[at] != seen[at - 1]]
    assert all(b - a >= START.samples for a, b in itertools.pairwise([0, *changes]))


def asked_for(tier: int, percent: float) -> int:
    """The tier that one measurement speaks for, by its limits as docs and settings give them."""
    enters, leaves = (60, 70, 80, 90), (57, 67, 77, 87)
    while tier < 4 and percent >= enters[tier]:
        tier += 1
    while tier > 0 and percent < leaves[tier - 1]:
        tier -= 1
    return tier


@given(st.lists(st.sampled_from([50, 56, 58, 65, 68, 75, 78, 85, 88, 95]), max_size=60))
def test_a_tier_is_what_three_measurements_in_a_row_agree_on(percents: list[float]) -> None:
    tier, changed, expected = 0, 0, []
    for place, percent in enumerate(percents, 1):
        recent = [
            asked_for(tier, each) - tier for each in percents[max(changed, place - 3) : place]
        ]
        if len(recent) == 3 and (min(recent) > 0 or max(recent) < 0):
            tier, changed = asked_for(tier, percent), place
        expected.append(TIERS[tier])
    assert tiers(*percents) == expected


@given(st.floats(0, 100), st.integers(0, 4))
def test_a_steady_measurement_settles(percent: float, start: int) -> None:
    state = MemoryPressure(START.thresholds, START.hysteresis, START.samples, TIERS[start])
    for _ in range(START.samples):
        state = state.with_sample(percent)
    assert state.with_sample(percent).tier == state.tier


def test_all_well_is_one() -> None:
    whole = compute_resilience("NORMAL", True, True, (True, True, None))
    assert whole.score == pytest.approx(1.0)
    assert whole.components.keys() == WEIGHTS.keys()
    assert sum(WEIGHTS.values()) == pytest.approx(1.0)


def test_the_terms_are_weighed() -> None:
    judged = compute_resilience("WARNING", False, True, (True, False))
    assert judged.score == pytest.approx(0.30 * 0.5 + 0.30 * 0.3 + 0.25 + 0.15 * 0.5)


@given(st.sampled_from(TIERS), st.booleans(), st.booleans(), st.integers(0, 9), st.integers(0, 9))
def test_the_score_is_a_sum_of_hundredths(
    memory: str, leads: bool, quorum: bool, well: int, sick: int
) -> None:
    loops = (True,) * well + (False,) * sick + (None,)
    found = compute_resilience(memory, leads, quorum, loops).score
    if not well + sick:
        assert found is None
        return
    hundredths = 30 - 7.5 * TIERS.index(memory) + (30 if leads else 9) + 15 * well / (well + sick)
    expected = hundredths + 25 if quorum else min(hundredths, 44)
    assert found == pytest.approx(expected / 100)


def test_a_lost_quorum_is_critical_however_well_all_else_is() -> None:
    score = compute_resilience("NORMAL", True, False, (True,)).score
    assert score is not None
    assert classify_score(score) == "CRITICAL"


def test_what_is_not_known_makes_the_score_unknown_and_is_shown_as_unknown() -> None:
    judged = compute_resilience(None, True, True, (None,))
    assert judged.score is None
    assert judged.components == {"memory": None, "coordinator": 1, "quorum": 1, "daemons": None}


@pytest.mark.parametrize(
    ("score", "name"),
    [(0.44, "CRITICAL"), (0.45, "DEGRADED"), (0.65, "WARNING"), (0.85, "HEALTHY")],
)
def test_levels_begin_at_their_marks(score: float, name: str) -> None:
    assert classify_score(score) == name
