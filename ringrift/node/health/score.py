"""Score cluster health and node resilience from 0 to 1, with a reason for each component.

The cluster score is derived from replicated state and gossip, so it is similar on all nodes.
"""

from collections.abc import Iterable

from ringrift.base.format import inflect
from ringrift.base.quorum import count_quorum
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.detectors.reported import find_ignored_loops
from ringrift.node.health.observed import Observation
from ringrift.node.health.quorum import has_quorum, is_planned_outage
from ringrift.node.health.readiness import readiness
from ringrift.node.health.resilience import (
    MAX_SCORE_WITHOUT_QUORUM,
    WEIGHTS,
    classify_score,
    compute_resilience,
)
from ringrift.wire.problems.kinds import get_kind
from ringrift.wire.views import HealthView, ProblemView, ScoreComponentView

DEGRADED_QUORUM_SCORE = 0.7
MINIMAL_QUORUM_SCORE = 0.4
"""Quorum scores while a voter is down, with and without tolerance for another failure."""
MAX_SCORE_WITH_PROBLEM = 0.84
"""The cap on the score while there is a problem: just below the healthy level."""


def score_cluster_health(
    state: ClusterState, observed: Observation, problems: Iterable[ProblemView]
) -> HealthView:
    """Score the cluster's health.

    The result is critical without a quorum, and otherwise unknown if any component is unknown. It
    is never healthy while there is a problem.
    """
    parts = (
        _score_quorum(state, observed),
        _score_gossip(state, observed),
        _score_circuits(state, observed),
        _score_loops(state, observed),
    )
    known = [part.weight * part.value for part in parts if part.value is not None]
    is_critical = parts[0].value == 0 and not is_planned_outage(state, observed)
    is_ready = readiness(state, observed) in ("ready", "stopping")
    if not is_critical and (len(known) < len(parts) or not is_ready):
        return HealthView(score=None, level=None, parts=parts)
    score = sum(known)
    # Stalled work caps the score even as a warning.
    if any(
        each.severity == "problem" or get_kind(each.kind).subject == "work" for each in problems
    ):
        score = min(score, MAX_SCORE_WITH_PROBLEM)
    if is_critical:
        score = min(score, MAX_SCORE_WITHOUT_QUORUM)
    return HealthView(score=score, level=classify_score(score), parts=parts)


def score_node_resilience(state: ClusterState, observed: Observation) -> HealthView:
    """Return the resilience score that this node's sentinel reports, with reasons."""
    tier = observed.local.memory_tier
    has_leader = observed.leader_id is not None
    quorum = has_quorum(state, observed)
    ignored = find_ignored_loops(state, observed, observed.loops)
    healthy = tuple(loop.name in ignored or loop.healthy for loop in observed.loops)
    result = compute_resilience(tier, has_leader, quorum, healthy)
    unhealthy = sum(each is False for each in healthy)
    reasons = {
        "memory": f"memory tier is {tier}" if tier else "memory has not been measured yet",
        "coordinator": "a leader is known" if has_leader else "no leader",
        "quorum": "quorum is available" if quorum else "quorum is lost or no leader is elected",
        "daemons": f"{unhealthy} of {len(healthy)} loops are failing"
        if unhealthy
        else "no failing loops",
    }
    parts = tuple(
        ScoreComponentView(name=name, weight=WEIGHTS[name], value=value, reason=reasons[name])
        for name, value in result.components.items()
    )
    is_known = readiness(state, observed) in ("ready", "stopping", "no_leader")
    score = result.score if is_known else None
    return HealthView(
        score=score, level=None if score is None else classify_score(score), parts=parts
    )


def _score_quorum(state: ClusterState, observed: Observation) -> ScoreComponentView:
    members = observed.current_voters(state)
    if not members:
        return ScoreComponentView(
            name="quorum", weight=0.4, value=None, reason="the voters are not known"
        )
    voters = len(members)
    alive = sum(observed.is_alive(voter) is not False for voter in members)
    unknown = sum(observed.is_alive(voter) is None for voter in set(members) - observed.restarting)
    spare = alive - count_quorum(voters)
    value = 0.0
    if observed.leader_id is not None and spare >= 0:
        value = 1.0 if alive == voters else DEGRADED_QUORUM_SCORE if spare else MINIMAL_QUORUM_SCORE
    if value and unknown:
        reason = f"{unknown} of {voters} voters have not responded yet"
        return ScoreComponentView(name="quorum", weight=0.4, value=None, reason=reason)
    restarting = len(observed.restarting.intersection(members))
    summary = f"{alive - unknown - restarting} of {voters} voters are up"
    if restarting:
        summary += f", {restarting} restarting"
    elif spare < 0:
        summary += f", but quorum is {count_quorum(voters)}"
    elif observed.leader_id is None:
        summary += ", but there is no leader"
    elif voters > 1:
        summary += f", which tolerates {spare or 'no'} {inflect(spare, 'failure')}"
    return ScoreComponentView(name="quorum", weight=0.4, value=value, reason=summary)


def _score_gossip(state: ClusterState, observed: Observation) -> ScoreComponentView:
    others = [
        row.id
        for row in state.members.nodes()
        if row.id != observed.me
        and row.boot_record is not None
        and row.id not in observed.restarting
        and (observed.is_alive(row.id) or not row.expires)
    ]
    reachable = sum(observed.is_alive(node) is True for node in others)
    if not state.members.rows:
        return ScoreComponentView(
            name="gossip", weight=0.2, value=None, reason="the members are not known"
        )
    if not others:
        return ScoreComponentView(
            name="gossip", weight=0.2, value=1.0, reason="no other node is expected"
        )
    summary = f"{reachable} of {len(others)} other nodes are reachable"
    return ScoreComponentView(
        name="gossip", weight=0.2, value=reachable / len(others), reason=summary
    )


def _score_circuits(state: ClusterState, observed: Observation) -> ScoreComponentView:
    """Score the circuit breakers of all live nodes that report them."""
    counts = [
        (sum(circuit.state != "closed" for circuit in observed.circuits), len(observed.circuits))
    ]
    for node, received in observed.soft.items():
        if node != observed.me and received.state.circuits is not None and observed.is_alive(node):
            counts.append(received.state.circuits)
    # Each node has an open breaker for every peer that is down, even if that is expected.
    expected = sum(
        row.id in observed.restarting or (row.expires and not observed.is_alive(row.id))
        for row in state.members.nodes()
    )
    failing = sum(count for count, _ in counts)
    total = sum(count for _, count in counts)
    unexpected = sum(max(0, count - expected) for count, _ in counts)
    value = 1.0 - unexpected / total if total else 1.0
    reason = f"{failing} of {total} open across all nodes"
    return ScoreComponentView(name="circuits", weight=0.2, value=value, reason=reason)


def _score_loops(state: ClusterState, observed: Observation) -> ScoreComponentView:
    """Score background loops by node, because peers do not report how many loops they run."""
    alive = [row.id for row in state.members.nodes() if observed.is_alive(row.id) is True]
    unhealthy = {node: observed.get_soft_state(node).sick_loops for node in alive}
    ignored = find_ignored_loops(state, observed, observed.loops)
    known = {
        node: [loop for loop in loops if loop not in ignored]
        for node, loops in unhealthy.items()
        if loops is not None
    }
    if not known:
        return ScoreComponentView(
            name="loops", weight=0.2, value=None, reason="no node has reported yet"
        )
    names = {row.id: row.name for row in state.members.nodes()}
    failing = [f"{', '.join(loops)} on {names[node]}" for node, loops in known.items() if loops]
    summary = f"failing: {'; '.join(failing)}" if failing else "all running"
    return ScoreComponentView(
        name="loops", weight=0.2, value=1 - len(failing) / len(known), reason=summary
    )
