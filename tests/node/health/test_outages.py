"""Outages are reported quickly and with their cause, and planned restarts are not outages."""

import dataclasses
import re
from contextlib import nullcontext
from types import SimpleNamespace

import pytest
from msgspec.structs import replace

from ringrift.cli import health as command
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Member, Reach
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.host import cpu_percent
from ringrift.node.health.problems import find_problems
from ringrift.node.health.reachability import MAX_RESTART_DOWNTIME_S
from ringrift.node.health.scan import Scan
from ringrift.present.problems import summarize_health
from ringrift.present.status_summary import format_summary
from ringrift.tui.dashboard.panels.configs import STAGES, get_stage_age
from ringrift.wire import actions
from ringrift.wire.impact import action_warnings
from ringrift.wire.join import Place
from ringrift.wire.views import JoinRequestView, ReplicasView, StatusView
from tests.support import dashboard
from tests.support.node.health.monitor import HEALTHY, NODES, Monitor
from tests.support.node.health.observations import cluster, observed


def exit_code(status: StatusView) -> object:
    client = SimpleNamespace(status=lambda: status)
    with pytest.MonkeyPatch.context() as patch, pytest.raises(SystemExit) as ended:
        patch.setattr(command, "open_client", lambda target: nullcontext(client))
        command.health()
    return ended.value.code


@pytest.mark.parametrize(("me", "silent"), [("n", "ab"), ("a", "nb"), ("x", "ab"), ("x", "nab")])
def test_quorum_loss_is_reported_before_raft_or_gossip_notices(me: str, silent: str) -> None:
    monitor = Monitor(me)
    assert exit_code(monitor.run(5)) == 0
    status = monitor.run(4.5, silent=silent)
    assert monitor.kinds == {"quorum_lost"}
    assert {node.id for node in status.nodes if node.alive is False} == set(silent)
    assert (status.voter_quorum_ok, status.healthy, exit_code(status)) == (False, False, 1)
    assert monitor.run().problems == ()


@pytest.mark.parametrize("voters", [("a", "b", "n"), ()])
def test_quorum_loss_is_reported_without_committed_state(voters: tuple[str, ...]) -> None:
    monitor = Monitor()
    monitor.ledger.state = ClusterState()
    status = monitor.run(
        4.5, silent="abx", voters=voters, leader_id=None, linked=frozenset(), joined=False
    )
    assert monitor.kinds == {"quorum_lost"} and "HEALTHY" not in monitor.levels
    assert status.active_format is None
    assert not any(step.shell == "ringrift node" for step in status.problems[0].fix)


@pytest.mark.parametrize(
    ("fields", "readiness"),
    [
        ({"leader_id": None}, "no_leader"),
        ({"joined": False}, "starting"),
        ({"commit_index": 5_000}, "catching_up"),
        ({"diverged": True}, "diverged"),
    ],
)
def test_unready_node_is_never_healthy(fields: dict[str, object], readiness: str) -> None:
    status = Monitor().run(**fields)
    assert (status.readiness, status.problems, exit_code(status)) == (readiness, (), 1)
    assert not status.healthy and summarize_health(status)[0].level != "good"
    assert "HEALTHY" not in (status.health.level, status.resilience.level)


def test_suspended_node_does_not_report_voters_as_down() -> None:
    monitor = Monitor()
    monitor.run(5)
    monitor.now += 10
    assert monitor.run(silent="ab").problems == ()


def test_node_behind_nat_expects_heartbeats_only_from_its_relays() -> None:
    monitor = Monitor("x")
    monitor.describe("x", reach=Reach(inbound=False, anchors=("n",)))
    monitor.run(10, silent="ab", leader_id=None)
    assert monitor.kinds == {"no_leader"}


def test_planned_restarts_raise_no_alarm_and_are_not_flapping() -> None:
    monitor = Monitor()
    for role in (None, None, "node", "voter"):
        monitor.run()
        monitor.ledger.do(
            c.ChangeRole(member="a", role=role, by="n") if role else c.RestartNode(node="a", by="n")
        )
        monitor.run()
        assert [node.id for node in monitor.run(15, dead="a").nodes if node.restarting] == ["a"]
        monitor.reboot("a")
    monitor.run()
    assert (monitor.kinds, monitor.levels) == (set(), {"HEALTHY"})
    assert [problem.kind for problem in monitor.run(dead="a").problems] == ["node_away"]


def test_postponed_restart_is_not_shown_as_in_progress() -> None:
    monitor = Monitor()
    monitor.run()
    monitor.ledger.do(c.RestartNode(node="a", by="n"))
    status = monitor.run(20, soft={"a": replace(HEALTHY, sick_loops=("restart",))})
    assert not any(node.restarting for node in status.nodes)
    assert [problem.about for problem in status.problems] == ["a"]
    assert [node.id for node in monitor.run(5, dead="a").nodes if node.restarting] == ["a"]


def test_timing_change_is_a_planned_restart() -> None:
    monitor, at_ms = Monitor(), 2**42
    history = SimpleNamespace(last_at_ms=lambda *_: at_ms, games_per_s=lambda _: None)
    for dead in ("", "a", "bx"):
        monitor.run(8, dead=dead, history=history, now_ms=at_ms)
    assert monitor.kinds == set()


def test_restart_does_not_hide_failures() -> None:
    monitor = Monitor()
    monitor.run(dead="x")
    for node in "ax":
        monitor.ledger.do(c.RestartNode(node=node, by="n"))
    assert [problem.about for problem in monitor.run(dead="x").problems] == ["x"]
    assert [problem.kind for problem in monitor.run(dead="ab").problems] == ["quorum_lost"]
    (problem,) = monitor.run(MAX_RESTART_DOWNTIME_S + 2, dead="a").problems
    assert (problem.kind, problem.about) == ("node_away", "a")


def test_unreachable_peers_raise_no_problems_on_healthy_nodes() -> None:
    names = ("gossip", "copies")
    loops = tuple(replace(dashboard.loop(name), healthy=False) for name in names)
    soft = dict.fromkeys("na", replace(HEALTHY, sick_loops=names))
    status = Monitor().run(20, dead="bx", soft=soft, loops=loops)
    assert {problem.about for problem in status.problems} == {"b", "x"}
    assert (status.healthy, status.readiness) == (True, "ready")
    assert {node.id for node in status.nodes if node.cpu_percent is None} == {"b", "x"}


def test_ephemeral_member_raises_no_alarm_before_or_after_leaving() -> None:
    monitor = Monitor()
    members = monitor.ledger.state.members
    members.rows["x"] = replace(members.rows["x"], ephemeral=True)
    monitor.describe("x", instance="i-123")
    monitor.run(dead="x")
    members.leave("x", 99)
    status = monitor.run(dead="x")
    assert (monitor.kinds, monitor.levels) == (set(), {"HEALTHY"})
    (left,) = (member for member in status.members if member.left)
    assert (left.id, left.ephemeral, left.instance_id) == ("x", True, "i-123")
    assert "x" not in {node.id for node in status.nodes}


def test_single_signer_is_only_a_warning() -> None:
    monitor = Monitor()
    for node in NODES:
        monitor.describe(node, signs=node == "n")
    assert monitor.run(50).problems == ()  # A new voter is about to become a signer.
    assert exit_code(monitor.run(15)) == 0 and monitor.kinds == {"single_signer"}
    monitor.describe("a", signs=True)
    assert monitor.run(5).problems == ()


@pytest.mark.parametrize(
    "action",
    [
        actions.RestartNode(node="a"),
        actions.ChangeRole(member="a", role="node"),
        actions.RevokeMember(member="a"),
        actions.SetTiming(timing="wan"),
    ],
)
def test_action_warns_only_if_it_would_cause_quorum_loss(action: actions.ActionRequest) -> None:
    monitor = Monitor()
    assert action_warnings(monitor.run(), action) == ()
    degraded = monitor.run(4, silent="b")
    assert [warning.code for warning in action_warnings(degraded, action)] == ["quorum"]
    assert action_warnings(degraded, actions.ChangeRole(member="b", role="node")) == ()


def test_restarting_a_standalone_node_needs_no_warning() -> None:
    status = dashboard.STATUS
    assert action_warnings(status, actions.RestartNode(node=status.node_id)) == ()


def test_nodes_without_work_kinds_are_not_workers() -> None:
    monitor, drain = Monitor(), actions.SetNodeMode(node="x", mode="draining")
    assert action_warnings(monitor.run(), drain) == ()
    idle = replace(monitor.ledger.state.members.rows["n"].boot_record.abilities, kinds=())
    for voter in "nab":
        monitor.describe(voter, abilities=idle)
    status = monitor.run()
    assert [node.id for node in status.nodes if node.slots] == ["x"]
    assert [warning.code for warning in action_warnings(status, drain)] == ["last_worker"]


@pytest.mark.parametrize(("uptime_s", "stalled"), [(5.0, False), (1e9, True)])
def test_downtime_does_not_mark_stages_as_stalled(uptime_s: float, stalled: bool) -> None:
    (config,) = Monitor().run().configs
    stages = tuple(replace(stage, age_s=1e9, uptime_s=uptime_s) for stage in config.stages)
    symbols = {get_stage_age(replace(config, stages=stages), name).symbol.text for name in STAGES}
    assert ("▲" in symbols) == stalled


def test_cpu_usage_is_unknown_until_time_has_passed() -> None:
    before = {"user": 1.0, "guest": 0.0, "idle": 1.0}
    assert cpu_percent(before, before) is None
    assert cpu_percent(before, {"user": 4.0, "guest": 2.0, "idle": 2.0}) == 75.0


@pytest.mark.parametrize("ephemeral", [False, True])
def test_member_that_never_started_is_named_after_a_minute(ephemeral: bool) -> None:
    monitor = Monitor()
    rows = monitor.ledger.state.members.rows
    rows["g"] = Member(id="g", name="ghost", role="node", ephemeral=ephemeral)
    status = monitor.run()
    assert not status.problems and format_summary(status).startswith("○ 1 never started")
    named = [problem.what for problem in monitor.run(60).problems]
    assert named == ([] if ephemeral else ["ghost never started"])


@pytest.mark.parametrize(
    ("name", "address", "dead", "commands"),
    [
        ("b", "10.0.0.9", "b", ["role b node", "revoke b"]),
        ("new", "fd00::4", "x", ["revoke x"]),
        ("b", "fd00::4", "a", []),
    ],
)
def test_approval_names_the_member_that_a_machine_replaces(name, address, dead, commands) -> None:
    monitor = Monitor()
    monitor.describe("x", reach=Reach(addresses=(Place("fd00::4", 8775),)))
    request = JoinRequestView(code="1111-2222-3333", name=name, address=address, expires_in_s=1)
    status = replace(monitor.run(10, dead=dead), join_requests=(request,))
    warnings = action_warnings(status, actions.ApproveJoin(request.code))
    assert (
        re.findall("`ringrift operator (.*?)`", "".join(it.message for it in warnings)) == commands
    )


@pytest.mark.parametrize("lost", [0, 2])
def test_files_that_no_member_holds_are_reported_as_lost(lost: int) -> None:
    seen = dataclasses.replace(observed(), replicas=ReplicasView(9, 2, 0, lost, 0, lost=lost))
    problems = find_problems(Scan(cluster("a", "b").state, seen))
    assert ("files_lost" in {problem.kind for problem in problems}) == bool(lost)
