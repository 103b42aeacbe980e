"""Describe a rolling upgrade and its state format holds. Performs no I/O."""

from collections import Counter

from msgspec.structs import replace

from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.observed import Observation
from ringrift.wire.reports import FormatHoldReport
from ringrift.wire.views import UpgradeView


def list_holds(state: ClusterState, observed: Observation) -> dict[str, FormatHoldReport]:
    """Return the holds by node ID. Stale reports count, because a voter holds while it is down."""
    holds: dict[str, FormatHoldReport] = {}
    for row in state.members.nodes():
        received = observed.reports.get(row.id)
        if received is None or received.report.boot < row.boot:
            continue
        if (hold := received.report.format_hold) is not None:
            holds[row.id] = replace(hold, age_s=hold.age_s + received.age_s)
    return holds


def build_upgrade_view(state: ClusterState, observed: Observation) -> UpgradeView | None:
    """Return the upgrade's progress, or None if all nodes run one build without a hold."""
    builds = Counter(
        row.boot_record.version for row in state.members.nodes() if row.boot_record is not None
    )
    holds = list_holds(state, observed)
    if len(builds) <= 1 and not holds:
        return None
    newest_first = sorted(holds.values(), key=lambda hold: hold.age_s)
    target = next((hold.target for hold in newest_first if hold.target is not None), None)
    return UpgradeView(
        builds=dict(builds.most_common()),
        total=builds.total(),
        target=target,
        upgraded=None if target is None else builds[target],
        held_by=tuple(sorted(holds)),
        held_s=round(newest_first[-1].age_s) if holds else None,
    )
