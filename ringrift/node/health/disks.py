"""Find the nodes whose disks are nearly full. Performs no I/O."""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet

from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.wire.peer import SoftState


def find_crowded_nodes(
    state: ClusterState, reports: Mapping[str, SoftState], full: AbstractSet[str]
) -> frozenset[str]:
    """Return the permanent nodes that take no more replicas, and all that decline work for space.

    `full` is measured against this node's floor. Rented workers have smaller disks and floors, so
    only their own reports count.
    """
    blocked = {
        node
        for node, report in reports.items()
        if any(BlockReason.decode(it).code is BlockCode.DISK for _, it in report.hindered or ())
    }
    permanent = {row.id for row in state.members.nodes() if not row.expires}
    return frozenset(blocked | (permanent & full))
