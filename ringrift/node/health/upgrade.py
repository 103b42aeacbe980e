"""Describe a rolling upgrade, and report a forgotten state format hold. Performs no I/O."""

from collections import Counter
from collections.abc import Iterator, Mapping

from msgspec.structs import replace

from ringrift.node.health.names import join_names
from ringrift.node.health.observed import Observation
from ringrift.node.state.state import ClusterState
from ringrift.wire.reports import FormatHoldReport
from ringrift.wire.views import FixStep, ProblemView, UpgradeView

MAX_HOLD_S = 24 * 3600.0
"""The age at which a hold is assumed to be forgotten."""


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
    builds = Counter(row.life.version for row in state.members.nodes() if row.life is not None)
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


def find_forgotten_holds(
    state: ClusterState, observed: Observation, names: Mapping[str, str]
) -> Iterator[ProblemView]:
    """Report holds that have kept the cluster on an older state format for too long."""
    active = state.charter.current.format
    holds = {
        node: hold
        for node, hold in list_holds(state, observed).items()
        if hold.supported_format > active
    }
    age_s = max((hold.age_s for hold in holds.values()), default=0.0)
    if age_s < MAX_HOLD_S:
        return
    newest = max(hold.supported_format for hold in holds.values())
    holders = join_names(sorted(names[node] for node in holds))
    yield ProblemView(
        kind="format_held",
        severity="warning",
        what="the upgrade is not finalized",
        because=f"the state format has been held at {active} for {age_s / 3600:.0f} h by {holders}",
        so=f"features that need format {newest} stay disabled",
        fix=(
            FixStep(
                text="If you no longer need to downgrade, run `ringrift fleet finalize` with your "
                f"inventory, or delete format-hold in the data directory of {holders}"
            ),
        ),
    )
