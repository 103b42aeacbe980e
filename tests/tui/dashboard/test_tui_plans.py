"""The requests and confirmations of dashboard actions."""

import dataclasses

import pytest
from msgspec.structs import replace

from ringrift.tui.dashboard import plans
from ringrift.tui.dashboard.commands import parse_command
from ringrift.tui.dashboard.setting_values import parse_value
from ringrift.wire import actions as api
from ringrift.wire.views import FilesAtRiskView
from tests.support.tui.dashboard import PureDashboard
from tests.support.tui.synthetic_cluster import get_model_hash, get_node_id

ANVIL, BELLOWS, CRUCIBLE, EMBER, FORGE = map(get_node_id, range(5))
OLD_MODEL, CHAMPION = get_model_hash("hex8_2p", 2), get_model_hash("hex8_2p", 9)


def plan(cluster, command):
    screen = PureDashboard(cluster)
    intent = parse_command(command, screen.session.frame)
    return intent.action.plan(screen.data, intent.subjects)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("command", "expected"),
    [
        ("fix", api.RetryWork(item=1)),
        ("drain forge", api.SetNodeMode(node=FORGE, mode="draining")),
        ("restart forge", api.RestartNode(node=FORGE)),
        ("elect", api.TransferLeadership()),
        ("elect bellows", api.TransferLeadership(to=BELLOWS)),
        ("reset ember", api.ResetCircuits(node=EMBER)),
        ("voter forge", api.ChangeRole(member=FORGE, role="voter")),
        ("non-voter bellows", api.ChangeRole(member=BELLOWS, role="node")),
        ("revoke forge", api.RevokeMember(member=FORGE)),
        ("cancel 2", api.CancelWork(item=2)),
        ("pause hex8_3p", api.SetConfigMode(config="hex8_3p", mode="paused")),
        ("train hex8_3p", api.AddTraining(config="hex8_3p")),
        ("toggle velocity", api.ShareSettings(values=(("pipeline.feedback_velocity", "false"),))),
        (f"promote hex8_2p {OLD_MODEL[:6]}", api.SetChampion(config="hex8_2p", model=OLD_MODEL)),
        ("rollback hex8_2p", api.SetChampion(config="hex8_2p")),
        (
            f"evaluate {OLD_MODEL[:8]}",
            api.AddEvaluation(config="hex8_2p", model=OLD_MODEL, opponent=CHAMPION),
        ),
        (
            "undo pipeline.gpu_batch_size",
            api.ShareSettings(values=(("pipeline.gpu_batch_size", "1024"),)),
        ),
    ],
)
def test_action_builds_its_request_and_states_its_impact(cluster, command, expected):
    result = plan(cluster, command)
    assert list(result.requests) == [expected]
    assert result.question.endswith("?") and result.impact


def test_selected_circuit_breaker_is_reset_on_its_own_node(cluster):
    screen = PureDashboard(cluster, "health")
    intent = screen.press("o")
    (request,) = intent.action.plan(screen.data, intent.subjects).requests
    assert request == api.ResetCircuits(node=EMBER, circuit="training")


def test_drain_counts_the_jobs_that_it_stops(cluster):
    assert "6 running jobs" in plan(cluster, "drain forge kiln").impact


@pytest.mark.parametrize(
    ("safe", "unsafe", "warning"),
    [
        ("restart bellows", "restart bellows crucible", "quorum"),
        ("drain ember forge hammer kiln", "drain ember forge hammer kiln quench", "all work"),
    ],
)
def test_warnings_consider_all_marked_nodes_together(cluster, safe, unsafe, warning):
    assert not plans.list_warnings(cluster.status(), plan(cluster, safe).requests)
    (message,) = plans.list_warnings(cluster.status(), plan(cluster, unsafe).requests)
    assert warning in message


def test_running_node_with_the_only_copy_of_a_file_is_not_revoked(cluster):
    data = PureDashboard(cluster).data
    files = FilesAtRiskView(1, ("shard 12",), None)
    nodes = tuple(replace(node, files_at_risk=files) for node in data.status.nodes)
    data = dataclasses.replace(data, status=replace(data.status, nodes=nodes))
    with pytest.raises(plans.NotApplicableError, match="shard 12"):
        plans.plan_revoke(data, [FORGE])


def test_attached_node_is_restarted_last(cluster):
    assert plan(cluster, "restart anvil forge").requests[-1].node == ANVIL


def test_only_one_model_can_be_promoted(cluster):
    with pytest.raises(plans.NotApplicableError):
        plan(cluster, f"promote {OLD_MODEL} {get_model_hash('hex8_2p', 3)}")


@pytest.mark.parametrize(
    ("typed", "current", "expected"),
    [
        ("64", "1", "64"),
        ("v3", '""', '"v3"'),
        ("a, b", '["a"]', '["a","b"]'),
        ("null", "1", "null"),
    ],
)
def test_typed_setting_is_converted_to_json(typed, current, expected):
    assert parse_value(typed, current) == expected
