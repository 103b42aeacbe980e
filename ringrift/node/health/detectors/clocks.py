"""Report nodes whose clock differs from the rest of the cluster."""

from collections.abc import Iterator
from statistics import median_low

from ringrift.base.format import format_duration
from ringrift.node.health.clocks import MAX_SIGNING_SKEW_S, SKEW_TOLERANCE_S
from ringrift.node.health.scan import Scan
from ringrift.wire.problems import kinds
from ringrift.wire.views import ProblemView


def detect(scan: Scan) -> Iterator[ProblemView]:
    """Compare each clock with the median, so that every node blames the same clocks."""
    offsets = {
        row.id: received.clock_offset_s
        for row in scan.live_nodes
        if (received := scan.observed.get_report(row.id)) is not None
    }
    if len(offsets) < 2:
        return
    clocks = list(offsets.values())
    if len(clocks) % 2 == 0 and scan.observed.leader_id in offsets:  # The leader breaks a tie.
        clocks.append(offsets[scan.observed.leader_id])
    median_s = median_low(clocks)
    for node, offset_s in offsets.items():
        skew_s = abs(offset_s - median_s)
        if skew_s >= SKEW_TOLERANCE_S:
            direction = "ahead of" if offset_s > median_s else "behind"
            yield kinds.CLOCK_SKEW.build(
                f"it is {format_duration(skew_s)} {direction} the rest of the cluster",
                node,
                scan.names[node],
                severity="problem" if skew_s >= MAX_SIGNING_SKEW_S else None,
            )
