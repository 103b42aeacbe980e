"""Test the cluster health score and its components."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.health.observed import Observation
from ringrift.node.health.score import score_cluster_health, score_node_resilience
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.wire.peer import SoftState
from ringrift.wire.views import CircuitView, LoopView, ProblemView
from tests.support.node.health.observations import cluster, observed

HEALTHY = {node: SoftState(sick_loops=()) for node in ("n", "a", "b", "x")}


def score_components(seen: Observation, *voters: str) -> dict[str, float | None]:
    health = score_cluster_health(cluster(*voters).state, seen, ())
    return {part.name: part.value for part in health.parts}


def test_cluster_with_all_voters_up_is_healthy() -> None:
    health = score_cluster_health(
        cluster("a", "b").state, observed(soft=HEALTHY, alive=("a", "b", "x")), ()
    )
    assert (health.score, health.level) == (pytest.approx(1.0), "HEALTHY")
    assert health.parts[0].reason == "3 of 3 voters are up, which tolerates 1 failure"


@pytest.mark.parametrize(
    ("down", "voters", "value"),
    [(("a",), "ab", 0.4), (("a",), "abcd", 0.7), (("a", "c"), "abcd", 0.4), (("a", "b"), "ab", 0)],
)
def test_missing_voters_lower_the_quorum_component(
    down: tuple[str, ...], voters: str, value: float
) -> None:
    assert score_components(observed(down, alive=tuple(voters)), *voters)["quorum"] == value


@pytest.mark.extended
@given(st.data(), st.integers(1, 7), st.booleans())
def test_cluster_score_matches_the_documented_formula(
    data: st.DataObject, count: int, has_leader: bool
) -> None:
    voters = [f"v{place}" for place in range(count - 1)]
    down = data.draw(st.sets(st.sampled_from(voters))) if voters else set[str]()
    failing = data.draw(st.sets(st.sampled_from([v for v in voters if v not in down] + ["n"])))
    states = data.draw(st.lists(st.sampled_from(["open", "half open", "closed"]), max_size=5))
    soft = {
        node: SoftState(sick_loops=("x",) if node in failing else ()) for node in ("n", *voters)
    }
    circuits = tuple(
        CircuitView(name=str(place), state=state, failures=1, since_s=1, retry_in_s=1, reason="")
        for place, state in enumerate(states)
    )
    alive = {"n", "x", *voters} - down
    seen = observed(
        tuple(down), soft | {"x": SoftState(sick_loops=())}, leader="n" if has_leader else None,
        alive=tuple(alive),
    )  # fmt: skip
    score = score_cluster_health(cluster(*voters).state, replace(seen, circuits=circuits), ()).score
    live, majority = len(alive) - 1, count // 2 + 1
    points = 20 * (len(alive) - 1) / count  # Gossip counts "x" but not this node.
    points += 20 * (1 - len(failing) / len(alive))
    points += 20 * (states.count("closed") / len(states) if states else 1)
    if not has_leader or live < majority:
        expected = min(points, 44)
    else:
        expected = points + (40 if live == count else 28 if live > majority else 16)
    assert score == pytest.approx(expected / 100)


def test_missing_leader_is_always_critical() -> None:
    seen = observed(soft=HEALTHY, alive=("a", "b", "x"), leader=None)
    health = score_cluster_health(cluster("a", "b").state, seen, ())
    assert (health.score, health.level) == (0.44, "CRITICAL")


def test_lost_majority_reports_the_required_quorum() -> None:
    health = score_cluster_health(cluster("a", "b").state, observed(("a", "b"), soft=HEALTHY), ())
    assert health.level == "CRITICAL"
    assert health.parts[0].reason == "1 of 3 voters are up, but quorum is 2"


@pytest.mark.parametrize(
    ("kind", "severity", "level"),
    [
        ("disk_full", "problem", "WARNING"),
        ("nobody_can", "warning", "WARNING"),  # All nodes are draining.
        ("no_stronger", "warning", "HEALTHY"),
    ],
)
def test_problems_and_stalled_work_cap_the_score(kind: str, severity: str, level: str) -> None:
    found = ProblemView(kind=kind, severity=severity, what="", because="")
    seen = observed(soft=HEALTHY, alive=("a", "b", "x"))
    assert score_cluster_health(cluster("a", "b").state, seen, (found,)).level == level


def test_unknown_component_makes_the_score_unknown() -> None:
    health = score_cluster_health(cluster("a", "b").state, observed(), ())
    assert (health.score, health.level) == (None, None)
    assert health.parts[3].reason == "no node has reported yet"


def test_node_resilience_explains_its_components() -> None:
    # Memory has not been measured yet.
    assert score_node_resilience(cluster().state, observed()).level is None
    here = {"n": SoftState(memory_tier="WARNING")}
    loop = LoopView(
        name="backup", state="running", healthy=True, reason="", interval_s=None,
        last_run_age_s=None, runs=0, failures=0, restarts=0,
    )  # fmt: skip
    found = score_node_resilience(cluster().state, observed(soft=here, loops=(loop,), leader=None))
    assert found.level == "CRITICAL"
    assert [part.reason for part in found.parts][:2] == [
        "memory tier is WARNING", "no leader",
    ]  # fmt: skip


def test_open_circuits_and_failing_loops_lower_their_components() -> None:
    circuits = tuple(
        CircuitView(name=name, state=state, failures=1, since_s=1, retry_in_s=1, reason="")
        for name, state in (("a", "open"), ("b", "half open"), ("c", "closed"), ("d", "closed"))
    )
    soft = HEALTHY | {"x": SoftState(sick_loops=("backup",))}
    seen = replace(observed(soft=soft, alive=("a", "b", "x")), circuits=circuits)
    found = score_components(seen, "a", "b")
    assert (found["circuits"], found["loops"], found["gossip"]) == (0.5, 0.75, 1.0)


def test_circuits_are_counted_once_per_live_node() -> None:
    closed, opened = (
        CircuitView(name=state, state=state, failures=1, since_s=1, retry_in_s=1, reason="")
        for state in ("closed", "open")
    )
    reported = {"a": (1, 5), "n": (1, 2), "x": (3, 3)}
    soft = {
        node: SoftStateRecord(1, 1, 0.0, SoftState(circuits=counts))
        for node, counts in reported.items()
    }
    seen = observed(down=("x",), soft=HEALTHY, alive=("a", "b"))
    seen = replace(seen, soft=dict(seen.soft) | soft, circuits=(closed, opened))
    health = score_cluster_health(cluster("a", "b").state, seen, ())
    assert (
        next(p.reason for p in health.parts if p.name == "circuits")
        == "2 of 7 open across all nodes"
    )


def test_long_queue_wait_caps_the_score() -> None:
    seen = observed(soft=HEALTHY, alive=("a", "b", "x"))
    waits = ProblemView(kind="work_waits", severity="warning", what="", because="")
    health = score_cluster_health(cluster("a", "b").state, seen, [waits])
    assert health.level == "WARNING"
