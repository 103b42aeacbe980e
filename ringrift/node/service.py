"""The interface through which a feature becomes part of a running node."""

from collections.abc import Sequence

from ringrift.node.health.observed import Observation
from ringrift.node.net.access import ApiRoute
from ringrift.node.runtime.loops import Loop
from ringrift.wire.peer import SoftState
from ringrift.wire.reports import NodeReport


class Service:
    """A feature's background loops, HTTP routes and contributions to the node's status.

    A constructor must not block or start tasks. The `add_to_*` methods run on the event loop, so
    they return only values that the service already holds.

    Attributes:
        loops: The loops to supervise, in start order.
        routes: The routes to serve. Each route's access level selects its listeners.
    """

    def __init__(self, loops: Sequence[Loop] = (), routes: Sequence[ApiRoute] = ()) -> None:
        self.loops = loops
        self.routes = routes

    def add_to_status(self, observed: Observation) -> Observation:
        """Add to the observation from which this node builds its status and health views."""
        return observed

    def add_to_report(self, report: NodeReport) -> NodeReport:
        """Add to the report that other nodes poll."""
        return report

    def add_to_gossip(self, soft: SoftState) -> SoftState:
        """Add to the state that this node gossips. Older nodes reject fields that they lack."""
        return soft
