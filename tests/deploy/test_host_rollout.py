"""Which checks each kind of change gets, also after an interruption, and whom a failure blames."""

import pytest

from ringrift.deploy import canary
from ringrift.deploy.change import RECONFIGURE, RESTART, plan_upgrade
from ringrift.deploy.finalize import finalize_format
from ringrift.deploy.fleet import FleetError
from ringrift.deploy.host import HostError, UnreachableError
from ringrift.deploy.host_rollout import (
    BadChangeError,
    HostRollout,
    RolloutOptions,
    resume_interrupted,
)
from tests.support.deploy.fake_fleet import NEW, OLD, World, list_outcomes

UPGRADE = plan_upgrade(NEW)
CHANGES = {"restart": RESTART, "settings": RECONFIGURE, "upgrade": UPGRADE}
OPTIONS = RolloutOptions(timeout_s=10)


@pytest.fixture
def world(monkeypatch) -> World:
    monkeypatch.setattr(canary, "POLL_INTERVAL_S", 5.0)
    world = World.deployed()
    for host in world:
        host.installed[NEW.name] = NEW
    return world


def roll_out(world: World, change, hosts: str, **options) -> str:
    fleet = world.open_fleet()
    HostRollout(fleet, change, RolloutOptions(timeout_s=10, **options)).run(list(hosts))
    return list_outcomes(fleet)


def interrupt(world: World, host: str, change) -> None:
    world[host].begin_switch(change.id, (change.release or OLD).name, None, change.configure)


def resume(world: World, hosts=None):
    fleet = world.open_fleet()
    return resume_interrupted(fleet, fleet.observe(), OPTIONS, hosts)


def list_hosts(world: World, operation: str) -> str:
    return "".join(host for host, each in world.changes if each == operation)


@pytest.mark.parametrize(
    ("change", "defect", "is_undone"),
    [
        ("restart", "hung jobs", False),
        ("upgrade", "hung jobs", True),
        ("settings", "wrong answers", True),
        ("upgrade", "wrong answers", False),
    ],
)
def test_interrupted_change_gets_the_checks_that_it_has_missed(world, change, defect, is_undone):
    for host in "xy":
        interrupt(world, host, CHANGES[change])
    world["x"].defects.add(defect)
    states = resume(world, ["x"])
    assert list_hosts(world, "undo_switch" if is_undone else "confirm_switch") == "x"
    assert states["x"].is_ready and not states["x"].trial and not states["x"].rejected
    assert states["y"].trial


def test_only_the_first_voter_on_a_release_leads_on_trial_across_commands(world):
    for host in "xbc":
        interrupt(world, host, UPGRADE)
        resume(world)
    assert world.leaders == ["b", "a"]
    roll_out(world, UPGRADE, "ya")
    assert len(world.leaders) == 3 and not any("canary" in line for line in world.log)


@pytest.mark.parametrize(
    ("change", "canaries", "checked", "leaders", "snapshots"),
    [
        ("restart", "", "", "", ""),
        ("settings", "xb", "xy", "ba", ""),
        ("upgrade", "xb", "", "ba", "a"),
    ],
)
def test_precautions_depend_on_the_kind_of_change(
    world, change, canaries, checked, leaders, snapshots
):
    roll_out(world, CHANGES[change], "xyb")
    assert "".join(line[0] for line in world.log if "canary" in line) == canaries
    assert (list_hosts(world, "check_answers"), list_hosts(world, "save_snapshot")) == (
        checked,
        snapshots,
    )
    assert world.leaders == list(leaders) and not any("Warning" in line for line in world.log)


@pytest.mark.parametrize(("change", "canaries"), [("settings", 2), ("upgrade", 1)])
def test_hosts_with_different_new_settings_each_need_a_canary(world, change, canaries):
    world["y"].wanted = "other"
    roll_out(world, CHANGES[change], "xy")
    assert sum("canary" in line for line in world.log) == canaries


def test_force_restarts_all_voters_together_and_warns_without_a_snapshot(world):
    for name in "ab":
        world[name].stop()
    assert roll_out(world, UPGRADE, "abc", force=True) == "cccuu"
    assert [operation for _, operation in world.changes[:3]] == ["begin_switch"] * 3
    assert any("no snapshot" in line for line in world.log)


def test_host_that_catches_up_does_not_hold_the_format(world):
    roll_out(world, plan_upgrade(NEW, holds_format=False), "x")
    assert not world["x"].held


def test_failures_of_separate_steps_add_up(world):
    for name in "xy":
        world[name].failures["begin_switch"] = [UnreachableError("gone")]
    with pytest.raises(FleetError, match="x and y failed"):
        roll_out(world, RESTART, "xy", max_failures=1)


def test_by_default_a_quarter_of_the_workers_may_fail():
    fleet = World.deployed(workers="opqrstuvwxyz").open_fleet()
    rollout = HostRollout(fleet, RESTART, OPTIONS)
    rollout.skip(list("xyz"), fleet.observe())
    with pytest.raises(FleetError):
        rollout.skip(["w"], {})


@pytest.mark.parametrize("change", ["restart", "settings"])
def test_working_node_that_fails_stops_the_rollout(world, change):
    world["x"].failures["begin_switch"] = [HostError("cannot start")]
    with pytest.raises(BadChangeError) as raised:
        roll_out(world, CHANGES[change], "xy")
    assert ("inventory" in str(raised.value)) == (change == "settings")


@pytest.mark.parametrize("fault", ["crashes", "never_ready"])
def test_node_that_is_down_with_both_settings_does_not_count_against_the_change(world, fault):
    world["x"].stop("failed")
    world["x"].release = NEW.name
    getattr(world, fault).add(NEW.name)
    assert roll_out(world, RECONFIGURE, "x", max_failures=0) == "uuufu"
    assert world["x"].rejected is None


@pytest.mark.parametrize("is_earlier", [False, True])
def test_failed_release_is_reverted_or_its_remaining_hosts_are_reported(world, is_earlier):
    if is_earlier:
        roll_out(world, UPGRADE, "x")
    world["y"].failures["confirm_switch"] = [HostError("crashed")]
    world["a"].previous = "ancient"
    with pytest.raises(BadChangeError) as raised:
        roll_out(world, UPGRADE, "y" if is_earlier else "xy")
    assert (f"fleet upgrade {OLD.name}" in str(raised.value)) == is_earlier
    assert [host.name for host in world if host.rejected] == ["y"]


def test_finalize_stops_before_the_voters_if_a_hold_cannot_be_released(world):
    for host in world:
        host.release = host.running = NEW.name
        host.held = host.name != "y"
    world["x"].failures["release_hold"] = [HostError("read-only")]
    with pytest.raises(FleetError):
        finalize_format(world.open_fleet())
    assert (list_hosts(world, "release_hold"), world["y"].held) == ("", False)
    assert finalize_format(world.open_fleet()) == NEW.newest_format
    assert list_hosts(world, "finalize") == "abcxy"


def test_finalize_fails_if_the_format_does_not_rise(world):
    for host in world:
        host.release = host.running = NEW.name
        host.held = True
    world["c"].release_hold = lambda: None
    with pytest.raises(FleetError):
        finalize_format(world.open_fleet())
    assert all(host.held for host in world)
