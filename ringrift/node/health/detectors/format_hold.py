"""Report a forgotten state format hold."""

from collections.abc import Iterator

from ringrift.node.health.names import join_names
from ringrift.node.health.scan import Scan
from ringrift.node.health.upgrade import list_holds
from ringrift.wire.problems import kinds
from ringrift.wire.views import ProblemView

MAX_HOLD_S = 24 * 3600.0
"""The age at which a hold is assumed to be forgotten."""


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Yield a warning if holds have kept the cluster on an older state format for too long."""
    active = scan.state.parameters.current.format
    holds = {
        node: hold
        for node, hold in list_holds(scan.state, scan.observed).items()
        if hold.supported_format > active
    }
    age_s = max((hold.age_s for hold in holds.values()), default=0.0)
    if age_s < MAX_HOLD_S:
        return
    newest = max(hold.supported_format for hold in holds.values())
    holders = join_names(sorted(scan.names[node] for node in holds))
    yield kinds.FORMAT_HELD.build(
        f"the state format has been held at {active} for {age_s / 3600:.0f} h by {holders}",
        name=holders,
        so=f"features that need format {newest} stay disabled",
    )
