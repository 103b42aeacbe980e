"""Scores the whole cluster, and this node among it, from 0 to 1, each part with its reason. Pure.

Every node sees nearly the same, by the state and by gossip.
"""

from collections.abc import Iterable

from ringrift.node.health.loop_failures import ignored_loops
from ringrift.node.health.observed import Observation
from ringrift.node.health.quorum import has_quorum, is_planned_outage
from ringrift.node.health.readiness import readiness
from ringrift.node.health.resilience import (
    MAX_SCORE_WITHOUT_QUORUM,
    WEIGHTS,
    classify_score,
    compute_resilience,
)
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import HealthView, ProblemView, ScoreComponentView

DEGRADED_QUORUM_SCORE, MINIMAL_QUORUM_SCORE = 0.7, 0.4
"""What a quorum is worth that lacks voters, and one that no more may leave."""
MAX_SCORE_WITH_PROBLEM = 0.84
"""The score while there is a problem, however well the parts are: just below healthy."""
STALLED_WORK_KINDS = ("nobody_can", "work_failed", "work_late", "work_waits")
"""Warnings that count like problems here, because some work is not done at all."""


def cluster_health(
    state: ClusterState, observed: Observation, problems: Iterable[ProblemView]
) -> HealthView:
    """How well the cluster is; unknown as long as a part is, critical without a quorum, and never
    healthy while there is a problem."""
    parts = (
        _quorum(state, observed),
        _gossip(state, observed),
        _circuits(state, observed),
        _loops(state, observed),
    )
    known = [part.weight * part.value for part in parts if part.value is not None]
    is_critical = parts[0].value == 0 and not is_planned_outage(state, observed)
    is_ready = readiness(state, observed) in ("ready", "stopping")
    if not is_critical and (len(known) < len(parts) or not is_ready):
        return HealthView(score=None, level=None, parts=parts)
    score = sum(known)
    if any(each.severity == "problem" or each.kind in STALLED_WORK_KINDS for each in problems):
        score = min(score, MAX_SCORE_WITH_PROBLEM)
    if is_critical:
        score = min(score, MAX_SCORE_WITHOUT_QUORUM)
    return HealthView(score=score, level=classify_score(score), parts=parts)


def node_resilience(state: ClusterState, observed: Observation) -> HealthView:
    """What this node can still bear: the score that its sentinel shows, with reasons."""
    tier, leads = observed.local.memory_tier, observed.leader_id is not None
    quorum, excused = has_quorum(state, observed), ignored_loops(state, observed)
    healthy = tuple(loop.name in excused or loop.healthy for loop in observed.loops)
    judged = compute_resilience(tier, leads, quorum, healthy)
    sick = sum(each is False for each in healthy)
    reasons = {
        "memory": f"its memory tier is {tier}" if tier else "its memory is not measured yet",
        "coordinator": "a leader is known" if leads else "no leader",
        "quorum": "it is held" if quorum else "it is lost, or no leader is elected yet",
        "daemons": f"{sick} of {len(healthy)} loops fail" if sick else "no loop fails",
    }
    parts = tuple(
        ScoreComponentView(name=name, weight=WEIGHTS[name], value=value, reason=reasons[name])
        for name, value in judged.components.items()
    )
    is_known = readiness(state, observed) in ("ready", "stopping", "no_leader")
    score = judged.score if is_known else None
    return HealthView(
        score=score, level=None if score is None else classify_score(score), parts=parts
    )


def _quorum(state: ClusterState, observed: Observation) -> ScoreComponentView:
    members = observed.current_voters(state)
    if not members:
        return ScoreComponentView(
            name="quorum", weight=0.4, value=None, reason="the voters are not known"
        )
    voters = len(members)
    alive = sum(observed.is_alive(voter) is not False for voter in members)
    unknown = sum(observed.is_alive(voter) is None for voter in set(members) - observed.restarting)
    spare = alive - (voters // 2 + 1)
    value = 0.0
    if observed.leader_id is not None and spare >= 0:
        value = 1.0 if alive == voters else DEGRADED_QUORUM_SCORE if spare else MINIMAL_QUORUM_SCORE
    if value and unknown:
        reason = f"{unknown} of {voters} voters have not responded yet"
        return ScoreComponentView(name="quorum", weight=0.4, value=None, reason=reason)
    restarting = len(observed.restarting.intersection(members))
    told = f"{alive - unknown - restarting} of {voters} voters live"
    if restarting:
        told += f", {restarting} restarting"
    elif spare < 0:
        told += f", and it takes {voters // 2 + 1}"
    elif observed.leader_id is None:
        told += ", but there is no leader"
    elif voters > 1:
        told += f", which tolerates {spare or 'no'} loss{'es' if spare > 1 else ''}"
    return ScoreComponentView(name="quorum", weight=0.4, value=value, reason=told)


def _gossip(state: ClusterState, observed: Observation) -> ScoreComponentView:
    others = [
        row.id
        for row in state.members.nodes()
        if row.id != observed.me
        and row.life is not None
        and row.id not in observed.restarting
        and (observed.is_alive(row.id) or not row.expires)
    ]
    answer = sum(observed.is_alive(node) is True for node in others)
    if not state.members.rows:
        return ScoreComponentView(
            name="gossip", weight=0.2, value=None, reason="the members are not known"
        )
    if not others:
        return ScoreComponentView(
            name="gossip", weight=0.2, value=1.0, reason="no other node is expected"
        )
    told = f"{answer} of {len(others)} other nodes answer"
    return ScoreComponentView(name="gossip", weight=0.2, value=answer / len(others), reason=told)


def _circuits(state: ClusterState, observed: Observation) -> ScoreComponentView:
    """Score the circuit breakers of all live nodes that report them."""
    counts = [(sum(it.state != "closed" for it in observed.circuits), len(observed.circuits))]
    for node, kept in observed.soft.items():
        if node != observed.me and kept.state.circuits is not None and observed.is_alive(node):
            counts.append(kept.state.circuits)
    # Each node has an open breaker for every peer that is down, even if that is expected.
    expected = sum(
        row.id in observed.restarting or (row.expires and not observed.is_alive(row.id))
        for row in state.members.nodes()
    )
    failing, total = sum(count for count, _ in counts), sum(count for _, count in counts)
    unexpected = sum(max(0, count - expected) for count, _ in counts)
    value = 1.0 - unexpected / total if total else 1.0
    reason = f"{failing} of {total} open across all nodes"
    return ScoreComponentView(name="circuits", weight=0.2, value=value, reason=reason)


def _loops(state: ClusterState, observed: Observation) -> ScoreComponentView:
    """By machines, not loops: how many loops others have they do not say."""
    alive = [row.id for row in state.members.nodes() if observed.is_alive(row.id) is True]
    sick = {node: observed.get_soft_state(node).sick_loops for node in alive}
    excused = ignored_loops(state, observed)
    known = {
        node: [loop for loop in loops if loop not in excused]
        for node, loops in sick.items()
        if loops is not None
    }
    if not known:
        return ScoreComponentView(
            name="loops", weight=0.2, value=None, reason="no node has said so far"
        )
    names = {row.id: row.name for row in state.members.nodes()}
    failing = [f"{', '.join(loops)} of {names[node]}" for node, loops in known.items() if loops]
    told = f"failing: {'; '.join(failing)}" if failing else "all run"
    return ScoreComponentView(
        name="loops", weight=0.2, value=1 - len(failing) / len(known), reason=told
    )
