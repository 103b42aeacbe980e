"""The quorum rules that order, delay or refuse restarts, removals and finalization."""

import pytest
from msgspec.structs import replace

from ringrift.deploy.finalize import find_obstacle
from ringrift.deploy.fleet import FleetError
from ringrift.deploy.rollout import RECOVERY_TIMEOUT_S, roll
from ringrift.deploy.rollout_plan import Observation, Pace, Restart, order_targets, plan_step
from ringrift.deploy.teardown_plan import check_removal, check_stop
from ringrift.wire import rolling
from tests.support.deploy.fake_fleet import World, change_node

TARGETS = {name: name for name in "abcxyz"}


def describe(voters: str = "abc", down: str = ""):
    world = World.deployed(voters, "xyz")
    status = world.describe(world["a"])
    for name in world.hosts:
        status = change_node(status, name, name=f"host-{name}", alive=name not in down)
    return status


@pytest.mark.parametrize(
    ("voters", "down", "node", "code"),
    [
        ("abc", "", "b", None),
        ("abc", "c", "b", "quorum"),
        ("abc", "bc", "b", None),
        ("abc", "bc", "x", None),
        ("abc", "ac", "a", "quorum"),
        ("ab", "", "a", "no_fault_tolerance"),
        ("ab", "b", "a", "quorum"),
    ],
)
def test_restart_is_blocked_if_the_quorum_needs_the_node(voters, down, node, code):
    blocker = rolling.check_restart(describe(voters, down), node)
    assert (blocker and blocker.code) == code
    assert code != "quorum" or f"host-{down[-1]}" in blocker.message


@pytest.mark.parametrize("changes", [{"leader_id": None}, {"voter_quorum_ok": False}])
def test_without_a_leader_only_a_dead_voter_may_restart(changes):
    status = replace(describe(down="cx"), **changes)
    assert {rolling.check_restart(status, node).code for node in "bx"} == {"no_leader"}
    assert rolling.check_restart(status, "c") is None


@pytest.mark.parametrize(
    "changes",
    [{"alive": None}, {"restarting": True}, {"silent": True}, {"readiness": "catching_up"}],
)
def test_successor_is_the_youngest_available_follower(changes):
    status = change_node(change_node(describe(), "c", age_s=5), "x", age_s=1)
    assert rolling.choose_successor(status).id == "c"
    assert rolling.choose_successor(change_node(status, "c", **changes)).id == "b"


@pytest.mark.parametrize(
    "changes", [{"boot": 4}, {"boot": None}, {"alive": False}, {"readiness": None}, {"id": "other"}]
)
def test_restart_counts_once_a_later_boot_is_ready(changes):
    status = change_node(describe(), "b", boot=5, readiness="ready")
    assert rolling.has_restarted(status, "b", 4)
    assert not rolling.has_restarted(change_node(status, "b", **changes), "b", 4)


def test_silent_nodes_restart_between_workers_and_voters():
    observation = Observation(describe(), TARGETS | {"zz": None}, silent=["c", "x"])
    assert order_targets(observation, observation.node_ids) == ["zz", *"yzxcba"]
    assert [node.id for node in rolling.order_restarts(describe(), ["a", "y"])] == ["y", "a"]


@pytest.mark.parametrize(
    ("silent", "canaries", "first"), [("", "yz", "y"), ("x", "x", "yz"), ("xyz", "yz", "y")]
)
def test_silent_canary_does_not_delay_responding_workers(silent, canaries, first):
    observation = Observation(describe(), TARGETS, silent=list(silent))
    assert plan_step(observation, TARGETS, Pace(9, list(canaries))) == Restart(tuple(first))


def test_each_step_gets_the_full_timeout_and_reports_its_wait_once():
    world = World("")
    pending = ["x", "y", "gone"]

    def observe() -> Observation:
        return Observation(describe() if world.time == 4 else None, TARGETS)

    with pytest.raises(FleetError):
        roll(pending, observe, lambda *_: world.sleep(100), None, world.runtime, 5, Pace)
    assert (pending, world.time, len(world.log)) == (["y"], 109, 2)
    roll(["gone"], observe, None, None, world.runtime, 5, Pace)
    assert world.time == 109


@pytest.mark.parametrize(("timeout_s", "restarted_at"), [(999, 11 + RECOVERY_TIMEOUT_S), (20, 20)])
def test_each_outage_gives_supervisors_time_to_restore_the_quorum(timeout_s, restarted_at):
    world = World("")

    def observe() -> Observation:
        status = describe(down="c") if world.time == 10 else None
        return Observation(status, TARGETS, stopped=["b"], failed=["b"])

    roll(["b"], observe, lambda *_: None, None, world.runtime, timeout_s, Pace)
    assert world.time == restarted_at


def test_removal_shrinks_the_quorum_but_a_stop_does_not():
    status = describe("abcd", down="d")
    assert check_removal(status, "c") is None
    problem = check_stop(status, ["c"])
    assert "host-d" in problem and "host-a" not in problem
    assert check_removal(describe(down="b"), "c") is not None
    assert check_stop(describe(down="bc"), ["x"]) is None


def test_only_voter_stays_while_its_workers_may_leave():
    assert "fleet destroy" in check_removal(describe("a"), "a")
    assert check_removal(describe("a"), "x") is None


@pytest.mark.parametrize("hosts", ["x", "abcxyz"])
@pytest.mark.parametrize("changes", [{"trial": "new"}, {"service": "manual"}, {"release": None}])
def test_unconfirmed_host_prevents_finalization(hosts, changes):
    states = World.deployed(workers="xyz").open_fleet().observe()
    states |= {host: replace(states[host], **changes) for host in hosts}
    assert "fleet upgrade" in find_obstacle(states, describe())


def test_finalization_needs_one_release_and_every_voter():
    states = World.deployed(workers="xyz").open_fleet().observe()
    del states["z"]  # It is not in the inventory, but it is up to date.
    assert find_obstacle(states, describe(down="x")) is None
    assert "host-c" in find_obstacle(states, describe(down="c"))
    assert find_obstacle(states | {"x": replace(states["x"], release="other")}, describe())
