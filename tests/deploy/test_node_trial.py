"""How long a changed node or cluster may fall short, and who leads after a trial."""

from contextlib import nullcontext

import pytest
from msgspec.structs import replace

from ringrift.deploy import canary
from ringrift.deploy.canary import FAULT_GRACE_S, LEADER_TRIAL_S, TRANSFER_RETRY_S
from ringrift.deploy.host import HostError
from ringrift.wire.views import ProblemView, ProgressView
from tests.support.deploy.fake_fleet import World, change_node

TIMEOUT_S = 2 * FAULT_GRACE_S
STALLED = ProblemView("stalled", "problem", "Training stalled", "a bug", subject="cluster")


@pytest.fixture
def world(monkeypatch) -> World:
    monkeypatch.setattr(canary, "POLL_INTERVAL_S", 5.0)
    return World.deployed(workers="xyz")


def start_trial(world: World, host: str, fleet=None) -> canary.NodeTrial:
    fleet = fleet or world.open_fleet()
    state = fleet.inspect(host)
    baseline = canary.record_baseline(fleet, host, state)
    return canary.NodeTrial(fleet, host, state, baseline, (), TIMEOUT_S)


def alter_views(world: World, alter) -> None:
    describe = world.describe
    world.describe = lambda viewer: alter(describe(viewer))


def after_each_poll(world: World, act) -> None:
    def sleep(seconds: float) -> None:
        world.time += seconds
        act()

    world.sleep = sleep


@pytest.mark.parametrize(
    ("defect", "waited_s"),
    [("broken route", FAULT_GRACE_S), ("hung jobs", TIMEOUT_S), ("failing jobs", 0)],
)
def test_wait_depends_on_whether_the_node_can_recover(world, defect, waited_s):
    world.sleep(100)
    trial = start_trial(world, "x")
    world["x"].defects.add(defect)
    with pytest.raises(HostError):
        trial.verify_health()
        trial.verify_work()
    assert world.time == 100 + waited_s


def test_grace_period_restarts_when_a_fault_clears(world):
    trial = start_trial(world, "x")
    world["x"].defects.add("broken route")
    alter_views(world, lambda it: replace(it, readiness="catching_up") if world.time == 20 else it)
    with pytest.raises(HostError):
        trial.verify_health()
    assert world.time == 25 + FAULT_GRACE_S


def test_advancing_long_job_passes_with_a_warning_at_the_deadline(world):
    progress = ProgressView(1, 9, "steps", None, 1.0)
    job = replace(world.describe(world["x"]).work[0], kind="training", progress=progress)
    world["x"].defects.add("hung jobs")
    alter_views(world, lambda status: replace(status, work=(job,)))
    start_trial(world, "x").verify_work()
    assert world.time == TIMEOUT_S and "warning" in world.log[-1]


@pytest.mark.parametrize(("host", "transfers"), [("b", ["b", "c"]), ("c", [])])
def test_leadership_returns_to_the_former_leader_after_a_full_trial(world, host, transfers):
    world.leader = "c"
    world.sleep(100)
    start_trial(world, host).verify_leadership()
    assert world.leaders == transfers
    assert world.time == 100 + LEADER_TRIAL_S + canary.POLL_INTERVAL_S * len(transfers)


@pytest.mark.parametrize(("unavailable", "leader"), [("a", "c"), ("ac", "b")])
def test_leadership_goes_only_to_an_available_voter(world, unavailable, leader):
    for name in unavailable:
        alter_views(world, lambda status, name=name: change_node(status, name, restarting=True))
    start_trial(world, "b").verify_leadership()
    assert world.leader == leader


@pytest.mark.parametrize(("lost_at", "fails"), [((10,), False), ((10, 25), True)])
def test_trial_tolerates_one_lost_election(world, lost_at, fails):
    def depose() -> None:
        if world.time in lost_at:
            world.leader = "a"

    after_each_poll(world, depose)
    with pytest.raises(HostError) if fails else nullcontext():
        start_trial(world, "b").verify_leadership()
    assert world.leaders == (["b", "b"] if fails else ["b", "b", "a"])
    assert world.time == 25 if fails else world.time > 10 + LEADER_TRIAL_S


@pytest.mark.parametrize("refusing", "ab")
def test_refused_transfer_is_retried_for_the_grace_period(world, refusing):
    world[refusing].failures["submit_action"] = [HostError("busy")] * 99
    with pytest.raises(HostError, match="busy"):
        start_trial(world, "b").verify_leadership()
    assert world.time < TIMEOUT_S
    assert (
        99 - len(world[refusing].failures["submit_action"]) == 1 + FAULT_GRACE_S // TRANSFER_RETRY_S
    )


@pytest.mark.parametrize(
    ("former", "is_stuck", "leader", "extra_s"),
    [("a", False, "a", 5), ("a", True, "b", 5 + TRANSFER_RETRY_S), ("b", False, "b", 0)],
)
def test_failed_leader_gets_a_bounded_time_to_step_down(world, former, is_stuck, leader, extra_s):
    world.leader = former
    trial = start_trial(world, "b")
    alter_views(world, lambda status: replace(status, problems=(STALLED,)))
    world["b"].failures["submit_action"] = [HostError("busy")] * is_stuck
    with pytest.raises(HostError, match=STALLED.what):
        trial.verify_leadership()
    assert (world.leader, world.time) == (leader, LEADER_TRIAL_S + FAULT_GRACE_S + extra_s)


def test_leader_under_which_no_games_arrive_fails(world):
    trial = start_trial(world, "a")
    for name in "xyz":
        world[name].defects.add("hung jobs")
    with pytest.raises(HostError):
        trial.verify_leadership()
    assert world.time == TIMEOUT_S + LEADER_TRIAL_S


@pytest.mark.parametrize("changes", [{"voter_quorum_ok": False}, {"problems": (STALLED,)}])
def test_final_check_rejects_a_broken_cluster_of_healthy_nodes(world, changes):
    before = world.describe(world["a"])
    alter_views(world, lambda status: replace(status, **changes))
    with pytest.raises(HostError):
        canary.verify_cluster(world.open_fleet(), {}, before, TIMEOUT_S)
    assert world.time == FAULT_GRACE_S


@pytest.mark.parametrize(("field", "usable"), [("pid", "yz"), ("paused_until", "xyz")])
def test_final_check_fails_a_crashed_worker_but_not_a_slow_one(world, field, usable):
    fleet = world.open_fleet()
    trials = {host: start_trial(world, host, fleet) for host in "xyz"}
    setattr(world["x"], field, 999)
    canary.verify_cluster(fleet, trials, None, TIMEOUT_S)
    assert fleet.usable(trials) == list(usable)


def test_release_without_a_known_answer_check_is_reported(world):
    world["x"].defects.add("no check")
    canary.check_answers(world.open_fleet(), "x", "old")
    assert "no check" in world.log[-1]
