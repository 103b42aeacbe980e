"""Serve the requests of members that leave the cluster."""

from ringrift.node.context import NodeContext
from ringrift.node.net.leaving import LeaveContext, build_leave_route
from ringrift.node.service import Service
from ringrift.node.services.replication import ReplicationService


def build_leave_service(node: NodeContext, replication: ReplicationService) -> Service:
    """Return the service of `POST /leave`."""

    def observe() -> LeaveContext:
        scanner = replication.scanner
        drained = scanner.drained or frozenset()
        return LeaveContext(node.me, node.state(), node.dead_nodes(), drained, scanner.sole_copies)

    return Service(routes=[build_leave_route(observe, node.propose, node.clock)])
