"""Deployments against simulated hosts."""

import itertools
import subprocess
from pathlib import Path

import pytest

from ringrift.deploy.fleet import Fleet, FleetError, RefusedRequestError
from ringrift.deploy.host import HostError
from ringrift.deploy.host_rollout import BadChangeError
from ringrift.deploy.provision import Deployment
from ringrift.deploy.status import read_fleet_status
from ringrift.present.fleet_hosts import format_status
from tests.support.deploy.fake_fleet import NEW, OLD, Interrupted, World, list_outcomes


def prepare(world: World, root_key: Path) -> tuple[Fleet, Deployment]:
    fleet = world.open_fleet()
    return fleet, Deployment(fleet, world.build_inventory(root_key), None, lambda: NEW, 10)


def deploy(world: World, root_key: Path) -> str:
    fleet, deployment = prepare(world, root_key)
    deployment.run()
    return list_outcomes(fleet)


def list_signers(world: World) -> str:
    return "".join(host.name for host in world if host.signs and not host.stale)


@pytest.fixture
def root_key(tmp_path: Path) -> Path:
    return tmp_path / "root.pem"


@pytest.mark.parametrize(("names", "signers"), [("ax", "a"), ("xabc", "ab"), ("abcde", "abc")])
def test_one_run_deploys_and_the_next_changes_nothing(
    names: str, signers: str, root_key: Path
) -> None:
    world = World(names)
    assert set(deploy(world, root_key)) == {"c"}
    assert (list_signers(world), sorted(world.restarts)) == (signers, sorted(names))
    assert (root_key.read_text(), world["a"].root_key) == ("key", None)
    world.changes.clear()
    root_key.unlink()
    assert (set(deploy(world, root_key)), world.changes) == ({"u"}, [])


def test_dry_run_changes_nothing(root_key: Path) -> None:
    world = World("abcx")
    fleet, deployment = prepare(world, root_key)
    deployment.preview()
    assert (list_outcomes(fleet), world.changes, root_key.exists()) == ("pppp", [], False)


@pytest.mark.extended
def test_interruption_at_every_step_is_recovered(root_key: Path) -> None:
    for step in itertools.count(1):
        root_key.unlink(missing_ok=True)
        world = World("abcx")
        world.interrupt_at = step
        try:
            deploy(world, root_key)
            break
        except Interrupted:
            assert set(deploy(world, root_key)) <= {"c", "u"}, step
        assert all(host.is_caught_up and not host.root_key for host in world), step
        assert (len(list_signers(world)), root_key.read_text()) == (2, "key"), step
    assert step > 40


@pytest.mark.parametrize("name", "abx")
def test_unreachable_host_does_not_block_the_others(name: str, root_key: Path) -> None:
    world = World("abcx")
    world[name].reachable = False
    assert deploy(world, root_key) == "".join("!" if n == name else "c" for n in "abcx")
    assert len(list_signers(world)) == 2
    world[name].reachable = True
    assert deploy(world, root_key) == "".join("c" if n == name else "u" for n in "abcx")


def test_another_voter_signs_if_the_chosen_voter_cannot_join(root_key: Path) -> None:
    world = World("abc")
    world["b"].failures["join_cluster"] = [HostError("busy", 1), HostError("refused", 2)]
    world["c"].failures["join_cluster"] = [HostError("busy", 1)]
    assert (deploy(world, root_key), list_signers(world)) == ("cfc", "ac")


def test_second_cluster_is_never_created(root_key: Path) -> None:
    world = World("abcx")
    world["a"].reachable = world["b"].reachable = False
    with pytest.raises(FleetError):
        deploy(world, root_key)
    world["b"].reachable = True
    root_key.write_text("key")
    with pytest.raises(RefusedRequestError):
        deploy(world, root_key)
    assert world.changes == []


def test_hosts_of_different_clusters_are_refused(root_key: Path) -> None:
    world = World.deployed()
    world["x"].cluster = "another"
    with pytest.raises(RefusedRequestError):
        deploy(world, root_key)
    assert world.changes == []


def test_new_host_gets_the_release_of_the_others(root_key: Path) -> None:
    world = World.deployed(workers="x")
    world.hosts["y"] = type(world["x"])(world, "y")
    assert (deploy(world, root_key), world["y"].running) == ("uuuuc", OLD.name)


def test_changed_settings_are_applied_with_the_quorum_guard(root_key: Path) -> None:
    world = World.deployed()
    for host in world:
        host.wanted = "other"
    deploy(world, root_key)
    assert (world.restarts, world.outages) == (list("xybca"), [])


def test_second_signer_requires_the_root_key(root_key: Path) -> None:
    world = World.deployed()
    world["b"].signs = False
    with pytest.raises(RefusedRequestError):
        deploy(world, root_key)
    assert world.changes == []
    root_key.write_text("key")
    assert (deploy(world, root_key), list_signers(world)) == ("ucuuu", "ab")


def test_stopped_member_is_adopted_with_a_format_hold(root_key: Path) -> None:
    world = World.deployed()
    world["c"].stop("missing")
    world["c"].release, world["c"].settings = None, None
    assert (deploy(world, root_key), world["c"].held) == ("uucuu", True)


def test_failed_creation_is_not_repeated_on_another_voter(root_key: Path) -> None:
    world = World("abc")
    world["a"].failures["create_cluster"] = [HostError("No space left on device")]
    with pytest.raises(FleetError):
        deploy(world, root_key)
    assert not any(host.cluster for host in world)


@pytest.mark.parametrize("action", [Deployment.run, Deployment.preview])
def test_host_that_cannot_take_the_release_stops_all_changes(action, root_key: Path) -> None:
    world = World("abcx")
    world["x"].findings = {"refusal": "the disk is full"}
    with pytest.raises(FleetError, match="cannot be installed on x"):
        action(prepare(world, root_key)[1])
    assert world.changes == []


def test_host_that_would_not_use_its_gpu_fails_alone(root_key: Path) -> None:
    world = World.deployed()
    world["x"].findings = {"obstacle": "driver 470 is older than 525"}
    world["y"].failures["check_gpus"] = [HostError("the node would not use its GPU")]
    assert deploy(world, root_key) == "uuuff"


def test_wrong_pytorch_build_is_replaced_once(root_key: Path) -> None:
    world = World.deployed()
    world["x"].build = "cu126"
    fleet, deployment = prepare(world, root_key)
    deployment.preview()
    assert (list_outcomes(fleet), world.changes) == ("uuupu", [])
    assert (deploy(world, root_key), world.restarts) == ("uuucu", ["x"])
    assert deploy(world, root_key) == "uuuuu"


def test_rebuilt_release_is_restored_if_its_restart_fails(root_key: Path) -> None:
    world = World.deployed()
    world["x"].build = "cu126"
    world.crashes.add("cu126")
    with pytest.raises(BadChangeError):
        deploy(world, root_key)
    assert (world["x"].builds[OLD.name], world["x"].is_caught_up) == ("default", True)


@pytest.mark.parametrize("workers", ["xy", ""])
def test_bad_setting_disturbs_one_host_however_often_it_is_deployed(workers, root_key) -> None:
    world = World.deployed(workers=workers)
    world.crashes.add("bad")
    for host in world:
        host.wanted = "bad"
    for _ in range(3):
        with pytest.raises(BadChangeError):
            deploy(world, root_key)
        assert all(host.is_caught_up and host.settings == "good" for host in world)
    assert (len(set(world.restarts)), world.outages) == (1, [])


def test_rerun_does_not_move_on_if_the_canary_stays_down(root_key: Path) -> None:
    world = World.deployed()
    world.crashes |= {"bad", "good"}
    for host in world:
        host.wanted = "bad"
    for _ in range(3):
        with pytest.raises(BadChangeError):
            deploy(world, root_key)
    assert set(world.restarts) == {"x"}


def test_setting_that_breaks_jobs_is_undone_on_any_host(root_key: Path) -> None:
    world = World.deployed()
    world["x"].wanted, world["y"].wanted = "other", "bad"
    world.defects.add(("bad", "wrong answers"))
    with pytest.raises(BadChangeError):
        deploy(world, root_key)
    assert (world["x"].settings, world["y"].settings) == ("other", "good")


def test_stopped_cluster_starts_on_its_old_settings_if_the_new_ones_fail(root_key: Path) -> None:
    world = World.deployed()
    world.crashes.add("bad")
    for host in world:
        host.stop()
        host.wanted = "bad"
    with pytest.raises(BadChangeError):
        deploy(world, root_key)
    assert all(host.is_caught_up and host.settings == "good" for host in world)


@pytest.mark.extended
def test_interrupted_settings_change_is_recovered(root_key: Path) -> None:
    for step in itertools.count(1):
        world = World.deployed(workers="x")
        world.interrupt_at = step
        for host in world:
            host.wanted = "other"
        try:
            deploy(world, root_key)
            break
        except Interrupted:
            deploy(world, root_key)
        assert all(host.settings == "other" and not host.stale for host in world), step
        assert (world.outages, [host.trial for host in world]) == ([], [None] * 4), step
    assert step > 20


def test_dry_run_names_changed_variables_and_warns_about_cluster_settings(root_key: Path) -> None:
    world = World.deployed()
    world["x"].wanted = "other"
    fleet, deployment = prepare(world, root_key)
    deployment.preview()
    assert fleet.reports["x"].pending == ["change RINGRIFT_PIPELINE_CONFIGS", "restart"]
    assert any("ringrift config set" in line for line in world.log)


def test_wiped_voter_replaces_its_former_identity(root_key: Path) -> None:
    world = World.deployed()
    root_key.write_text("key")
    world.wipe("a")
    fleet, deployment = prepare(world, root_key)
    deployment.preview()
    assert fleet.reports["a"].pending[0] == "retire its former identity a"
    assert deploy(world, root_key) == "cuuuu"
    assert ([host.node_id for host in world.voters], list_signers(world)) == (
        ["a2", "b", "c"],
        "ab",
    )
    status = read_fleet_status(world.open_fleet(), world.build_inventory(root_key))
    assert (status.ok, status.fault_tolerance, status.revoked[0].id) == (True, 1, "a")


def test_running_member_with_the_same_name_is_not_retired(root_key: Path) -> None:
    world = World.deployed()
    world.wipe("x")
    world.unlisted[0].restart()
    assert (deploy(world, root_key), world.unlisted[0].revoked) == ("uuufu", False)


@pytest.mark.parametrize(("name", "ok"), [("x", True), ("d", False)])
def test_status_lists_unlisted_members_and_fails_for_a_voter(name, ok, root_key: Path) -> None:
    world = World.deployed("abcd")
    world.unlist(name)
    status = read_fleet_status(world.open_fleet(), world.build_inventory(root_key))
    assert (status.ok, [member.name for member in status.unlisted]) == (ok, [name])
    assert any(line.startswith(f"Not in the inventory: {name}") for line in format_status(status))


def test_status_fails_below_the_fault_tolerance_of_the_inventory(root_key: Path) -> None:
    world = World.deployed("ab", "c")  # The inventory lists `c` as a voter.
    status = read_fleet_status(world.open_fleet(), world.build_inventory(root_key))
    assert (status.ok, status.fault_tolerance, status.expected_fault_tolerance) == (False, 0, 1)


def test_revoked_host_fails_without_being_started(root_key: Path) -> None:
    world = World.deployed()
    world["x"].stop()
    world["x"].revoked = True
    assert (deploy(world, root_key), world.restarts) == ("uuufu", [])
    status = read_fleet_status(world.open_fleet(), world.build_inventory(root_key))
    assert [host.host for host in status.hosts if host.revoked] == ["x"]


def test_user_service_that_cannot_linger_fails_before_it_is_installed(root_key: Path) -> None:
    world = World("abcx")
    world["x"].needs_linger = True
    world["x"].failures["enable_linger"] = [HostError("Access denied")]
    assert (deploy(world, root_key), world["x"].installed) == ("cccf", {})


def test_git_ignores_the_root_key(tmp_path: Path) -> None:
    subprocess.run(["git", "init", "--quiet", tmp_path], check=True)
    (tmp_path / "keys").mkdir()
    deploy(World("a"), tmp_path / "keys" / "#root [1].pem")
    status = subprocess.check_output(["git", "status", "--short"], cwd=tmp_path)
    assert status == b""


def test_expired_workers_are_renewed_unless_revoked(root_key: Path) -> None:
    world = World.deployed(workers="xyz")
    for name in "xyz":
        world[name].expired = True
    world["y"].stop()
    world["y"].wanted = "better"
    world["z"].revoked = True
    assert deploy(world, root_key) == "uuuccf"
    assert ([host.name for host in world if host.expired], world.restarts) == (["z"], ["y"])
