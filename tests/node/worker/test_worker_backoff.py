"""What fails again and again rests, and keeps nothing else from being done."""

from pathlib import Path

import trio
from cluster_support import training
from replacing import ConstantPatcher

from ringrift.node.runtime.circuits import BackoffPolicy
from ringrift.node.state.commands import CompleteWork, FailWork, ReturnWork
from ringrift.node.state.work import SelfplayOutcome
from ringrift.node.worker.worker import UNHEALTHY_THRESHOLD
from tests.node.worker.test_worker import site


async def test_children_that_cannot_live_are_not_started_over_and_over(tmp_path: Path) -> None:
    async with site(tmp_path) as here:
        for _ in range(20):
            await here.queue(max_attempts=1)
        async with here.working(here.worker("crash", 0.0)):
            await here.until(lambda: not here.record.healthy)
            assert here.runs == UNHEALTHY_THRESHOLD
            assert "selfplay failed 3 times in a row, the next try is" in here.record.reason
            assert "out of coffee" in here.record.reason
            await trio.sleep(1)
            assert here.runs == UNHEALTHY_THRESHOLD


async def test_what_failed_is_tried_by_one_child_before_the_others_follow(
    tmp_path: Path, bounds: ConstantPatcher
) -> None:
    bounds(FAILING=BackoffPolicy(max_delays_s=(0.3,), first_s=0.3))
    async with site(tmp_path) as here:
        for _ in range(20):
            await here.queue(max_attempts=1)
        async with here.working(here.worker("crash", 0.0, slots=3)):
            await here.until(lambda: here.runs == 3)  # at first there is nothing against all three
            for tries in range(4, 7):
                await here.until(lambda tries=tries: here.runs == tries)


async def test_selfplay_that_failed_lets_a_fit_go_first(
    tmp_path: Path, bounds: ConstantPatcher
) -> None:
    bounds(FAILING=BackoffPolicy(max_delays_s=(0.05,), first_s=0.05))
    async with site(tmp_path) as here:
        item = await here.queue(games=4)
        worker = here.worker("good", 0.5)
        async with here.working(worker):
            await here.until(lambda: here.item(item).state == "completed")
            worker.record_result("selfplay", FailWork(item=item, claim=1, reason="bad luck"))
            await trio.sleep(0.06)
            (shard,) = here.state.shards.rows
            game = await here.queue(games=100_000)
            fit = await here.add(training((shard,)), priority=100)
            await here.until(lambda: here.item(fit).state == "completed")
            await here.until(lambda: here.item(game).state == "claimed")
        assert here.runs <= 4  # the games may have begun before there was a fit


async def test_a_child_that_finishes_makes_up_for_those_that_failed(
    tmp_path: Path, bounds: ConstantPatcher
) -> None:
    bounds(FAILING=BackoffPolicy(max_delays_s=(0.05,), first_s=0.05))
    async with site(tmp_path) as here:
        item = await here.queue()
        worker = here.worker("good", 0.0)
        for _ in range(UNHEALTHY_THRESHOLD):
            worker.record_result("selfplay", FailWork(item=item, claim=1, reason="bad luck"))
            await trio.sleep(0.06)
        worker.record_result(
            "selfplay", ReturnWork(item=item, claim=1, reason="a drain says nothing")
        )
        async with here.working(worker):
            await here.until(lambda: not here.record.healthy)
            worker.record_result(
                "selfplay", CompleteWork(item=item, claim=1, outcome=SelfplayOutcome(8, 8, 1.0))
            )
            await here.until(lambda: here.item(item).state == "completed")
            assert here.record.healthy
