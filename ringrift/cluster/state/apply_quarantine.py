"""Apply commands that quarantine and release nodes that misreported evaluation results.

Quarantine affects only work. The node keeps its role, and a voter keeps its Raft vote.
"""

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.state import apply_panels
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.apply_members import release_all_work
from ringrift.cluster.state.formats import KNOWN_ANSWERS
from ringrift.cluster.state.members import Conduct, Member
from ringrift.cluster.state.messages import Message
from ringrift.cluster.state.results import Done, Effect, Refused
from ringrift.cluster.state.tables import LogPosition, Tables
from ringrift.cluster.state.work import EvaluationWork
from ringrift.wire.events import (
    AnyEvent,
    AuditFailed,
    NodeQuarantined,
    NodeReleased,
    PeerEquivocationDetected,
)
from ringrift.wire.hashgraph import Event, verify_fork_proof


def report_fork(tables: Tables, command: c.ReportFork, position: LogPosition) -> Effect:
    """Quarantine a node that equivocated. Any node may report it, because the proof is checked."""
    row, panel = tables.members.rows.get(command.node), tables.panels.find_open(command.candidate)
    member = None if panel is None else panel.terms.find_position(command.node)
    if row is None or panel is None or member is None or member in panel.excluded:
        return Effect(Refused.of("panel_outdated", model=command.candidate[:12]))
    # Only a fork in the current stage counts, so a released node cannot be reported again for it.
    if (
        panel.current is None
        or not verify_fork_proof(command.proof, panel.terms.members[member].key)
        or Event.decode(command.proof[0]).graph != panel.compute_graph_id(panel.current)
    ):
        return Effect(Refused.of("fork_proof_invalid", node=command.node))
    conduct = Conduct(at_ms=position.at_ms, model=command.candidate, fork=command.proof)
    detected = PeerEquivocationDetected(node=row.id, model=command.candidate)
    events = quarantine(tables, row, conduct, position)
    return Effect(Done.of("node_quarantined", node=row.id), (detected, *events))


def fail_audit(tables: Tables, command: c.FailAudit, position: LogPosition) -> Effect:
    row, panel = tables.members.rows.get(command.node), tables.panels.find_open(command.candidate)
    member = None if panel is None else panel.terms.find_position(command.node)
    if row is None or panel is None or member is None or member in panel.excluded:
        return Effect(Refused.of("panel_outdated", model=command.candidate[:12]))
    conduct = Conduct(at_ms=position.at_ms, model=command.candidate, audit=command.finding)
    failed = AuditFailed(node=row.id, model=command.candidate, finding=command.finding)
    if command.quarantine:
        events = quarantine(tables, row, conduct, position)
        return Effect(Done.of("node_quarantined", node=row.id), (failed, *events))
    tables.members.rows[row.id] = replace(row, conduct=conduct)
    apply_panels.exclude_member(tables, panel, member)
    return Effect(Done.of("audit_failure_recorded", node=row.id), (failed,))


def release_node(tables: Tables, command: c.ReleaseNode, position: LogPosition) -> Effect:
    row = tables.members.rows.get(command.node)
    if row is None or not row.is_quarantined:
        return Effect(Refused.of("node_not_quarantined", node=command.node))
    tables.members.rows[row.id] = replace(row, conduct=UNSET)
    return Effect(Done.of("node_released", node=row.id), (NodeReleased(node=row.id),))


def quarantine(
    tables: Tables, row: Member, conduct: Conduct, position: LogPosition, oldest_claim: int = 0
) -> tuple[AnyEvent, ...]:
    """Quarantine a node, and discard its matches from the claim `oldest_claim` on."""
    tables.members.rows[row.id] = replace(row, conduct=replace(conduct, is_quarantined=True))
    apply_panels.exclude_node(tables, row.id)
    return (
        NodeQuarantined(node=row.id),
        *release_all_work(tables, row.id, Message.of("node_quarantined", node=row.id), position),
        *_discard_unconfirmed_matches(tables, row.id, oldest_claim, position),
    )


def list_played_matches(tables: Tables, node: str, oldest_claim: int) -> list[EvaluationWork]:
    """Return the evaluation work that a node has completed from the claim `oldest_claim` on."""
    return [
        item.payload
        for item in tables.work.rows.values()
        if item.state == "completed"
        and item.claim is not None
        and item.claim.node == node
        and item.claim.index >= oldest_claim
        and isinstance(item.payload, EvaluationWork)
    ]


def _discard_unconfirmed_matches(
    tables: Tables, node: str, oldest_claim: int, position: LogPosition
) -> list[AnyEvent]:
    """Remove the matches that a node played without a panel, unless a verdict rests on them.

    A match is attributed to the node by its tally, or by a work item that is still in the state.
    """
    played = {
        (work.candidate, work.match_key)
        for work in list_played_matches(tables, node, oldest_claim)
        if work.task is UNSET
        and (model := tables.models.rows.get(work.candidate)) is not None
        and (work.rating or (model.verdict is None and model.sha256 not in tables.panels.rows))
    }
    played |= {
        (candidate, test.champion)
        for candidate, test in tables.tallies.rows.items()
        if test.champion is not None and any(node in tally.nodes for tally in test.tallies)
    }
    for candidate, key in played:
        model = tables.models.rows[candidate]
        kept = {other: match for other, match in model.matches.items() if other != key}
        tables.models.rows[candidate] = replace(model, matches=kept)
        test = tables.tallies.rows.get(candidate)
        if test is not None and test.champion == key:
            tables.tallies.rows[candidate] = replace(test, tallies=())
    events = [
        event
        for config in sorted(tables.configs.rows)
        for event in apply_panels.cancel_matches(
            tables, config, lambda work: (work.candidate, work.match_key) in played, position
        )
    ]
    if tables.parameters.current.format >= KNOWN_ANSWERS:
        evict_cancelled_matches(tables, {candidate for candidate, _ in played})
    return events


def evict_cancelled_matches(tables: Tables, candidates: set[str]) -> None:
    """Remove the cancelled matches of tests that start again, or they would end as undecided."""
    cancelled = sorted(
        item.id
        for item in tables.work.rows.values()
        if item.state == "cancelled"
        and isinstance(item.payload, EvaluationWork)
        and item.payload.candidate in candidates
        and item.payload.task is UNSET
    )
    tables.work.evict(tuple(cancelled))
