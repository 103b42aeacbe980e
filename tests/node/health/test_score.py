"""The score of a cluster: each part says what it lacks, and without a quorum nothing is well."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from ringrift.node.health.observed import Observation
from ringrift.node.health.score import cluster_health, node_resilience
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.wire.peer import SoftState
from ringrift.wire.views import CircuitView, LoopView, ProblemView
from tests.node.health.test_problems import cluster, observed

WELL = {node: SoftState(sick_loops=()) for node in ("n", "a", "b", "x")}


def parts(seen: Observation, *voters: str) -> dict[str, float | None]:
    health = cluster_health(cluster(*voters).state, seen, ())
    return {part.name: part.value for part in health.parts}


def test_three_voters_of_three_are_healthy() -> None:
    health = cluster_health(cluster("a", "b").state, observed(soft=WELL, alive=("a", "b", "x")), ())
    assert (health.score, health.level) == (pytest.approx(1.0), "HEALTHY")
    assert health.parts[0].reason == "3 of 3 voters live, which tolerates 1 loss"


@pytest.mark.parametrize(
    ("away", "voters", "value"),
    [(("a",), "ab", 0.4), (("a",), "abcd", 0.7), (("a", "c"), "abcd", 0.4), (("a", "b"), "ab", 0)],
)
def test_only_a_missing_voter_takes_from_the_quorum(
    away: tuple[str, ...], voters: str, value: float
) -> None:
    assert parts(observed(away, alive=tuple(voters)), *voters)["quorum"] == value


@given(st.data(), st.integers(1, 7), st.booleans())
def test_the_score_of_a_cluster_is_a_sum_of_hundredths(
    data: st.DataObject, count: int, leads: bool
) -> None:
    voters = [f"v{place}" for place in range(count - 1)]
    away = data.draw(st.sets(st.sampled_from(voters))) if voters else set[str]()
    sick = data.draw(st.sets(st.sampled_from([v for v in voters if v not in away] + ["n"])))
    states = data.draw(st.lists(st.sampled_from(["open", "half open", "closed"]), max_size=5))
    soft = {node: SoftState(sick_loops=("x",) if node in sick else ()) for node in ("n", *voters)}
    circuits = tuple(
        CircuitView(name=str(place), state=state, failures=1, since_s=1, retry_in_s=1, reason="")
        for place, state in enumerate(states)
    )
    alive = {"n", "x", *voters} - away
    seen = observed(
        tuple(away), soft | {"x": SoftState(sick_loops=())}, leader="n" if leads else None,
        alive=tuple(alive),
    )  # fmt: skip
    score = cluster_health(cluster(*voters).state, replace(seen, circuits=circuits), ()).score
    live, majority = len(alive) - 1, count // 2 + 1
    parts = 20 * (len(alive) - 1) / count  # gossip: "x" is there, too, and this node does not count
    parts += 20 * (1 - len(sick) / len(alive))
    parts += 20 * (states.count("closed") / len(states) if states else 1)
    if not leads or live < majority:
        expected = min(parts, 44)
    else:
        expected = parts + (40 if live == count else 28 if live > majority else 16)
    assert score == pytest.approx(expected / 100)


def test_without_a_leader_it_is_critical_whatever_else_is_well() -> None:
    seen = observed(soft=WELL, alive=("a", "b", "x"), leader=None)
    health = cluster_health(cluster("a", "b").state, seen, ())
    assert (health.score, health.level) == (0.44, "CRITICAL")


def test_a_majority_that_is_gone_is_no_tolerance_below_nothing() -> None:
    health = cluster_health(cluster("a", "b").state, observed(("a", "b"), soft=WELL), ())
    assert health.level == "CRITICAL"
    assert health.parts[0].reason == "1 of 3 voters live, and it takes 2"


@pytest.mark.parametrize(
    ("kind", "severity", "level"),
    [
        ("disk_full", "problem", "WARNING"),
        ("nobody_can", "warning", "WARNING"),  # all drain
        ("no_stronger", "warning", "HEALTHY"),
    ],
)
def test_nothing_is_healthy_while_there_is_a_problem_or_work_is_not_done(
    kind: str, severity: str, level: str
) -> None:
    found = ProblemView(kind=kind, severity=severity, what="", because="")
    seen = observed(soft=WELL, alive=("a", "b", "x"))
    assert cluster_health(cluster("a", "b").state, seen, (found,)).level == level


def test_what_is_not_known_makes_the_score_unknown() -> None:
    health = cluster_health(cluster("a", "b").state, observed(), ())
    assert (health.score, health.level) == (None, None)
    assert health.parts[3].reason == "no node has said so far"


def test_the_resilience_of_a_node_says_what_it_lacks() -> None:
    assert (
        node_resilience(cluster().state, observed()).level is None
    )  # its memory is not measured yet
    here = {"n": SoftState(memory_tier="WARNING")}
    loop = LoopView(
        name="backup", state="running", healthy=True, reason="", interval_s=None,
        last_run_age_s=None, runs=0, failures=0, restarts=0,
    )  # fmt: skip
    found = node_resilience(cluster().state, observed(soft=here, loops=(loop,), leader=None))
    assert found.level == "CRITICAL"
    assert [part.reason for part in found.parts][:2] == [
        "its memory tier is WARNING", "no leader",
    ]  # fmt: skip


def test_open_circuits_and_failing_loops_take_their_share() -> None:
    circuits = tuple(
        CircuitView(name=name, state=state, failures=1, since_s=1, retry_in_s=1, reason="")
        for name, state in (("a", "open"), ("b", "half open"), ("c", "closed"), ("d", "closed"))
    )
    soft = WELL | {"x": SoftState(sick_loops=("backup",))}
    seen = replace(observed(soft=soft, alive=("a", "b", "x")), circuits=circuits)
    found = parts(seen, "a", "b")
    assert (found["circuits"], found["loops"], found["gossip"]) == (0.5, 0.75, 1.0)


def test_the_circuits_of_all_nodes_that_live_count_once() -> None:
    closed, opened = (
        CircuitView(name=state, state=state, failures=1, since_s=1, retry_in_s=1, reason="")
        for state in ("closed", "open")
    )
    said = {"a": (1, 5), "n": (1, 2), "x": (3, 3)}
    soft = {
        node: SoftStateRecord(1, 1, 0.0, SoftState(circuits=counts))
        for node, counts in said.items()
    }
    seen = observed(away=("x",), soft=WELL, alive=("a", "b"))
    seen = replace(seen, soft=dict(seen.soft) | soft, circuits=(closed, opened))
    health = cluster_health(cluster("a", "b").state, seen, ())
    assert (
        next(p.reason for p in health.parts if p.name == "circuits")
        == "2 of 7 open across all nodes"
    )


def test_work_that_waits_for_long_is_not_healthy() -> None:
    seen = observed(soft=WELL, alive=("a", "b", "x"))
    waits = ProblemView(kind="work_waits", severity="warning", what="", because="")
    health = cluster_health(cluster("a", "b").state, seen, [waits])
    assert health.level == "WARNING"
