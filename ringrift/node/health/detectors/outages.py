"""Report unreachable, flapping and never-started nodes while the cluster has a quorum."""

from collections.abc import Iterator

from ringrift.base.format import inflect, plural
from ringrift.base.quorum import count_quorum
from ringrift.cluster.state.members import Member
from ringrift.node.health.detectors.tailscale import Outage, explain_outage
from ringrift.node.health.names import join_names
from ringrift.node.health.quorum import compute_failure_tolerance, suggest_recovery
from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, ProblemView

FLAP_COUNT = 3
"""Outages within an hour at which a node is flapping. Two can be a failure and its repair."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield the outages of permanent nodes, and the files that other nodes took with them."""
    if (replicas := scan.observed.replicas) is not None and replicas.lost:
        yield kinds.FILES_LOST.build(f"no member holds {plural(replicas.lost, 'needed file')}")
    for row in scan.missing_nodes:
        yield _describe_outage(scan, row)
    if not scan.missing_nodes:
        yield from _detect_stranded_files(scan)
    for row in scan.state.members.nodes():
        if row.boot_record is None and not row.expires and not scan.observed.is_alive(row.id):
            because = "it joined the cluster, but its node has not made contact"
            yield kinds.NEVER_STARTED.build(because, row.id, scan.names[row.id])
        outages = scan.outages.get(row.id, 0)
        if outages >= FLAP_COUNT and row.boot_record is not None and not row.expires:
            because = f"it was unreachable {outages} times within an hour"
            yield kinds.NODE_FLAPS.build(because, row.id, scan.names[row.id])


def _describe_outage(scan: Scan, row: Member) -> ProblemView:
    observed = scan.observed
    name = scan.names[row.id]
    revoke = ("operator", "revoke", name)
    removal = [FixStep("If it is permanently lost, revoke it", revoke, voter=True)]
    effect = ""
    is_critical = False
    if row.id in scan.state.voters:
        total = len(scan.state.voters)
        spare = compute_failure_tolerance(scan.state, observed)
        effect = (
            f"{spare + count_quorum(total)} of {total} voters are up, which tolerates "
            f"{spare or 'no'} more {inflect(spare, 'failure')}"
        )
        is_critical = spare == 0 and total > 1
        demote = ("operator", "role", name, "node")
        removal = [
            FixStep("If it is permanently lost, demote it", demote, voter=True),
            FixStep("Then revoke it", revoke, voter=True),
        ]
    standing = observed.standings.get(row.id)
    outage = explain_outage(observed, row, name) or Outage("it does not respond")
    if row.id in observed.expired:
        outage = Outage("its certificate has expired")
        removal = []
    return kinds.NODE_AWAY.build(
        outage.because,
        row.id,
        name,
        so=effect,
        fix=(*outage.fix, suggest_recovery(observed, row.id, name), *removal),
        severity="problem" if is_critical else None,
        since_s=None if standing is None else standing.since_s,
    )


def _detect_stranded_files(scan: Scan) -> Iterator[ProblemView]:
    """Report files that are unavailable because the ephemeral nodes that store them are down."""
    for problem in scan.observed.list_own_problems():
        if problem.kind == kinds.LOOP_FAILS.code and problem.loops == ("copies",):
            rows = scan.state.members.nodes()
            down = [scan.names[row.id] for row in rows if scan.observed.is_alive(row.id) is False]
            if down:
                yield kinds.FILES_UNAVAILABLE.build(problem.because, name=join_names(down))
