"""What a rollout requires of its canaries, and how it treats a ragged fleet."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from ringrift.deploy import host_rollout
from ringrift.deploy.agent.checks import SIMULATED_SEEDS
from ringrift.deploy.api_probe import ProbeReport, find_regression
from ringrift.deploy.fleet import FleetError, RefusedRequestError
from ringrift.deploy.host import UnreachableError
from ringrift.deploy.host_rollout import BadChangeError
from ringrift.deploy.node_health import check_attempts, check_node, find_failed_attempts
from ringrift.deploy.status import read_fleet_status
from ringrift.present.fleet_hosts import format_status
from ringrift.wire.problems import kinds
from tests.deploy.test_fleet_deploy import deploy
from tests.deploy.test_fleet_upgrade import list_running, upgrade
from tests.support.cli import ringrift
from tests.support.deploy.fake_fleet import NEW, OLD, World, list_outcomes


def list_batches(world: World) -> list[str]:
    """Return the hosts that were switched together, in order."""
    steps = {"begin_switch": "{}", "confirm_switch": " "}
    return "".join(steps.get(step, "").format(host) for host, step in world.changes).split()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("defect", "disturbed"),
    [
        ("wrong answers", ""),
        ("never promotes", ""),
        ("failing jobs", "x"),
        ("hung jobs", "x"),
        ("spins", "x"),
        ("broken route", "x"),
        ("corrupts files", "x"),
        ("crashes as leader", "bxy"),
        ("failing controller", "bxy"),
        ("revokes claims", "bxy"),
        ("starves together", "abcxy"),
    ],
)
def test_broken_release_is_rolled_back_without_an_outage(defect: str, disturbed: str) -> None:
    world = World.deployed()
    world.defects.add((NEW.name, defect))
    for _ in range(2):
        world.sleep(60)
        upgrade(world, raises=BadChangeError, max_workers=9)
        assert list_running(world) == {OLD.name}
        assert not any(host.held or host.trial or host.previous for host in world)
    assert (set(world.restarts), world.outages) == (set(disturbed), [])


@pytest.mark.parametrize(
    ("state", "attempts", "has_failed"),
    [
        ("claimed", 1, False),
        ("completed", 1, False),
        ("cancelled", 1, False),
        ("pending", 0, False),  # It was released.
        ("pending", 1, True),
        ("claimed", 2, True),
        ("failed", 1, True),
    ],
)
def test_only_a_failed_attempt_counts_against_the_leader(state, attempts, has_failed) -> None:
    world = World.deployed(workers="x")
    world.sleep(60)
    start = world.describe(world["a"])
    later = replace(start, work=(replace(start.work[0], state=state, attempts=attempts),))
    shortfall = check_attempts(start, start, find_failed_attempts(start, later))
    assert (shortfall is not None) == has_failed


def test_one_of_two_workers_may_lose_a_job() -> None:
    world = World.deployed()
    world.sleep(60)
    start = world.describe(world["a"])
    errors = {item.node: "killed" for item in start.work}
    assert check_attempts(start, start, errors) is not None
    errors.popitem()
    assert check_attempts(start, start, errors) is None


def test_first_voter_leads_on_trial_before_a_majority_is_changed() -> None:
    world = World.deployed()
    upgrade(world)
    assert (world.leaders[:2], world.restarts) == (["b", "a"], list("xybca"))
    assert len(world.leaders) == 3


@pytest.mark.parametrize("defect", ["failing jobs", "broken route", "corrupts files"])
def test_fault_that_predates_the_release_does_not_block_it(defect: str) -> None:
    world = World.deployed()
    world["x"].defects.add(defect)
    assert list_outcomes(upgrade(world)) == "ccccc"


def test_each_kind_of_host_has_a_canary_and_the_rest_change_in_parallel() -> None:
    world = World.deployed(workers="stuvwxyz")
    world["u"].gpu = world["v"].gpu = "H100"
    world["w"].architecture = "aarch64"
    world["z"].kinds = ("selfplay",)
    upgrade(world, max_workers=None)
    assert list_batches(world) == ["s", "u", "w", "z", "tv", "xy", "b", "c", "a"]


def test_release_that_fails_on_one_gpu_type_reaches_only_its_canary() -> None:
    world = World.deployed(workers="wxyz")
    world["y"].gpu = world["z"].gpu = "GH200"
    world.defects.add(((NEW.name, "GH200"), "hung jobs"))
    upgrade(world, raises=BadChangeError, max_workers=9)
    assert (set(world.restarts), list_running(world)) == ({"w", "y"}, {OLD.name})


def test_settings_change_in_parallel_after_the_canary(tmp_path: Path) -> None:
    world = World.deployed(workers="xyz")
    for host in world:
        host.wanted = "other"
    deploy(world, tmp_path / "root.pem")
    assert list_batches(world) == ["x", "yz", "b", "c", "a"]


@pytest.mark.parametrize("defect", ["self-test", "wrong answers", "hung jobs"])
def test_worker_that_is_unhealthy_on_both_releases_is_skipped(defect: str) -> None:
    world = World.deployed()
    world["x"].defects.add(defect)
    assert list_outcomes(upgrade(world)) == "cccfc"
    assert world["x"].running == OLD.name


def test_wrong_worker_is_skipped_even_if_its_release_has_no_check() -> None:
    world = World.deployed()
    world.defects.add((OLD.name, "no check"))
    world["x"].defects.add("wrong answers")
    assert list_outcomes(upgrade(world)) == "cccfc"


@pytest.mark.parametrize("operation", ["begin_switch", "confirm_switch"])
def test_worker_that_vanishes_is_skipped(operation: str) -> None:
    world = World.deployed()
    world["x"].failures[operation] = [UnreachableError("Connection closed")]
    assert list_outcomes(upgrade(world)) == "ccc!c"


def test_rollout_stops_at_the_failure_limit() -> None:
    world = World.deployed(workers="wxyz")
    for name in "wxy":
        world[name].defects.add("self-test")
    upgrade(world, raises=FleetError)
    assert world.restarts == []
    assert list_outcomes(upgrade(world, max_failures=3)) == "cccfffc"


def test_hosts_can_be_selected_and_excluded() -> None:
    world = World.deployed(workers="xyz")
    world["z"].reachable = False
    assert list_outcomes(upgrade(world, only=["[x-z]"], exclude=["z"])) == "uuuccu"
    assert world["a"].is_locked and world.restarts == ["x", "y"]
    for selection in ({"only": ["gpu-*"]}, {"exclude": ["*"]}):
        with pytest.raises(RefusedRequestError):
            upgrade(world, **selection)


def test_command_that_cannot_get_every_lock_keeps_none_and_names_the_holder() -> None:
    world = World.deployed()
    world["c"].lock_holder = "alice"
    with pytest.raises(FleetError, match="c is locked by alice"):
        world.open_fleet().begin(lock=True)
    assert not any(host.is_locked for host in world)
    status = read_fleet_status(world.open_fleet(), world.build_inventory(Path("root.pem")))
    assert "Locked by alice: c." in format_status(status)


@pytest.mark.parametrize("service", ["running", "failed", "stopped"])
def test_status_reports_a_missed_upgrade_and_deploy_fixes_it(tmp_path: Path, service: str) -> None:
    world = World.deployed()
    inventory = world.build_inventory(tmp_path / "root.pem")
    upgrade(world, exclude=["x"])
    status = read_fleet_status(world.open_fleet(), inventory)
    advice = " ".join(format_status(status))
    assert not status.ok and f"fleet upgrade {NEW.name}" in advice and "finalize" not in advice
    if service != "running":
        world["x"].stop(service)
    deploy(world, inventory.root_key)
    assert list_running(world) == {NEW.name}
    assert read_fleet_status(world.open_fleet(), inventory).ok


@pytest.mark.parametrize(
    ("after", "regression"),
    [
        (ProbeReport(records={"GET /x": {1: "a", 2: "b"}}, state_format=16), None),
        (ProbeReport(records={"GET /x": {}}, state_format=16), "no entries"),
        (ProbeReport(records={"GET /x": {1: "b"}}, state_format=16), "other facts"),
        (ProbeReport(errors={"GET /x": "status 404"}, state_format=16), "fails"),
        (ProbeReport(errors={"GET /x": "status 404"}, state_format=15), None),
    ],
)
def test_route_must_keep_its_facts(after: ProbeReport, regression: str | None) -> None:
    found = find_regression(ProbeReport(records={"GET /x": {1: "a"}}, state_format=16), after)
    assert regression in found if regression else found is None


@pytest.mark.extended
@pytest.mark.parametrize("seed", SIMULATED_SEEDS)
def test_this_release_passes_the_simulations_of_an_upgrade(seed: int) -> None:
    assert ringrift("sim", "--tier=pipeline", f"--replay={seed}").returncode == 0


@pytest.mark.parametrize(("crashed", "is_rejected"), [("b", True), ("x", False), ("xy", True)])
def test_final_check_excuses_only_a_minority_of_workers(crashed, is_rejected, monkeypatch) -> None:
    world = World.deployed(workers="wxyz")
    verify = host_rollout.verify_cluster

    def crash_and_verify(*arguments) -> None:
        for name in crashed:
            world[name].pid += 1
        verify(*arguments)

    monkeypatch.setattr(host_rollout, "verify_cluster", crash_and_verify)
    upgrade(world, raises=BadChangeError if is_rejected else None)
    assert list_running(world) == {OLD.name if is_rejected else NEW.name}


@pytest.mark.parametrize(
    "kind", [kinds.MISMATCH_ACCEPTED, kinds.CHECK_FAILS], ids=lambda it: it.code
)
def test_only_an_accepted_mismatch_passes_a_rollout(kind) -> None:
    state = World.deployed().open_fleet().begin(lock=False)["x"]
    before = state.status
    loop = replace(before.loops[0], name="answer-check", healthy=False)
    problem = replace(kind.build("noise", "x"), loops=(loop.name,))
    state = replace(state, status=replace(before, loops=(loop,), problems=(problem,)))
    assert (check_node(before, state, before.pid, ()) is None) == (kind is kinds.MISMATCH_ACCEPTED)
