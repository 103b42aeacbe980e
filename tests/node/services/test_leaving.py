"""What the service of `POST /leave` tells the planner."""

from unittest.mock import Mock

from ringrift.node.services import leaving


def test_planner_distinguishes_drained_from_unreachable_nodes(monkeypatch):
    build_route = Mock()
    monkeypatch.setattr(leaving, "build_leave_route", build_route)
    node, replication = Mock(dead_nodes=lambda: {"lost"}), Mock()
    leaving.build_leave_service(node, replication)
    replication.scanner.drained = {"idle"}
    context = build_route.call_args.args[0]()
    assert (context.unreachable, context.drained) == ({"lost"}, {"idle"})
    assert context.files_at_risk is replication.scanner.files_at_risk
