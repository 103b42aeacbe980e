"""The dashboard and the CLI explain an action that cannot succeed, instead of submitting it."""

import dataclasses
from contextlib import nullcontext
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ringrift.ops import action_checks
from ringrift.tui.dashboard.session import ShowObstacle
from ringrift.wire import actions
from ringrift.wire.details import AccessView
from ringrift.wire.impact import action_warnings, find_obstacle
from ringrift.wire.views import JoinRequestView
from tests.support.cli import ringrift
from tests.support.tui.dashboard import PureDashboard, run_dashboard
from tests.support.tui.synthetic_cluster import SyntheticCluster

HEALTHY = SyntheticCluster().status()
FOLLOWER = next(voter for voter in HEALTHY.voters if voter != HEALTHY.leader_id)
DEGRADED = replace(HEALTHY, nodes=tuple(replace(n, alive=n.id != FOLLOWER) for n in HEALTHY.nodes))
NO_QUORUM = replace(
    HEALTHY,
    voter_quorum_ok=False,
    nodes=tuple(replace(n, alive=n.id == HEALTHY.node_id) for n in HEALTHY.nodes),
)


def build_cluster(status):
    cluster = SyntheticCluster()
    cluster.status = lambda **_: status
    return cluster


@pytest.mark.parametrize("kind", [actions.TransferLeadership, actions.RestartNode])
def test_unreachable_target_is_an_obstacle(kind):
    assert find_obstacle(HEALTHY, kind(FOLLOWER)) is None
    assert "unreachable" in find_obstacle(DEGRADED, kind(FOLLOWER))


def test_unreachable_node_can_be_removed():
    drain = actions.SetNodeMode(FOLLOWER, "draining")
    for action in (drain, actions.ChangeRole(FOLLOWER, "node"), actions.RevokeMember(FOLLOWER)):
        assert find_obstacle(DEGRADED, action) is None
    assert [warning.code for warning in action_warnings(DEGRADED, drain)] == ["unreachable"]


def test_only_commits_need_a_quorum():
    assert "quorum" in find_obstacle(NO_QUORUM, actions.DropGames(node="a"))
    assert find_obstacle(NO_QUORUM, actions.DropGames(node="a", dry_run=True)) is None


@pytest.mark.parametrize(
    ("status", "is_sent"), [(DEGRADED, False), (NO_QUORUM, False), (HEALTHY, True)]
)
def test_transfer_that_does_not_happen_exits_with_an_error(monkeypatch, status, is_sent):
    client = Mock(status=lambda: status)
    monkeypatch.setattr("ringrift.cli.operator.open_client", lambda _: nullcontext(client))
    monkeypatch.setattr(action_checks, "OBSTACLE_TIMEOUT_S", 0)
    client.act.return_value = actions.ActionReply(1, "requested", unfinished=True)
    assert ringrift("operator", "raft", "transfer", FOLLOWER).returncode == 1
    assert client.act.called == is_sent


@pytest.mark.extended
def test_command_waits_for_a_routine_election():
    client = Mock(status=Mock(side_effect=[NO_QUORUM, HEALTHY]))
    assert action_checks.require_possible(client, actions.RestartNode(FOLLOWER)) is HEALTHY


@pytest.mark.extended
@pytest.mark.asyncio
async def test_dashboard_reports_a_lost_quorum_instead_of_asking():
    async with run_dashboard(build_cluster(NO_QUORUM)) as dashboard:
        await dashboard.type("2d")
        assert "no quorum" in dashboard.notices
        assert len(dashboard.app.screen_stack) == 1


def test_key_explains_a_read_only_failover():
    dashboard = PureDashboard(SyntheticCluster(), "nodes")
    access = AccessView("voter", actions=False, logs=False)
    data = dataclasses.replace(dashboard.data, access=access, failed_over=True)
    dashboard.session.render(data, 80, 24)
    intent = dashboard.session.handle_key("d")
    assert isinstance(intent, ShowObstacle)
    assert "ringrift tui" in intent.message


@pytest.mark.extended
@pytest.mark.asyncio
async def test_keys_decide_the_oldest_unapproved_join_request():
    code = "2222-2222-2222"
    approved = JoinRequestView(
        code="1111-1111-1111", name="[b]a", address="::1", expires_in_s=1, role="node"
    )
    requests = (approved, replace(approved, code=code, role=None))
    async with run_dashboard(build_cluster(replace(HEALTHY, join_requests=requests))) as dashboard:
        assert f"{code}  [b]a" in dashboard.text
        for key in "wWX":
            await dashboard.type(key)
            assert code in dashboard.dialog
            await dashboard.type("y")
        assert dashboard.client.actions == [
            actions.ApproveJoin(code, "node"),
            actions.ApproveJoin(code, "voter"),
            actions.DenyJoin(code),
        ]
