"""Decide whether this node is a working member of its cluster."""

from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.observed import Observation
from ringrift.node.health.quorum import has_quorum
from ringrift.wire.problems import kinds
from ringrift.wire.views import Readiness

MAX_LAG_ENTRIES = 100


def readiness(state: ClusterState, observed: Observation) -> Readiness:
    """Return "ready" or the reason this node is not ready, ignoring problems on other nodes."""
    if any(problem.kind == kinds.DUPLICATE_NODE.code for problem in observed.list_own_problems()):
        return "duplicate"
    if observed.diverged:
        return "diverged"
    if not has_quorum(state, observed):
        return "no_leader"
    if not observed.joined or any(
        loop.state == "starting" and not loop.restarts for loop in observed.loops
    ):
        return "starting"
    if observed.commit_index - observed.applied_index > MAX_LAG_ENTRIES:
        return "catching_up"
    return "stopping" if observed.stopping else "ready"
