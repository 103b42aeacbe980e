"""The policy's decisions in single situations. The simulation covers their combinations."""

import pytest
from msgspec.structs import replace

from ringrift.deploy.capacity.backend import Instance
from ringrift.deploy.capacity.cluster import build_snapshot
from ringrift.deploy.capacity.gpu_requests import requests_gpus
from ringrift.deploy.capacity.ledger import Launch, Ledger, create_ledger
from ringrift.deploy.capacity.policy import ClusterSnapshot, Plan, Worker, plan_round
from ringrift.deploy.capacity.pool import Budget, DstackSettings, Pool, SlurmSettings
from ringrift.wire.views import PeerView
from tests.support import dashboard

HOUR = 3_600
POOL = Pool(name="gpu", target=1, budget=Budget(max_price=2, hourly=10, total=1_000))
EMPTY = create_ledger("gpu", 1)
NAME = EMPTY.build_name(1)
LAUNCH = Launch(name=NAME, launched_at=0, duration_s=12 * HOUR, overhead_s=HOUR, price=2, since=0)
ONE = EMPTY.with_launch(LAUNCH)
RUNNING = Instance(NAME, "running", 60)


def cluster(*, paused: bool = False, **worker: object) -> ClusterSnapshot:
    fields = {"node": "n-1", "is_voter": False, "is_alive": True, "is_busy": True, "mode": "active"}
    return ClusterSnapshot("c", {NAME: Worker(**fields | worker)}, paused)


NO_WORKERS = ClusterSnapshot("c", {}, False)


def plan(
    ledger: Ledger, *instances: Instance, seen=NO_WORKERS, now: float = 0, **changes: object
) -> Plan:
    return plan_round(replace(POOL, **changes), ledger, instances, seen, overhead_s=HOUR, now=now)


@pytest.mark.parametrize(
    ("budget", "hours", "hold"),
    [
        (None, [12, 12, 12], None),
        (Budget(max_price=0.1, hourly=0.3, total=100), [12, 12, 12], None),
        (Budget(max_price=2, hourly=5, total=1_000), [12, 12], "hourly_budget"),
        (Budget(max_price=2, hourly=10, total=18), [2, 2, 2], None),
        (Budget(max_price=2, hourly=10, total=8), [1, 1], "total_budget"),
        (Budget(max_price=2, hourly=10, total=2), [], "total_budget"),
    ],
)
def test_launches_share_the_budget(budget: Budget | None, hours: list[int], hold: str) -> None:
    result = plan(EMPTY, target=3, budget=budget)
    assert (list(result.durations_s), result.hold) == ([h * HOUR for h in hours], hold)


@pytest.mark.parametrize(
    ("seen", "hold"), [(None, "cluster_unavailable"), (cluster(paused=True), "paused")]
)
def test_nothing_is_launched_for_a_cluster_that_cannot_use_it(seen, hold: str) -> None:
    result = plan(EMPTY, seen=seen)
    assert (result.durations_s, result.hold) == ((), hold)


def test_surplus_worker_is_stopped_only_after_its_drain() -> None:
    first = plan(ONE, RUNNING, seen=cluster(), target=0)
    assert (len(first.drain), first.stop) == (1, ())
    for seen in (cluster(mode="draining", is_busy=False), None):
        waiting = plan(first.ledger, RUNNING, seen=seen, target=0, now=HOUR)
        assert waiting.drain == waiting.stop == ()
    assert plan(first.ledger, RUNNING, seen=cluster(mode="drained"), target=0).stop


def test_queued_job_is_removed_before_a_busy_worker() -> None:
    older = replace(LAUNCH, name=EMPTY.build_name(2), launched_at=-1)
    queued = Instance(older.name, "queued", 0)
    result = plan(ONE.with_launch(older), RUNNING, queued, seen=cluster())
    assert ([each.name for each in result.stop], result.drain) == ([older.name], ())


def test_preempted_worker_is_replaced_and_charged_for_its_time() -> None:
    ledger = plan(ONE, RUNNING, seen=cluster()).ledger
    result = plan(ledger, Instance(NAME, "ended", HOUR, price=1.5), now=HOUR)
    assert len(result.durations_s) == 1
    assert (result.ledger.committed, result.ledger.rate) == (1.5, 0)


def test_hung_worker_is_replaced_after_the_timeout() -> None:
    ledger = plan(ONE, RUNNING, seen=cluster()).ledger
    ledger = plan(ledger, RUNNING, seen=cluster(is_alive=False), now=100).ledger
    assert not plan(ledger, RUNNING, seen=cluster(is_alive=False), now=699).stop
    result = plan(ledger, RUNNING, seen=cluster(is_alive=False), now=700)
    assert (result.stop[0].reason, len(result.durations_s)) == ("silent", 1)


def test_cluster_outage_does_not_count_as_a_hung_worker() -> None:
    ledger = plan(ONE, RUNNING, seen=cluster(is_alive=False)).ledger
    ledger = plan(ledger, RUNNING, seen=None, now=HOUR).ledger
    assert not plan(ledger, RUNNING, seen=cluster(is_alive=False), now=HOUR + 30).stop


@pytest.mark.parametrize(("paused", "hold"), [(True, "paused"), (False, "backoff")])
def test_idle_worker_is_drained_and_not_replaced_immediately(paused: bool, hold: str) -> None:
    idle = cluster(is_busy=False, paused=paused)
    result = plan(plan(ONE, RUNNING, seen=idle).ledger, RUNNING, seen=idle, now=900)
    assert (result.drain[0].reason, result.stop, result.hold) == ("idle", (), hold)


def test_failed_start_backs_off_and_retries_with_one_worker() -> None:
    failed = plan(ONE, Instance(NAME, "running", 1_800), now=1_800, target=3)
    assert (failed.stop[0].reason, failed.hold) == ("not_joined", "backoff")
    assert len(plan(failed.ledger, now=1_860, target=3).durations_s) == 1
    recovered = plan(replace(ONE, failures=5), RUNNING, seen=cluster(), target=3)
    assert len(recovered.durations_s) == 2


@pytest.mark.parametrize(("booted_s", "limit_s"), [(1_500, 3_300), (9_000, 5_400)])
def test_join_timeout_excludes_provisioning_within_the_overhead(booted_s: int, limit_s: int):
    ledger = replace(ONE, launches=(replace(ONE.launches[0], overhead_s=HOUR),))
    for now in range(300, 9_000, 300):
        instance = Instance(NAME, "running", now, is_provisioning=now <= booted_s)
        result = plan(ledger, instance, now=now)
        ledger = result.ledger
        if result.stop:
            break
    assert (now, result.stop[0].reason) == (limit_s, "not_joined")


def test_worker_is_drained_before_its_time_limit() -> None:
    result = plan(ONE, Instance(NAME, "running", 12 * HOUR - 300), seen=cluster())
    assert (result.drain[0].reason, result.stop, len(result.durations_s)) == ("time_limit", (), 1)


@pytest.mark.parametrize(("hourly", "total"), [(1, 1_000), (10, 0.1)])
def test_lowered_budget_retires_workers(hourly: float, total: float) -> None:
    budget = Budget(max_price=1, hourly=hourly, total=total)
    assert plan(ONE, RUNNING, seen=cluster(), budget=budget).drain[0].reason == "budget"


def test_new_budget_covers_running_workers() -> None:
    unpriced = EMPTY.with_launch(replace(LAUNCH, price=None))
    assert plan(unpriced, RUNNING, seen=cluster()).ledger.committed == 26


def test_voter_is_never_drained_or_stopped() -> None:
    overdue = Instance(NAME, "running", 13 * HOUR)
    ledger = ONE
    for now, seen in enumerate(
        (cluster(is_voter=True), cluster(is_voter=True, is_alive=False), None)
    ):
        result = plan(ledger, overdue, seen=seen, target=0, now=now * HOUR)
        assert result.drain == result.stop == ()
        ledger = result.ledger


def test_own_instance_that_a_restored_ledger_lacks_is_retired() -> None:
    assert plan(EMPTY, RUNNING, seen=cluster()).drain[0].reason == "untracked"


def test_instances_of_another_ledger_are_left_alone_and_block_launches() -> None:
    result = plan(create_ledger("gpu", 2), RUNNING, seen=cluster())
    assert (result.ledger.launches, result.durations_s, result.hold) == ((), (), "other_ledger")


def on_dstack(gpu: object) -> dict[str, object]:
    return {"dstack": DstackSettings(url="http://127.0.0.1:1", task={"resources": {"gpu": gpu}})}


def on_slurm(*options: str) -> dict[str, object]:
    return {"slurm": SlurmSettings(directory="/shared", options=options)}


@pytest.mark.parametrize("has_worked", [False, True])
def test_gpu_worker_on_its_cpu_is_retired_as_a_failed_launch(has_worked: bool) -> None:
    ledger = replace(EMPTY.with_launch(replace(LAUNCH, has_worked=has_worked)), failures=2)
    result = plan(ledger, RUNNING, seen=cluster(has_gpu=False), **on_dstack("H100:1"))
    assert (result.drain[0].reason, result.ledger.failures, result.hold) == ("no_gpu", 3, "backoff")
    drained = cluster(has_gpu=False, mode="drained")
    result = plan(result.ledger, RUNNING, seen=drained, **on_dstack("H100:1"))
    assert (len(result.stop), result.ledger.failures) == (1, 3)


@pytest.mark.parametrize(("has_gpu", "gpu"), [(True, 1), (None, 1), (False, 0)])
def test_worker_is_kept_unless_it_wastes_a_gpu(has_gpu: bool | None, gpu: int) -> None:
    assert not plan(ONE, RUNNING, seen=cluster(has_gpu=has_gpu), **on_dstack(gpu)).drain


@pytest.mark.parametrize(
    ("fields", "expected"),
    [
        *((on_dstack(gpu), True) for gpu in ("H100", "24GB..:1..2", 2, {"name": "A100"})),
        *((on_dstack(gpu), False) for gpu in (None, "0..", "A10:0..1", {"count": {"max": 1}})),
        (on_dstack(1) | {"env": {"CUDA_VISIBLE_DEVICES": ""}}, False),
        *((on_slurm(each), True) for each in ("--gpus=1", "--gres=tmp:9,gpu:a100:10")),
        *((on_slurm(each), False) for each in ("--partition=gpu", "--gpus-per-node=0")),
    ],
)
def test_gpu_pool_is_recognized_by_its_requests(fields: dict[str, object], expected: bool) -> None:
    assert requests_gpus(replace(POOL, **fields)) == expected


def test_snapshot_reports_whether_a_worker_can_use_a_gpu() -> None:
    member = replace(dashboard.STATUS.members[0], instance_id=NAME)
    peer = PeerView(member.id, member.name, "follower", 1, 0, has_gpu=False)
    status = replace(dashboard.STATUS, members=(member,), peers={member.id: peer})
    assert build_snapshot(status).workers[NAME].has_gpu is False
