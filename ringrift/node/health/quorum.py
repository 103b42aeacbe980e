"""Report problems with cluster membership: quorum, leader, unreachable nodes and signers."""

from collections.abc import Iterator, Mapping, Sequence

from ringrift.base.format import inflect
from ringrift.node.health.detectors.tailscale import Outage, explain_outage
from ringrift.node.health.names import join_names, member_names
from ringrift.node.health.observed import Observation
from ringrift.node.health.reachability import FIRST_CONTACT_S, SILENCE_S
from ringrift.node.state.members import Member
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import FixStep, ProblemView

NO_COMMITS = "no work is assigned and no change is committed; nodes fall back to offline self-play"
SET_SEEDS = FixStep(
    text="If addresses changed, restart this node with RINGRIFT_DISCOVERY_SEEDS set to the new "
    "HOST:PORT of each voter, separated by commas"
)


def compute_failure_tolerance(state: ClusterState, observed: Observation) -> int:
    """Return how many more voters may fail. The result is negative if the quorum is lost."""
    voters = observed.current_voters(state)
    return sum(not observed.is_down(voter) for voter in voters) - (len(voters) // 2 + 1)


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
            return _build_quorum_problem(
                ": ".join(["this node cannot reach any voter", *errors[:1]]), fix
            )
    return ProblemView(
        kind="no_leader",
        severity="problem",
        what="no leader",
        because=because,
        so=NO_COMMITS,
        fix=fix,
    )


def _build_quorum_problem(because: str, fix: Sequence[FixStep]) -> ProblemView:
    return ProblemView(
        kind="quorum_lost",
        severity="problem",
        what="no quorum",
        because=because,
        so=NO_COMMITS,
        fix=tuple(fix),
    )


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
    fix = [_suggest_recovery(observed, voter, names[voter]) for voter in failed]
    if not observed.linked.issuperset(failed):
        fix.append(SET_SEEDS)
    if survivors := [voter for voter in voters if voter not in down]:
        survivor = observed.me if observed.me in survivors else survivors[0]
        text = f"Only if the majority is permanently lost, stop {names[survivor]} and recover"
        fix.append(FixStep(text=text, command=("operator", "recover"), node=survivor))
    because = f"{', '.join(causes)}; quorum is {len(voters) // 2 + 1} of {len(voters)} voters"
    return _build_quorum_problem(because, fix)


def _describe_symptom(observed: Observation, node: str) -> str:
    if node in observed.restarting:
        return "restarting"
    return "not responding" if node in observed.linked else "unreachable"


def _suggest_recovery(observed: Observation, node: str, name: str) -> FixStep:
    if node in observed.linked:
        text = f"Check whether {name} is suspended, overloaded or disconnected"
        return FixStep(text=text, command=("doctor",), node=node)
    return FixStep(text=f"Start {name} if it is stopped", command=("node",), node=node)


def diagnose_unreachable_node(
    state: ClusterState, observed: Observation, row: Member, names: Mapping[str, str]
) -> ProblemView:
    """Report a node that is down while the cluster has a quorum."""
    name, effect, critical = names[row.id], "other nodes take over its work where they can", False
    revoke = ("operator", "revoke", name)
    removal = [FixStep(text="If it is permanently lost, revoke it", command=revoke, voter=True)]
    if row.id in state.voters:
        total, spare = len(state.voters), compute_failure_tolerance(state, observed)
        effect = (
            f"{spare + total // 2 + 1} of {total} voters are up, which tolerates "
            f"{spare or 'no'} more {inflect(spare, 'failure')}"
        )
        critical = spare == 0 and total > 1
        demote = ("operator", "role", name, "node")
        removal = [
            FixStep(text="If it is permanently lost, demote it", command=demote, voter=True),
            FixStep(text="Then revoke it", command=revoke, voter=True),
        ]
    standing = observed.standings.get(row.id)
    outage = explain_outage(observed, row, name) or Outage("it does not respond")
    return ProblemView(
        kind="node_away",
        severity="problem" if critical else "warning",
        what=f"{name} is unreachable",
        because=outage.because,
        so=effect,
        fix=(*outage.fix, _suggest_recovery(observed, row.id, name), *removal),
        subject="node",
        about=row.id,
        since_s=None if standing is None else standing.since_s,
    )


def diagnose_signers(
    state: ClusterState, observed: Observation, names: Mapping[str, str]
) -> Iterator[ProblemView]:
    """Warn if a multi-node cluster has fewer than two voters that can sign certificates."""
    signers = state.members.signers()
    if signers is None or len(signers) > 1 or len(list(state.members.nodes())) < 2:
        return
    candidates = [voter for voter in state.voters if voter not in signers and voter in names]
    if candidates:
        voter = min(candidates, key=lambda node: (observed.is_down(node), node != observed.me))
        fix = (
            FixStep(
                text=f"Copy the cluster's root key to {names[voter]} as ringrift-root.pem and run",
                command=("operator", "authority", "--root", "ringrift-root.pem"),
                node=voter,
            ),
            FixStep(text="Delete that copy and restart", command=("restart", names[voter])),
        )
    else:
        text = "Add two more voters, with one token each"
        fix = (FixStep(text=text, command=("token", "create", "--role", "voter"), voter=True),)
    effect = "no machine can join and no certificate is renewed"
    if signers:
        kind, what = "single_signer", f"only {names[signers[0]]} can sign certificates"
        because, effect = "no other voter has a signing certificate", f"while it is down, {effect}"
    else:
        kind, what = "no_signer", "no voter can sign certificates"
        because = "no current member has a signing certificate"
    yield ProblemView(kind=kind, severity="warning", what=what, because=because, so=effect, fix=fix)
