"""Rolling upgrades, restarts and finalization against simulated hosts."""

import itertools
from contextlib import nullcontext

import msgspec
import pytest

from ringrift.deploy.finalize import finalize_format
from ringrift.deploy.fleet import Fleet, FleetError, RefusedRequestError, Runtime
from ringrift.deploy.follow import BranchFollower, follow_branch
from ringrift.deploy.host import HostError, HostState, UnreachableError
from ringrift.deploy.host_observation import build_observation
from ringrift.deploy.host_rollout import BadChangeError, RolloutOptions
from ringrift.deploy.release import Release, read_release
from ringrift.deploy.restart import restart_fleet
from ringrift.deploy.rollout_plan import Pace, Restart, plan_step
from ringrift.deploy.upgrade import describe_hold, upgrade_fleet
from ringrift.wire.problems import kinds
from tests.support.deploy import fake_fleet
from tests.support.deploy.fake_fleet import (
    NEW,
    OLD,
    Interrupted,
    World,
    list_outcomes,
    make_release,
    make_wheel,
)


def upgrade(world: World, release: Release = NEW, raises: type | None = None, **options) -> Fleet:
    fleet = world.open_fleet()
    fleet.select(options.pop("only", ()), options.pop("exclude", ()), "abcde")
    dry_run = options.pop("dry_run", False)
    settings = RolloutOptions(timeout_s=20, min_uptime_s=3, **options)
    with pytest.raises(raises) if raises else nullcontext():
        upgrade_fleet(fleet, release, settings, dry_run=dry_run)
    return fleet


def list_running(world: World) -> set[str | None]:
    return {host.running for host in world}


def test_workers_restart_first_and_the_leader_last() -> None:
    world = World.deployed()
    assert list_outcomes(upgrade(world)) == "ccccc"
    assert (world.restarts, world.outages) == (list("xybca"), [])
    operations = [operation for _, operation in world.changes]
    assert operations.index("save_snapshot") < operations.index("begin_switch")
    world.changes.clear()
    assert (list_outcomes(upgrade(world)), world.changes) == ("uuuuu", [])


def test_dry_run_changes_nothing() -> None:
    world = World.deployed()
    assert (list_outcomes(upgrade(world, dry_run=True)), world.changes) == ("ppppp", [])


def test_canary_restarts_alone_and_voters_never_restart_together() -> None:
    world = World.deployed(workers="xyz")
    observation = build_observation(world.open_fleet().observe(), "abcxyz")
    assert plan_step(observation, "abyz", Pace(9)) == Restart(("y", "z"))
    assert plan_step(observation, "abc", Pace(9)) == Restart(("b",))
    world.crashes.add(NEW.name)
    upgrade(world, raises=BadChangeError, max_workers=9)
    assert set(world.restarts) == {"x"}


@pytest.mark.parametrize("defect", ["fails_self_test", "crashes", "never_ready"])
@pytest.mark.parametrize(("workers", "outcomes"), [("xy", "pppfp"), ("", "pfp")])
def test_bad_release_stops_at_the_canary(defect: str, workers: str, outcomes: str) -> None:
    world = World.deployed(workers=workers)
    getattr(world, defect).add(NEW.name)
    # Every host runs the self-test before any node is switched.
    expected = "f" * len(outcomes) if defect == "fails_self_test" else outcomes
    assert list_outcomes(upgrade(world, raises=BadChangeError)) == expected
    assert len(set(world.restarts)) == (defect != "fails_self_test")
    assert list_running(world) == {OLD.name}
    assert not any(host.held or host.trial for host in world)


@pytest.mark.parametrize("reachable", [True, False])
def test_no_other_voter_restarts_while_one_is_down(reachable: bool) -> None:
    world = World.deployed()
    world["c"].stop()
    world["c"].reachable = reachable
    world.sleep(0 if reachable else 10)
    assert list_outcomes(upgrade(world, raises=FleetError)) == f"pp{'f' if reachable else '!'}cc"
    assert world.restarts == ["x", "y"]


def test_stopped_voter_is_noticed_before_gossip_reports_it() -> None:
    world = World.deployed(workers="")
    world["c"].stop()
    with pytest.raises(FleetError):
        restart_fleet(world.open_fleet(), ["b"], RolloutOptions(8))
    assert world.restarts == []
    restart_fleet(world.open_fleet(), ["b", "c"], RolloutOptions(8))
    assert (world.restarts, world.outages) == (["c", "b"], [])


@pytest.mark.parametrize("voters", ["a", "ab", "abcde"])
def test_other_cluster_sizes_are_upgraded(voters: str) -> None:
    world = World.deployed(voters)
    upgrade(world)
    assert (list_running(world), world.outages) == ({NEW.name}, [])
    assert any(line.startswith("Warning") for line in world.log) == (len(voters) < 3)


def test_unreachable_or_uninstallable_host_does_not_block_the_others() -> None:
    world = World.deployed()
    world["x"].reachable = False
    world["y"].failures["install"] = [HostError("No space left on device")]
    assert list_outcomes(upgrade(world)) == "ccc!f"


def test_failed_node_is_upgraded_and_cannot_stop_the_upgrade() -> None:
    world = World.deployed()
    for name in "xy":
        world[name].stop("failed")
    world["y"].failures["self_test"] = [HostError("ImportError")]
    assert list_outcomes(upgrade(world)) == "ccccf"
    assert world["x"].running == NEW.name


def test_upgrade_stops_if_a_voter_disappears_during_its_switch() -> None:
    world = World.deployed()
    world["b"].failures["begin_switch"] = [UnreachableError("Connection closed")]
    assert list_outcomes(upgrade(world, raises=FleetError)) == "p!pcc"


@pytest.mark.extended
@pytest.mark.parametrize("scenario", ["resume", "downgrade", "bad release"])
def test_interruption_at_every_step_is_recovered(scenario: str) -> None:
    for step in itertools.count(1):
        world = World.deployed(workers="x")
        world.interrupt_at = step
        if scenario == "bad release":
            world.crashes.add(NEW.name)
        try:
            upgrade(world, raises=BadChangeError if world.crashes else None)
            break
        except Interrupted:
            target = NEW if scenario == "resume" else OLD
            upgrade(world, target)
        assert list_running(world) == {target.name}, step
        assert (world.outages, world.format) == ([], 14), step
        assert not any(host.trial for host in world), step
        if scenario == "resume":
            assert sorted(world.restarts) == list("abcx"), step
    assert step > 20


def test_format_is_held_until_finalize() -> None:
    world = World.deployed()
    upgrade(world)
    upgrade(world, OLD)
    upgrade(world)
    assert world.format == 14
    assert finalize_format(world.open_fleet()) == 15
    world.changes.clear()
    upgrade(world, OLD, raises=RefusedRequestError)
    assert world.changes == []


def test_cluster_below_the_working_format_is_refused_before_any_change() -> None:
    world = World.deployed()
    release = read_release(make_wheel("next", 19, min_format=18), "next")
    with pytest.raises(RefusedRequestError, match=r"Upgrade to 0\.6\.0"):
        upgrade_fleet(world.open_fleet(), release, RolloutOptions())
    assert world.changes == []


def test_finalize_warns_of_regressions(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World.deployed()
    upgrade(world)
    problems = (kinds.REGRESSING.build("3 candidates are weaker", "hex8_2p"),)
    status = msgspec.structs.replace(fake_fleet.EMPTY_STATUS, problems=problems)
    monkeypatch.setattr(fake_fleet, "EMPTY_STATUS", status)
    finalize_format(world.open_fleet())
    assert any("Warning: new models of hex8_2p are getting worse" in line for line in world.log)


def test_incomplete_upgrade_cannot_be_finalized() -> None:
    world = World.deployed()
    world["y"].failures["install"] = [HostError("No space left on device")]
    upgrade(world)
    with pytest.raises(FleetError):
        finalize_format(world.open_fleet())
    assert [host.name for host in world if host.held] == list("abcx")


def test_cluster_without_a_quorum_is_started_together() -> None:
    world = World.deployed()
    for host in world:
        host.stop()
    fleet = world.open_fleet()
    restart_fleet(fleet, list(world.hosts), RolloutOptions(8))
    assert (list_outcomes(fleet), list_running(world)) == ("ccccc", {OLD.name})


def test_restart_stops_when_a_node_does_not_return() -> None:
    world = World.deployed()
    world.crashes.add(OLD.name)
    for _ in range(2):
        with pytest.raises(FleetError):
            restart_fleet(world.open_fleet(), list(world.hosts), RolloutOptions(8))
    assert set(world.restarts) == {"x"}


def test_concurrent_command_is_waited_for_then_refused() -> None:
    world = World.deployed()
    world.locked_until = 200
    upgrade(world, raises=FleetError)
    assert world.changes == []
    assert list_outcomes(upgrade(world)) == "ccccc"


def test_follow_retries_outages_and_skips_a_commit_that_fails_twice() -> None:
    heads = ["1", "1", FleetError("network"), *["bad"] * 3, *["blocked"] * 3]
    results = [True, *[BadChangeError("canary")] * 2, FleetError("quorum"), True]
    built, attempts = [], []

    def take(items: list):
        item = items.pop(0) if items else Interrupted()
        if isinstance(item, BaseException):
            raise item
        return item

    def build(commit: str) -> Release:
        built.append(commit)
        return make_release(commit)

    def roll_out(release: Release) -> bool:
        attempts.append(release.build.partition("+")[2])
        return take(results)

    runtime = Runtime(lambda: 0.0, lambda _: None, lambda _: None)
    with pytest.raises(Interrupted):
        follow_branch(BranchFollower(lambda: take(heads), build, roll_out, print), 60, runtime)
    assert built == ["1", "bad", "blocked"]
    assert attempts == ["1", "bad", "bad", "blocked", "blocked"]


@pytest.mark.parametrize("dry_run", [False, True])
def test_wheel_that_one_host_cannot_install_changes_no_host(dry_run: bool) -> None:
    world = World.deployed()
    world["y"].findings = {"refusal": "the wheel is for linux_x86_64"}
    upgrade(world, raises=FleetError, dry_run=dry_run)
    assert world.changes == []


def test_installed_release_with_the_wrong_pytorch_build_is_installed_again() -> None:
    world = World.deployed()
    world["x"].installed[NEW.name], world["x"].build = NEW, "cu126"
    upgrade(world)
    assert world["x"].builds[NEW.name] == "cu126"


@pytest.mark.parametrize("pause_s", [8, 60, 1_000])
def test_stalled_voters_are_waited_for(pause_s: int) -> None:
    world = World.deployed(workers="")
    for host in world:
        host.paused_until = pause_s
    is_resumed = pause_s < 100
    upgrade(world, raises=None if is_resumed else FleetError)
    assert (world.restarts, world.outages) == (list("bca") if is_resumed else [], [])
    assert (("a", "save_snapshot") in world.changes) == is_resumed


@pytest.mark.parametrize("recovers", [True, False])
def test_failed_voters_are_upgraded_together_only_if_they_stay_down(recovers: bool) -> None:
    world = World.deployed(workers="")
    for host in world:
        host.stop("failed")

    def supervise(seconds: float) -> None:
        world.time += seconds
        for host in world:
            if recovers and host.service == "failed" and world.time >= 10:
                host.service = "running"
                host.running = host.release

    world.sleep = supervise
    upgrade(world)
    assert list_running(world) == {NEW.name}
    assert len({host.started_at for host in world}) == (3 if recovers else 1)


def test_stalled_voter_is_not_restarted_while_another_is_catching_up() -> None:
    world = World.deployed(workers="")
    world["b"].started_at = world["c"].paused_until = 1_000
    with pytest.raises(FleetError):
        restart_fleet(world.open_fleet(), ["c"], RolloutOptions(8))
    assert world.restarts == []


@pytest.mark.parametrize("operation", ["inspect", "lock", "check_host", "self_test"])
def test_lost_connection_is_retried(operation: str) -> None:
    world = World.deployed()
    world["x"].failures[operation] = [UnreachableError("Connection reset")]
    assert list_outcomes(upgrade(world)) == "ccccc"


def test_calls_that_ctrl_c_ends_fail_no_host() -> None:
    world = World.deployed()
    fleet = world.open_fleet()
    fleet.close()
    world["b"].reachable = False
    fleet.observe()
    assert (list_outcomes(fleet), world.log) == ("uuuuu", [])


def test_finalize_changes_nothing_while_an_unlisted_worker_is_outdated() -> None:
    world = World.deployed()
    outsider = world.unlist("y")
    upgrade(world)
    world.changes.clear()
    with pytest.raises(FleetError, match="by y"):
        finalize_format(world.open_fleet())
    assert world.changes == []
    outsider.stop()
    world.sleep(10)
    assert finalize_format(world.open_fleet()) == 15


def test_failed_finalize_restores_the_holds() -> None:
    world = World.deployed()
    upgrade(world)
    world["c"].failures["release_hold"] = [HostError("Read-only file system")]
    with pytest.raises(FleetError):
        finalize_format(world.open_fleet())
    assert (all(host.held for host in world), world.format) == (True, 14)


def test_downgrade_is_not_promised_if_the_previous_release_is_too_old() -> None:
    world = World.deployed()
    status = world.describe(world["a"])
    for previous_format, is_possible in ((14, True), (13, False)):
        state = HostState(held=True, previous_format=previous_format, status=status)
        assert ("downgrade is possible" in describe_hold({"a": state})) == is_possible
