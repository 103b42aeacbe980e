"""`ringrift fleet watch` against simulated hosts, in virtual time."""

import itertools
from pathlib import Path
from types import SimpleNamespace

import pytest

from ringrift.base.errors import UserError
from ringrift.deploy.capacity.api_keys import KEY_VARIABLES
from ringrift.deploy.release import read_release
from ringrift.deploy.repair_plan import HUNG_AFTER_S, STABLE_AFTER_S
from ringrift.ops.watch import ROUND_INTERVAL_S, Watcher, WatchSettings
from tests.deploy.test_fleet_upgrade import upgrade
from tests.support.deploy.fake_fleet import NEW, OLD, World, make_release, make_wheel

FOREVER = 1e9


class Site:
    """A deployed cluster with a watcher that follows `head`."""

    def __init__(self, inventory: Path) -> None:
        self.world, self.inventory, self.head = World.deployed(), inventory, None
        self.world.format = 15
        for host in self.world:
            host.installed[OLD.name] = NEW  # The same name, but it supports the newest format.
        roles = {host.name: host.role for host in self.world}
        inventory.write_text("".join(f'hosts.{n}.role = "{role}"\n' for n, role in roles.items()))
        self.start()

    def start(self) -> None:
        branch = SimpleNamespace(
            find_branch_head=lambda: self.head, build_commit=lambda head: make_release(head, 15)
        )
        settings = WatchSettings(self.inventory, branch if self.head else None, 60)
        self.watcher = Watcher(settings, None, self.world.runtime, self.world.open_hosts)

    def run(self, seconds: float = 1) -> set[tuple[str, str]]:
        """Run rounds, and return the reported problems."""
        end = self.world.time + seconds
        while self.world.time < end:
            self.watcher.run_round()
            self.watcher.publish()
            self.world.sleep(ROUND_INTERVAL_S)
        return {(each["kind"], each["name"]) for each in self.world.report["watch"]["problems"]}


@pytest.fixture
def site(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Site:
    for variable in KEY_VARIABLES.values():
        monkeypatch.delenv(variable, raising=False)
        monkeypatch.delenv(f"{variable}_FILE", raising=False)
    return Site(tmp_path / "hosts.toml")


def test_dead_host_is_restarted_and_a_stopped_host_is_not(site: Site) -> None:
    site.world["x"].stop("failed")
    site.world["y"].stop()
    assert site.run() == {("watch_restarted", "x")}
    assert site.world.audit == ["fleet watch: x: restarted (its node was not running)"]
    site.world.sleep(STABLE_AFTER_S)
    assert (site.run(), site.world.restarts) == (set(), ["x"])


@pytest.mark.extended
@pytest.mark.parametrize("names", ["x", "b", "abc"])
def test_silent_nodes_are_restarted_only_after_the_sentinel_had_its_turn(site, names) -> None:
    site.run()
    for name in names:
        site.world[name].paused_until = FOREVER
    site.run(HUNG_AFTER_S - ROUND_INTERVAL_S)
    assert site.world.restarts == []
    site.run(3 * ROUND_INTERVAL_S)
    assert (site.world.restarts, len(site.world.audit)) == (list(names), len(names))


@pytest.mark.extended
def test_silence_is_timed_afresh_after_a_node_recovers(site: Site) -> None:
    for _ in range(2):
        site.world["x"].paused_until = site.world.time + HUNG_AFTER_S / 2
        site.run(2 * HUNG_AFTER_S)
    assert site.world.restarts == []


@pytest.mark.extended
def test_failing_restarts_back_off(site: Site) -> None:
    world, times = site.world, []
    world["x"].settings = "bad"
    world.crashes.add("bad")
    world["x"].stop("failed")
    while len(times) < 4:
        problems = site.run()
        times += [world.time] * (len(world.audit) - len(times))
    assert [later - earlier for earlier, later in itertools.pairwise(times)] == [60, 120, 240]
    assert (problems, set(world.restarts)) == ({("watch_restart_fails", "x")}, {"x"})


def test_hosts_that_another_command_holds_are_left_alone(site: Site) -> None:
    site.world["x"].stop("failed")
    site.world.locked_until = 100
    assert site.run(90) == {("watch_blocked", "locks")}
    assert site.world.restarts == []
    assert "locks: a is locked by another command" in site.world.log
    site.run()
    assert site.world.restarts == ["x"]


def test_unreachable_host_and_invalid_inventory_are_reported(site: Site) -> None:
    site.world["a"].reachable = False
    site.inventory.write_text("[hosts")
    assert site.run() == {("watch_host_unmanaged", "a"), ("watch_task_fails", "inventory")}
    with pytest.raises(UserError):
        site.start()


@pytest.mark.extended
def test_broken_commit_disturbs_only_the_canary_until_it_is_replaced(site: Site) -> None:
    world, site.head = site.world, "bad"
    world.defects.add((make_release("bad", 15).name, "failing jobs"))
    site.start()
    assert site.run(300) == {("watch_upgrade_fails", "branch")}
    assert world.restarts == ["x"] * 4  # Two attempts, each of which is undone.
    assert "rejected 0.2.0+bad" in world.audit[0]
    assert "training" in world.report["watch"]["problems"][0]["because"]
    site.head = "new"
    assert (site.run(100), {host.running for host in world}) == (set(), {NEW.name})
    assert f"fleet watch: a: upgraded to {NEW.name}" in world.audit


def test_commit_that_the_hosts_run_is_not_rolled_out_again(site: Site) -> None:
    release = read_release(make_wheel("new", 16), "an earlier build of the same commit")
    for host in site.world:
        host.installed[release.name] = release
        host.release = host.running = release.name
    site.head = "new"
    site.start()
    assert (site.run(), site.world.restarts) == (set(), [])


def test_expired_worker_is_renewed_unless_revoked(site: Site) -> None:
    site.world["x"].expired = site.world["y"].expired = site.world["y"].revoked = True
    site.run()
    assert site.world.audit == ["fleet watch: x: renewed its expired certificate"]
    assert site.world["y"].expired and not site.world.restarts


@pytest.mark.parametrize("returns_as", ["running", "failed"])
def test_host_that_missed_an_upgrade_catches_up(site: Site, returns_as: str) -> None:
    world = site.world
    world["x"].reachable = False
    upgrade(world)
    world["x"].reachable = True
    if returns_as == "failed":
        world["x"].stop("failed")
    world.changes.clear()
    site.run()
    assert (world["x"].running, world["x"].held) == (NEW.name, False)
    assert {host for host, operation in world.changes if operation != "submit_action"} == {"x"}


@pytest.mark.extended
def test_host_that_fails_on_the_fleets_release_is_retried_with_backoff(site: Site) -> None:
    world = site.world
    world["x"].reachable = False
    upgrade(world)
    world["x"].reachable, world["x"].gpu = True, "old"
    world.defects.add(((NEW.name, "old"), "failing jobs"))
    world.restarts.clear()
    assert site.run(1_000) == {("watch_host_outdated", "x")}
    assert world.restarts == ["x"] * 10 and world["y"].running == NEW.name


def test_host_of_an_unfinished_upgrade_is_not_downgraded(site: Site) -> None:
    upgrade(site.world, only=["x"])
    assert (site.run(100), site.world["x"].running) == (set(), NEW.name)
