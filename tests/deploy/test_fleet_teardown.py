"""Stopping, removing and destroying simulated hosts."""

from contextlib import suppress
from pathlib import Path

import pytest

from ringrift.base.errors import UserError
from ringrift.deploy.finalize import finalize_format
from ringrift.deploy.fleet import FleetError
from ringrift.deploy.teardown import TeardownOptions, destroy_cluster, remove_host, stop_hosts
from ringrift.node.net import credentials
from ringrift.wire import certificates
from tests.support.deploy.fake_fleet import World, list_outcomes
from tests.support.node.net.authority import NOW

OPTIONS, FORCE = TeardownOptions(10), TeardownOptions(10, force=True)


def decline(summary: str) -> None:
    raise UserError("Cancelled")


def issue_root_key(world: World, path: Path) -> None:
    _, root = credentials.create_cluster_credentials("a", NOW)
    certificate = certificates.encode_certificates(root.certificate)
    path.write_bytes(certificate + certificates.encode_key(root.key))
    for host in world:
        host.root_certificate = certificate.decode()


def list_operations(world: World, *names: str) -> list[tuple[str, str]]:
    return [change for change in world.changes if change[1] in names]


def test_whole_cluster_stops_workers_first_and_keeps_only_earlier_drains() -> None:
    world = World.deployed()
    world["y"].mode = "draining"
    stop_hosts(world.open_fleet(), [], OPTIONS)
    assert "".join(host for host, _ in list_operations(world, "stop")) == "xyabc"
    assert world.changes[0] == ("a", "submit_action")
    assert [host.name for host in world if host.mode == "draining"] == ["y"]


def test_stop_protects_the_quorum_unless_forced() -> None:
    world = World.deployed()
    stop_hosts(world.open_fleet(), ["a"], OPTIONS)
    with pytest.raises(FleetError, match="quorum"):
        stop_hosts(world.open_fleet(), ["b"], OPTIONS)
    assert world["b"].running
    stop_hosts(world.open_fleet(), ["b"], FORCE)
    assert not world["b"].running


@pytest.mark.parametrize("name", "ax")
def test_removed_host_is_revoked_before_it_is_erased(name: str) -> None:
    world = World.deployed()
    member = world[name]
    remove_host(world.open_fleet(), name, OPTIONS, print)
    assert (member.revoked, member.mode, world.changes[-1]) == (True, "draining", (name, "erase"))
    assert world.find_leader() is not None
    remove_host(world.open_fleet(), name, OPTIONS, print)


@pytest.mark.parametrize("obstacle", ["quorum", "signer", "only voter", "declined", "unreachable"])
def test_refused_removal_changes_nothing(obstacle: str) -> None:
    world = World.deployed("a" if obstacle == "only voter" else "abc")
    if obstacle == "quorum":
        world["c"].stop()
    if obstacle == "signer":
        world["b"].signs = False
    world["a"].reachable = obstacle != "unreachable"
    with pytest.raises(UserError):
        remove_host(world.open_fleet(), "a", OPTIONS, decline if obstacle == "declined" else print)
    assert world.changes == []


@pytest.mark.parametrize("is_running", [True, False])
def test_host_with_the_only_copy_of_a_file_is_kept(is_running: bool) -> None:
    world = World.deployed()
    world["x"].sole_files = 1
    if not is_running:
        world["x"].stop()
    with pytest.raises(FleetError, match="only safe copy"):
        remove_host(world.open_fleet(), "x", OPTIONS, print)
    assert (world["x"].revoked, world["x"].mode, world["x"].cluster) == (False, "active", "cluster")


def test_force_revokes_an_unreachable_host_only_once_its_node_is_down() -> None:
    world = World.deployed()
    world["c"].reachable = False
    with pytest.raises(FleetError, match="still running"):
        remove_host(world.open_fleet(), "c", FORCE, print)
    world["c"].stop()
    world.sleep(10)
    remove_host(world.open_fleet(), "c", FORCE, print)
    assert (world["c"].revoked, len(world.voters)) == (True, 2)


def test_root_key_is_deleted_only_with_the_last_host(tmp_path: Path) -> None:
    world, root_key = World.deployed(), tmp_path / "root.pem"
    issue_root_key(world, root_key)
    with pytest.raises(UserError):
        destroy_cluster(world.open_fleet(), root_key, OPTIONS, decline)
    world["y"].reachable = False
    with pytest.raises(FleetError):
        destroy_cluster(world.open_fleet(), root_key, OPTIONS, print)
    assert world.changes == []
    destroy_cluster(world.open_fleet(), root_key, FORCE, print)
    assert ([host.name for host in world if host.cluster], root_key.exists()) == (["y"], True)
    world["y"].reachable = True
    destroy_cluster(world.open_fleet(), root_key, OPTIONS, print)
    assert (any(host.cluster for host in world), root_key.exists()) == (False, False)


def test_destroy_needs_one_complete_backup_or_an_option(tmp_path: Path) -> None:
    def destroy(options: TeardownOptions, complete: str = "") -> bool:
        world = World.deployed()
        for host in world:
            host.not_backed_up = 0 if host.name in complete else 9
        with suppress(FleetError):
            destroy_cluster(world.open_fleet(), tmp_path / "root.pem", options, print)
        return bool(world.changes)

    assert not destroy(OPTIONS)
    assert destroy(OPTIONS, complete="b")
    assert destroy(FORCE) and destroy(TeardownOptions(10, keep_data=True))


def test_whole_cluster_stops_although_no_node_can_take_the_files() -> None:
    world = World.deployed()
    world["x"].sole_files = 1
    with pytest.raises(FleetError, match="only safe copy"):
        stop_hosts(world.open_fleet(), ["x"], OPTIONS)
    stop_hosts(world.open_fleet(), [], OPTIONS)
    assert not any(host.running for host in world)


def test_kept_data_is_drained_first_and_keeps_the_root_key(tmp_path: Path) -> None:
    world, root_key = World.deployed(), tmp_path / "root.pem"
    issue_root_key(world, root_key)
    destroy_cluster(world.open_fleet(), root_key, TeardownOptions(10, keep_data=True), print)
    assert (world.changes[0], root_key.exists()) == (("a", "submit_action"), True)


@pytest.mark.parametrize("is_key", [True, False])
def test_destroy_keeps_a_file_that_is_not_this_clusters_key(tmp_path: Path, is_key: bool) -> None:
    world = World.deployed()
    issue_root_key(world, tmp_path / "trial.pem")
    other = tmp_path / "production.pem"
    other.write_text("notes")
    if is_key:
        issue_root_key(World.deployed(), other)
    prompts: list[str] = []
    destroy_cluster(world.open_fleet(), other, OPTIONS, prompts.append)
    assert other.exists()
    assert f"It keeps {other}" in prompts[0]
    assert not any(host.cluster for host in world)


def test_removal_lists_the_files_that_it_left() -> None:
    world = World.deployed()
    world["x"].other_files = ("/data/backup", "/data/old.db")
    fleet = world.open_fleet()
    remove_host(fleet, "x", OPTIONS, print)
    assert fleet.reports["x"].changes[-1] == "left /data/backup and /data/old.db"


def test_stop_skips_stopped_hosts_and_fails_manual_ones() -> None:
    world = World.deployed()
    world["x"].stop()
    world["y"].service = "manual"
    fleet = world.open_fleet()
    stop_hosts(fleet, ["x", "y"], OPTIONS)
    assert (list_outcomes(fleet), world.changes) == ("uuuuf", [])


@pytest.mark.parametrize(("hosts", "options", "stopped"), [("", OPTIONS, "xyc"), ("c", FORCE, "c")])
def test_cluster_without_a_leader_is_stopped_without_a_drain(hosts, options, stopped) -> None:
    world = World.deployed()
    for name in "ab":
        world[name].stop()
    with pytest.raises(FleetError):
        stop_hosts(world.open_fleet(), ["c"], OPTIONS)
    stop_hosts(world.open_fleet(), list(hosts), options)
    assert world.changes == [(name, "stop") for name in stopped]


def test_quorum_is_checked_again_after_the_drain() -> None:
    world = World.deployed()
    world["x"].stop = world["c"].stop
    with pytest.raises(FleetError, match="quorum"):
        stop_hosts(world.open_fleet(), ["b", "x"], OPTIONS)
    assert world["b"].running


def test_forced_removal_abandons_files_without_a_drain() -> None:
    world = World.deployed()
    member = world["x"]
    member.sole_files = 1
    remove_host(world.open_fleet(), "x", FORCE, print)
    assert (member.revoked, member.mode) == (True, "active")


def test_vanished_host_is_not_revoked_without_force() -> None:
    world = World.deployed()
    world["x"].stop()
    world["x"].reachable = False
    world.sleep(10)
    with pytest.raises(FleetError, match="--force"):
        remove_host(world.open_fleet(), "x", OPTIONS, print)
    assert world.changes == []


def test_revoked_host_is_only_erased() -> None:
    world = World.deployed()
    world["x"].revoked = True
    world["x"].sole_files = 1
    remove_host(world.open_fleet(), "x", OPTIONS, print)
    assert world.changes == [("x", "erase")]


@pytest.mark.parametrize("keep_data", [False, True])
def test_removal_reports_what_it_deletes(keep_data: bool) -> None:
    fleet = World.deployed().open_fleet()
    prompts: list[str] = []
    remove_host(fleet, "x", TeardownOptions(10, keep_data=keep_data), prompts.append)
    assert "x: delete" in prompts[0]
    assert ("node's files" not in prompts[0]) == keep_data
    assert fleet.reports["x"].changes[-1].endswith("credentials" if keep_data else "data")


@pytest.mark.parametrize("keep_data", [False, True])
def test_destroy_names_the_key_and_unlisted_nodes_and_erases_voters_last(tmp_path, keep_data):
    world = World.deployed(workers="xyz")
    issue_root_key(world, tmp_path / "root.pem")
    world.unlist("z")
    world["y"].stop()
    prompts: list[str] = []
    options = TeardownOptions(10, keep_data=keep_data)
    destroy_cluster(world.open_fleet(), tmp_path / "root.pem", options, prompts.append)
    assert "x: delete" in prompts[0] and "left running: z" in prompts[0]
    assert ("root.pem" not in prompts[0]) == keep_data
    assert "".join(host for host, _ in list_operations(world, "stop")) == "xabc" * keep_data
    assert "".join(host for host, _ in list_operations(world, "erase")) == "xyabc"


@pytest.mark.parametrize(
    "command",
    [
        lambda fleet, _: stop_hosts(fleet, [], OPTIONS),
        lambda fleet, _: remove_host(fleet, "x", OPTIONS, print),
        lambda fleet, key: destroy_cluster(fleet, key, OPTIONS, print),
        lambda fleet, _: finalize_format(fleet),
    ],
    ids=["stop", "remove", "destroy", "finalize"],
)
def test_nothing_changes_while_another_command_holds_a_lock(command, tmp_path: Path) -> None:
    world = World.deployed()
    world["a"].lock_holder = "alice"
    with pytest.raises(FleetError, match="alice"):
        command(world.open_fleet(), tmp_path / "root.pem")
    assert world.changes == []
