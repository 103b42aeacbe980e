"""Decide whether the cluster has a quorum and a leader, and explain why it has not."""

from collections.abc import Sequence

from ringrift.base.quorum import count_quorum
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.names import join_names, member_names
from ringrift.node.health.observed import Observation
from ringrift.node.health.reachability import FIRST_CONTACT_S, SILENCE_S
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView

SET_SEEDS = FixStep(
    text="If addresses changed, restart this node with RINGRIFT_DISCOVERY_SEEDS set to the new "
    "HOST:PORT of each voter, separated by commas"
)


def compute_failure_tolerance(state: ClusterState, observed: Observation) -> int:
    """Return how many more voters may fail. The result is negative if the quorum is lost."""
    voters = observed.current_voters(state)
    return sum(not observed.is_down(voter) for voter in voters) - count_quorum(len(voters))


def has_quorum(state: ClusterState, observed: Observation) -> bool:
    """Return whether there is a leader and a majority of voters is reachable."""
    if observed.leader_id is None:
        return False
    return not observed.current_voters(state) or compute_failure_tolerance(state, observed) >= 0


def is_planned_outage(state: ClusterState, observed: Observation) -> bool:
    """Return whether planned restarts alone explain the lack of a leader."""
    if observed.planned_boot and not observed.joined and observed.uptime_s < FIRST_CONTACT_S:
        return True
    voters = observed.current_voters(state)
    if compute_failure_tolerance(state, observed) < 0 and any(
        observed.is_alive(v) is False for v in voters
    ):
        return False
    return not observed.restarting.isdisjoint((*voters, observed.me))


def diagnose_consensus(state: ClusterState, observed: Observation) -> ProblemView | None:
    """Report a lost quorum or missing leader. Return None if there is no unplanned outage."""
    if has_quorum(state, observed) or is_planned_outage(state, observed):
        return None
    voters = observed.current_voters(state)
    if voters and compute_failure_tolerance(state, observed) < 0:
        return _explain_quorum_loss(state, observed, voters)
    if voters:
        because = "a majority of voters is reachable, but this node has not heard from a leader"
        fix = (
            FixStep(text="Check that the voters can reach each other's peer ports"),
            FixStep(text="List failing connections", command=("circuits",)),
        )
    else:
        because = "this node has not received the cluster state from a leader"
        fix = (FixStep(text="Start the voters and check that they are reachable"), SET_SEEDS)
        if not observed.linked and observed.uptime_s >= SILENCE_S:
            errors = [circuit.reason for circuit in observed.circuits if circuit.state != "closed"]
            because = ": ".join(["this node cannot reach any voter", *errors[:1]])
            return kinds.QUORUM_LOST.build(because, fix=fix)
    return kinds.NO_LEADER.build(because, fix=fix)


def _explain_quorum_loss(
    state: ClusterState, observed: Observation, voters: Sequence[str]
) -> ProblemView:
    names = {voter: voter for voter in voters} | member_names(state)
    down = [voter for voter in voters if observed.is_down(voter)]
    by_symptom: dict[str, list[str]] = {}
    for voter in down:
        by_symptom.setdefault(_describe_symptom(observed, voter), []).append(names[voter])
    causes = [
        f"{join_names(group)} {'is' if len(group) == 1 else 'are'} {symptom}"
        for symptom, group in by_symptom.items()
    ]
    failed = [voter for voter in down if voter not in observed.restarting]
    fix = [suggest_recovery(observed, voter, names[voter]) for voter in failed]
    if not (observed.linked | observed.expired).issuperset(failed):
        fix.append(SET_SEEDS)
    survivors = [voter for voter in voters if voter not in down]
    # A recovery can lose data, and a voter whose certificate has expired is still running.
    if survivors and len(set(voters) - (set(down) - observed.expired)) < count_quorum(len(voters)):
        survivor = observed.me if observed.me in survivors else survivors[0]
        text = f"Only if the majority is permanently lost, stop {names[survivor]} and recover"
        fix.append(FixStep(text=text, command=("operator", "recover"), node=survivor))
    because = f"{', '.join(causes)}; quorum is {count_quorum(len(voters))} of {len(voters)} voters"
    return kinds.QUORUM_LOST.build(because, fix=fix)


def _describe_symptom(observed: Observation, node: str) -> str:
    if node in observed.restarting:
        return "restarting"
    if node in observed.expired:
        return "locked out by an expired certificate"
    return "not responding" if node in observed.linked else "unreachable"


def suggest_recovery(observed: Observation, node: str, name: str) -> FixStep:
    """Suggest how to bring back a node that is down."""
    if node in observed.expired and node in observed.voters:
        text = f"Start a voter that can sign certificates, or renew {name} with the root key"
        return FixStep(text, ("operator", "authority", "--root", "ringrift-root.pem"), node)
    if node in observed.expired:
        text = "Run `ringrift fleet deploy`, or use a new token from `ringrift token create`"
        return FixStep(text, ("join", "TOKEN"), node)
    if node in observed.linked:
        text = f"Check whether {name} is suspended, overloaded or disconnected"
        return FixStep(text=text, command=("doctor",), node=node)
    return FixStep(text=f"Start {name} if it is stopped", command=("node",), node=node)
