"""A kind of work that keeps failing backs off without blocking other kinds."""

from pathlib import Path

import pytest
import trio

from ringrift.cluster.circuits import BackoffPolicy
from ringrift.cluster.state.commands import CompleteWork, FailWork, ReturnWork
from ringrift.cluster.state.work import SelfplayOutcome
from ringrift.node.worker.worker import UNHEALTHY_THRESHOLD
from tests.support.cluster.state.cluster import training
from tests.support.node.worker.harness import open_node
from tests.support.replacing import ConstantPatcher
from tests.support.waiting import sleep_until

pytestmark = pytest.mark.extended


async def test_crashing_jobs_back_off(tmp_path: Path) -> None:
    async with open_node(tmp_path) as node:
        for _ in range(20):
            await node.queue(max_attempts=1)
        async with node.run_worker(node.worker("crash", 0.0)):
            await sleep_until(lambda: not node.record.healthy)
            assert node.runs == UNHEALTHY_THRESHOLD
            assert "selfplay failed 3" in node.record.reason
            assert "simulated crash" in node.record.reason
            await trio.sleep(1)
            assert node.runs == UNHEALTHY_THRESHOLD


async def test_half_open_breaker_allows_one_trial_job(
    tmp_path: Path, bounds: ConstantPatcher
) -> None:
    bounds(
        "ringrift.node.worker.worker", JOB_BACKOFF=BackoffPolicy(max_delays_s=(0.3,), first_s=0.3)
    )
    async with open_node(tmp_path) as node:
        for _ in range(20):
            await node.queue(max_attempts=1)
        async with node.run_worker(node.worker("crash", 0.0, slots=3)):
            await sleep_until(lambda: node.runs == 3)  # The breaker starts closed.
            for tries in range(4, 7):
                await sleep_until(lambda tries=tries: node.runs == tries)


async def test_training_runs_before_selfplay_trial(tmp_path: Path, bounds: ConstantPatcher) -> None:
    bounds(
        "ringrift.node.worker.worker", JOB_BACKOFF=BackoffPolicy(max_delays_s=(0.05,), first_s=0.05)
    )
    async with open_node(tmp_path) as node:
        item = await node.queue(games=4)
        worker = node.worker("good", 0.5)
        async with node.run_worker(worker):
            await sleep_until(lambda: node.item(item).state == "completed")
            worker.record_result(
                node.item(item), FailWork(item=item, claim=1, reason="injected failure")
            )
            await trio.sleep(0.06)
            (shard,) = node.state.shards.rows
            game = await node.queue(games=100_000)
            training_item = await node.add(training((shard,)), priority=100)
            await sleep_until(lambda: node.item(training_item).state == "completed")
            await sleep_until(lambda: node.item(game).state == "claimed")
        assert node.runs <= 4  # Self-play may have started before training was queued.


async def test_successful_job_resets_failure_count(tmp_path: Path, bounds: ConstantPatcher) -> None:
    bounds(
        "ringrift.node.worker.worker", JOB_BACKOFF=BackoffPolicy(max_delays_s=(0.05,), first_s=0.05)
    )
    async with open_node(tmp_path) as node:
        item = await node.queue()
        worker = node.worker("good", 0.0)
        for _ in range(UNHEALTHY_THRESHOLD):
            worker.record_result(
                node.item(item), FailWork(item=item, claim=1, reason="injected failure")
            )
            await trio.sleep(0.06)
        worker.record_result(node.item(item), ReturnWork(item=item, claim=1, reason="draining"))
        async with node.run_worker(worker):
            await sleep_until(lambda: not node.record.healthy)
            worker.record_result(
                node.item(item),
                CompleteWork(item=item, claim=1, outcome=SelfplayOutcome(8, 8, 1.0)),
            )
            await sleep_until(lambda: node.item(item).state == "completed")
            assert node.record.healthy
