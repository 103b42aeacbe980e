"""The worker pool's time shares, queue and restarts, in virtual time."""

from contextlib import asynccontextmanager

import pytest
import trio
import trio.testing

from ringrift.registry.errors import ModelReferenceError, ModelUnavailableError
from ringrift.serve.messages import Limits, ModelIdentity
from ringrift.serve.pool import LOAD_TIMEOUT_S, MAX_WAIT_S, UnavailableError, WorkerPool
from ringrift.serve.tasks import AnswerRequest, LoadModel, Reply
from ringrift.serve.worker_process import WorkerError

LIMIT_S = 3.0
OVERHEAD_S = 0.02


class FakeWorker:
    """Uses all of its time, and replies with its model and that time. Some bodies are faults."""

    def __init__(self):
        self.model = None
        self.exited = trio.Event()
        self.evaluation = trio.CancelScope()

    async def run(self, task):
        if isinstance(task, LoadModel):
            await trio.sleep(1e6 if task.content == b"hang" else 0.2)
            if task.content == b"crash":
                raise WorkerError("crashed")
            if task.content == b"damaged":
                return Reply(422, b"damaged")
            self.model = task.content
            return Reply(200)
        if task.body == b"crash":
            raise WorkerError("crashed")
        if task.is_evaluation:
            with trio.CancelScope() as self.evaluation:
                await trio.sleep(0.5)
            return Reply(200, task.body)
        await trio.sleep(1e6 if task.body == b"hang" else task.time_limit_s + OVERHEAD_S)
        return Reply(200, b"%s %f" % (self.model, task.time_limit_s))

    def interrupt_evaluation(self):
        self.evaluation.cancel()

    async def wait_for_exit(self):
        await self.exited.wait()
        return WorkerError("killed")


class Harness:
    def __init__(self, size, max_queue=64):
        self.workers, self.can_start = [], True
        self.pool = WorkerPool(
            size, Limits(2, 2, max_queue, time_limit_s=LIMIT_S), self.open_worker
        )

    @asynccontextmanager
    async def open_worker(self):
        if not self.can_start:
            raise WorkerError("cannot start")
        self.workers.append(FakeWorker())
        yield self.workers[-1]

    async def load(self, content):
        await self.pool.load(LoadModel(ModelIdentity("hex8_2p", "", None), "file", content))

    async def ask(self, body=b"", abandoned=trio.sleep_forever):
        reply = await self.pool.answer(AnswerRequest("move", body), abandoned)
        return reply and reply.body.split()


async def start(nursery, size=2, max_queue=64):
    harness = Harness(size, max_queue)
    nursery.start_soon(harness.pool.run)
    assert harness.pool.health == "loading"
    await harness.load(b"first")
    harness.pool.is_loaded = True
    await trio.sleep(1)
    return harness


@pytest.mark.extended
@pytest.mark.parametrize("clients", [1, 2, 16, 60])
async def test_budget_shrinks_so_that_every_request_meets_the_limit(
    nursery, autojump_clock, clients
):
    harness, latencies, shares = await start(nursery), [], []

    async def play():
        for _ in range(20):
            started = trio.current_time()
            shares.append(float((await harness.ask())[1]))
            latencies.append(trio.current_time() - started)
            assert harness.pool.health == "healthy"

    async with trio.open_nursery() as players:
        for _ in range(clients):
            players.start_soon(play)
    assert max(latencies) <= LIMIT_S + OVERHEAD_S * (1 + clients / 2)
    fair_s = LIMIT_S * min(1, 2 / clients)
    assert sorted(shares)[len(shares) // 2] >= fair_s - 2 * OVERHEAD_S


async def test_new_model_answers_every_request_that_starts_after_it_is_checked(
    nursery, autojump_clock
):
    harness = await start(nursery)
    with pytest.raises(ModelReferenceError, match="damaged"):
        await harness.load(b"damaged")
    assert (await harness.ask())[0] == b"first"
    await harness.load(b"second")
    models = []

    async def ask():
        models.append((await harness.ask())[0])

    async with trio.open_nursery() as requests:
        for _ in range(4):
            requests.start_soon(ask)
    assert models == [b"second"] * 4


@pytest.mark.parametrize("fault", [b"crash", b"hang"])
async def test_failed_worker_costs_one_request_and_is_replaced(nursery, autojump_clock, fault):
    harness = await start(nursery, size=1)
    started = trio.current_time()
    with pytest.raises(UnavailableError) as raised:
        await harness.ask(fault)
    assert (raised.value.code, trio.current_time() - started < 30) == ("no_worker", True)
    assert (await harness.ask())[0] == b"first"
    assert (len(harness.workers), harness.pool.health) == (2, "healthy")


async def test_hung_worker_makes_the_server_unhealthy(nursery, autojump_clock):
    harness = await start(nursery, size=1)

    async def ask():
        with pytest.raises(UnavailableError):
            await harness.ask(b"hang")

    nursery.start_soon(ask)
    await trio.sleep(2 * LIMIT_S)
    assert harness.pool.health == "slow"


async def test_requests_expire_while_no_worker_can_start(nursery, autojump_clock):
    harness = await start(nursery, size=1)
    harness.can_start = False
    harness.workers[0].exited.set()
    await trio.testing.wait_all_tasks_blocked()
    assert harness.pool.health == "no_worker"
    with trio.fail_after(LIMIT_S + MAX_WAIT_S + 1), pytest.raises(UnavailableError):
        await harness.ask()
    assert harness.pool.waiting == 0


async def test_startup_fails_if_no_worker_can_start(nursery, autojump_clock):
    harness = Harness(2)
    harness.can_start = False
    nursery.start_soon(harness.pool.run)
    with pytest.raises(ModelUnavailableError, match="cannot start"):
        await harness.load(b"first")


async def test_abandoned_request_leaves_the_queue_without_a_search(nursery, autojump_clock):
    harness = await start(nursery, size=1)
    nursery.start_soon(harness.ask)
    await trio.testing.wait_all_tasks_blocked()
    assert await harness.ask(b"crash", lambda: trio.sleep(1)) is None
    await trio.sleep(2 * LIMIT_S)
    assert (harness.pool.waiting, len(harness.workers)) == (0, 1)


@pytest.mark.parametrize("fault", [b"crash", b"hang"])
async def test_load_that_stops_its_worker_may_be_retried(nursery, autojump_clock, fault):
    harness = await start(nursery, size=1)
    with trio.fail_after(LOAD_TIMEOUT_S + 1), pytest.raises(ModelUnavailableError):
        await harness.load(fault)
    assert (await harness.ask())[0] == b"first"
    await harness.load(b"second")
    assert ((await harness.ask())[0], harness.pool.restarts) == (b"second", 1)


async def submit(nursery, harness, outcomes, operation, name):
    async def answer():
        try:
            await harness.pool.answer(AnswerRequest(operation, name.encode()), trio.sleep_forever)
            outcomes.append(name)
        except UnavailableError as error:
            outcomes.append(f"{name} {error.code}")

    nursery.start_soon(answer)
    await trio.testing.wait_all_tasks_blocked()


async def test_move_interrupts_and_displaces_evaluations(nursery, autojump_clock):
    harness, outcomes = await start(nursery, size=1, max_queue=2), []
    for name in "abcd":
        await submit(nursery, harness, outcomes, "web_evaluation", name)
    assert (outcomes, harness.pool.health) == (["b queue_full"], "healthy")
    started = trio.current_time()
    assert float((await harness.ask())[1]) == LIMIT_S
    assert trio.current_time() - started == pytest.approx(LIMIT_S + OVERHEAD_S)
    assert sorted(outcomes[1:3]) == ["a", "c queue_full"]
    await trio.sleep(1)
    assert outcomes[3:] == ["d"]


async def test_evaluation_expires_behind_moves(nursery, autojump_clock):
    harness, outcomes = await start(nursery, size=1), []

    async def play():
        while True:
            await harness.ask()

    for _ in range(2):
        nursery.start_soon(play)
    await trio.sleep(1)
    await submit(nursery, harness, outcomes, "web_evaluation", "evaluation")
    await trio.sleep(2 * LIMIT_S)
    assert outcomes == ["evaluation queue_full"]


async def test_evaluation_is_not_interrupted_while_a_worker_is_idle(nursery, autojump_clock):
    harness, outcomes = await start(nursery), []
    await submit(nursery, harness, outcomes, "web_evaluation", "evaluation")
    await submit(nursery, harness, outcomes, "web_move", "move")
    assert outcomes == []
    await trio.sleep(2 * LIMIT_S)
    assert outcomes == ["evaluation", "move"]
