"""Which observations let a rollout continue, make it wait, or stop it."""

import pytest
from msgspec.structs import replace

from ringrift.deploy import node_health as health
from ringrift.deploy.host import HostState
from ringrift.wire.views import CircuitView, LoopView, ProblemView, ProgressView
from tests.support.deploy.fake_fleet import World, change_node

WORLD = World.deployed()
WORKER = LoopView("worker", "running", True, "running", None, None, 1, 0, 0)
STATUS = replace(WORLD.describe(WORLD["x"]), loops=(WORKER,))
"""The view of worker x, which has a job but no accepted result yet."""
IDLE = change_node(STATUS, "x", items=0)
QUARANTINED = change_node(STATUS, "x", quarantined=True)
PAUSED = replace(STATUS, configs=(replace(STATUS.configs[0], mode="paused"),))
PROBLEM = ProblemView("stalled", "problem", "what", "because", subject="cluster")


def classify(shortfall: health.Shortfall | None) -> str:
    if shortfall is None:
        return "pass"
    flags = [name for name in ("final", "fault", "slow") if getattr(shortfall, f"is_{name}")]
    return "+".join(flags) or "wait"


def with_loop(**changes):
    return replace(STATUS, loops=(replace(WORKER, **changes),))


def with_breaker(name: str, failures: int = 1):
    return replace(STATUS, circuits=(CircuitView(name, "open", failures, 0, 0, "KeyError"),))


def with_job(progress_age_s: float | None = 1.0, **changes):
    progress = progress_age_s and ProgressView(1, 9, "steps", None, progress_age_s)
    return replace(STATUS, work=(replace(STATUS.work[0], progress=progress, **changes),))


def with_config(**changes):
    return replace(STATUS, configs=(*STATUS.configs, replace(STATUS.configs[0], **changes)))


UNHEALTHY = with_loop(healthy=False)
NODE_CASES = {
    "healthy": (STATUS, STATUS, "pass"),
    "silent": (STATUS, None, "wait"),
    "catching up": (STATUS, replace(STATUS, readiness="catching_up"), "wait"),
    "restarted": (STATUS, replace(STATUS, pid=99), "final"),
    "quarantined": (STATUS, QUARANTINED, "final"),
    "quarantined without a baseline": (None, QUARANTINED, "final"),
    "already quarantined": (QUARANTINED, QUARANTINED, "pass"),
    "peer quarantined": (STATUS, change_node(STATUS, "y", quarantined=True), "pass"),
    "jobs fail": (STATUS, with_breaker("training"), "final"),
    "jobs failed before": (with_breaker("training"), with_breaker("training:hex8_2p"), "pass"),
    "jobs recovered": (STATUS, with_breaker("training", 0), "pass"),
    "download fails": (STATUS, with_breaker("fetch:y"), "pass"),
    "loop failed once": (STATUS, with_loop(failures=1), "pass"),
    "loop keeps failing": (STATUS, with_loop(failures=2), "final"),
    "loop failed before": (with_loop(failures=2), with_loop(failures=5), "pass"),
    "loop starting": (STATUS, with_loop(state="starting"), "wait"),
    "loop unhealthy": (STATUS, UNHEALTHY, "fault"),
    "loop unhealthy before": (UNHEALTHY, UNHEALTHY, "pass"),
    "also on an unchanged node": (
        STATUS,
        change_node(UNHEALTHY, "a", sick_loops=("worker",)),
        "pass",
    ),
    "also on a changed node": (
        STATUS,
        change_node(UNHEALTHY, "y", sick_loops=("worker",)),
        "fault",
    ),
    "also on a dead node": (
        STATUS,
        change_node(UNHEALTHY, "a", sick_loops=("worker",), alive=False),
        "fault",
    ),
}


@pytest.mark.parametrize(("before", "now", "expected"), NODE_CASES.values(), ids=NODE_CASES)
def test_only_new_faults_count_against_a_node(before, now, expected):
    state = HostState(service="running", status=now)
    assert classify(health.check_node(before, state, STATUS.pid, ["y"])) == expected


def test_exited_node_is_not_waited_for():
    assert classify(health.check_node(STATUS, HostState(service="failed"), 1, ())) == "final"


@pytest.mark.parametrize(
    ("runs_before", "runs", "leader", "expected"),
    [
        (1, 20, "a", "pass"),
        (1, 21, "a", "fault"),
        (50, 50, "a", "pass"),
        (50, 51, "a", "fault"),
        (0, 99, "a", "pass"),
        (1, 99, "x", "pass"),
    ],
)
def test_loop_spins_only_if_it_is_fast_and_much_faster(runs_before, runs, leader, expected):
    before = replace(with_loop(runs=runs_before), uptime_s=100)
    now = replace(with_loop(runs=runs), uptime_s=1, leader_id=leader)
    assert classify(health.check_loop_rates(before, now)) == expected


WORK_CASES = {
    "no result": (STATUS, STATUS, "wait"),
    "games accepted": (STATUS, with_loop(figures={"shards": 1}), "pass"),
    "job completed": (STATUS, with_loop(figures={"completed": 1}), "pass"),
    "no worker": (STATUS, with_loop(name="other"), "pass"),
    "quarantined": (STATUS, QUARANTINED, "pass"),
    "draining": (STATUS, change_node(STATUS, "x", mode="draining"), "pass"),
    "paused": (STATUS, PAUSED, "pass"),
    "stopped claiming": (STATUS, IDLE, "wait"),
    "idle without a baseline": (None, IDLE, "wait"),
    "blocked before": (IDLE, IDLE, "pass"),
    "just started before": (replace(IDLE, uptime_s=health.SETTLED_UPTIME_S), IDLE, "wait"),
    "unblocked": (IDLE, STATUS, "wait"),
    "idle trainer": (STATUS, change_node(IDLE, "x", kinds=("training",)), "pass"),
    "short job": (STATUS, with_job(), "wait"),
    "large board": (STATUS, with_job(config="square19_2p"), "slow"),
    "training": (STATUS, with_job(kind="training"), "slow"),
    "hung training": (STATUS, with_job(health.MAX_PROGRESS_AGE_S, kind="training"), "wait"),
    "silent training": (STATUS, with_job(None, kind="training"), "wait"),
    "failed training": (STATUS, with_job(kind="training", state="failed"), "wait"),
    "training elsewhere": (STATUS, with_job(kind="training", node="y"), "wait"),
}


@pytest.mark.parametrize(("before", "now", "expected"), WORK_CASES.values(), ids=WORK_CASES)
def test_canary_must_deliver_a_result_if_it_can(before, now, expected):
    assert classify(health.check_work(before, now)) == expected


GAME_CASES = {
    "no games": (STATUS, "wait"),
    "first game": (with_config(name="hex8_3p", games=1), "pass"),
    "paused": (PAUSED, "pass"),
    "player died": (change_node(STATUS, "x", alive=False), "pass"),
    "player drains": (change_node(STATUS, "x", mode="draining"), "pass"),
    "player quarantined": (QUARANTINED, "pass"),
    "player only trains": (change_node(STATUS, "x", kinds=("training",)), "pass"),
    "training": (with_job(kind="training"), "slow"),
    "training queued": (with_job(kind="training", state="pending"), "wait"),
    "large board": (with_config(name="square19_2p"), "slow"),
    "large board paused": (with_config(name="square19_2p", mode="paused"), "wait"),
}


@pytest.mark.parametrize(("now", "expected"), GAME_CASES.values(), ids=GAME_CASES)
def test_games_are_required_while_an_earlier_player_can_play(now, expected):
    before = change_node(STATUS, "y", items=0)
    assert classify(health.check_games(before, before, now)) == expected


@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({}, "fault"),
        ({"subject": "work"}, "fault"),
        ({"subject": "node"}, "pass"),
        ({"severity": "warning"}, "pass"),
        ({"kind": "known"}, "pass"),
        ({"kind": "watch_locked"}, "pass"),
    ],
)
def test_only_a_new_problem_of_the_cluster_counts(changes, expected):
    before = replace(STATUS, problems=(replace(PROBLEM, kind="known"),))
    now = replace(STATUS, problems=(replace(PROBLEM, **changes),))
    assert classify(health.check_problems(before, now)) == expected


def test_leader_must_run_every_controller():
    assert classify(health.check_controllers(with_loop(reason=health.FOLLOWER_REASON))) == "wait"


def test_failures_of_dead_nodes_and_of_new_items_are_not_blamed_on_the_leader():
    failed = [replace(item, state="failed", error="lost") for item in STATUS.work]
    now = replace(STATUS, work=(replace(failed[0], id=99), *failed))
    assert health.find_failed_attempts(STATUS, change_node(now, "y", alive=False)) == {"x": "lost"}
    assert health.find_failed_attempts(now, now) == {}


@pytest.mark.parametrize(("failed", "expected"), [("x", "final"), ("y", "pass")])
def test_only_healthy_working_nodes_count_in_a_leader_trial(failed, expected):
    unhealthy = replace(STATUS, problems=(replace(PROBLEM, subject="node", about="y"),))
    finished = replace(STATUS, work=(STATUS.work[0], replace(STATUS.work[1], state="completed")))
    for before, start in (unhealthy, STATUS), (STATUS, finished):
        assert classify(health.check_attempts(before, start, {failed: "lost"})) == expected
