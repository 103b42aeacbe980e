"""Queue requests for the workers, share the time limit among them, and restart failed workers."""

import math
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field

import structlog
import trio
from msgspec.structs import replace

from ringrift.base.backoff import compute_backoff_s
from ringrift.registry.errors import ModelReferenceError, ModelUnavailableError
from ringrift.serve.messages import Limits
from ringrift.serve.tasks import AnswerRequest, LoadModel, Reply, Task
from ringrift.serve.worker_process import Worker, WorkerError

MAX_WAIT_S = 15.0
"""How long past its time limit a request waits for a worker. One takes about 10 s to restart."""
HUNG_AFTER_S = 10.0
"""How long past its time limit a worker may take. With `MAX_WAIT_S`, the game's 30 s are met."""
LATE_AFTER_S = 2.0
"""How long past its time limit a request may remain unanswered while the server is healthy."""
LOAD_TIMEOUT_S = 120.0
"""How long a model may take to load. A new architecture can need kernels to be compiled."""
FIRST_LOAD_TIMEOUT_S = 900.0
"""The same for a worker's first model, which may compile the whole engine on a busy machine."""
_FIRST_RESTART_DELAY_S = 0.1
_MAX_RESTART_DELAY_S = 30.0

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")


class UnavailableError(Exception):
    """No worker answered a request.

    Attributes:
        code: `loading`, `queue_full` or `no_worker`.
        retry_after_s: An estimate of when a worker will be available.
    """

    def __init__(self, code: str, message: str, retry_after_s: int = 1) -> None:
        super().__init__(message)
        self.code = code
        self.retry_after_s = retry_after_s


@dataclass(eq=False)
class _Job:
    task: Task
    arrived_at: float
    done: trio.Event = field(default_factory=trio.Event)
    outcome: Reply | WorkerError | UnavailableError | None = None

    @property
    def is_evaluation(self) -> bool:
        return isinstance(self.task, AnswerRequest) and self.task.is_evaluation

    @property
    def is_move(self) -> bool:
        return isinstance(self.task, AnswerRequest) and not self.task.is_evaluation


def share_time_s(limit_s: float, waited_s: float, workers: int, requests: int) -> float:
    """Return the search time of one of `requests` requests that share `workers` workers.

    If every request takes this share, the last one in the queue is still answered within the limit.
    """
    return max(0.0, min(limit_s - waited_s, limit_s * workers / max(workers, requests)))


class WorkerPool:
    """Workers that all hold the current models, and take requests in order of arrival.

    Evaluations yield to moves: they start only if no move is waiting, end early if a move finds no
    free worker, and are the first to be dropped from a full queue.

    Args:
        size: The number of workers.
        limits: The time limit and the length of the queue.
        open_worker: Starts a worker.

    Attributes:
        is_loaded: Whether the initial models have been loaded. The owner sets this.
        restarts: The number of workers that have failed.
    """

    def __init__(
        self,
        size: int,
        limits: Limits,
        open_worker: Callable[[], AbstractAsyncContextManager[Worker]],
    ) -> None:
        self._size = size
        self._limits = limits
        self._open_worker = open_worker
        self._models: dict[str, LoadModel] = {}
        self._queue: deque[_Job] = deque()
        self._evaluations: deque[_Job] = deque()
        self._running: dict[_Job, Worker] = {}
        self._ready: set[Worker] = set()
        self._changed = trio.Event()
        self.is_loaded = False
        self.restarts = 0

    @property
    def capacity(self) -> int:
        """The number of move requests that may be running or waiting."""
        return self._size + self._limits.max_queue

    @property
    def workers(self) -> int:
        """The number of workers that are running and have loaded their models."""
        return len(self._ready)

    @property
    def waiting(self) -> int:
        """The number of requests that no worker has started."""
        return sum(job.is_move for job in self._queue) + len(self._evaluations)

    @property
    def health(self) -> str:
        """`healthy` if a new request would be answered promptly, or else the reason."""
        if not self.is_loaded:
            return "loading"
        if not self._ready:
            return "no_worker"
        if self._is_full:
            return "queue_full"
        late_before = trio.current_time() - self._limits.time_limit_s - LATE_AFTER_S
        moves = self._list_moves()
        return "slow" if any(job.arrived_at < late_before for job in moves) else "healthy"

    @property
    def _is_full(self) -> bool:
        return len(self._list_moves()) >= self.capacity

    def _list_moves(self) -> list[_Job]:
        return [job for job in (*self._queue, *self._running) if job.is_move]

    async def run(self) -> None:
        """Keep the workers running until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(self._size):
                nursery.start_soon(self._supervise_worker)

    async def load(self, model: LoadModel) -> None:
        """Check a model in one worker, and then use it for all requests that have not started.

        Raises:
            ModelReferenceError: The model is unusable, so the previous one remains in use.
            ModelUnavailableError: The worker crashed or hung, so another attempt may succeed.
        """
        job = _Job(model, trio.current_time())
        self._queue.appendleft(job)
        self._wake_workers()
        await job.done.wait()
        if not isinstance(job.outcome, Reply):
            reason = job.outcome or "The server is stopping."
            raise ModelUnavailableError(f"Cannot load {model.path}. {reason}")
        if job.outcome.status != 200:
            raise ModelReferenceError(job.outcome.body.decode())

    async def answer(
        self,
        request: AnswerRequest,
        wait_abandoned: Callable[[], Awaitable[None]],
        waited_s: float = 0.0,
    ) -> Reply | None:
        """Return a worker's reply, or None if `wait_abandoned` returns first.

        `waited_s` is the part of the time limit that the request has already used.

        Raises:
            UnavailableError: The models are loading, the queue is full, or the workers have failed.
        """
        if not self.is_loaded:
            raise UnavailableError("loading", "The models are still loading.")
        if self._is_full:
            raise self._build_full_error(f"{self._limits.max_queue} requests are waiting")
        job = _Job(request, trio.current_time() - waited_s)
        queue = self._evaluations if job.is_evaluation else self._queue
        queue.append(job)
        self._displace_evaluations()
        self._wake_workers()
        try:
            await _wait_for_first(job.done.wait, wait_abandoned, lambda: self._expire(job, queue))
        finally:
            if job in queue:
                queue.remove(job)
        if isinstance(job.outcome, WorkerError):
            raise UnavailableError("no_worker", str(job.outcome))
        if isinstance(job.outcome, UnavailableError):
            raise job.outcome
        return job.outcome

    def _build_full_error(self, cause: str) -> UnavailableError:
        retry_after_s = math.ceil(self._limits.time_limit_s)
        return UnavailableError("queue_full", f"The queue is full ({cause}).", retry_after_s)

    def _displace_evaluations(self) -> None:
        """Drop the oldest evaluations from a full queue, and end running ones if a move waits."""
        requests = len(self._queue) + len(self._running) + len(self._evaluations)
        for _ in range(min(len(self._evaluations), requests - self.capacity)):
            dropped = self._evaluations.popleft()
            dropped.outcome = self._build_full_error("newer requests displaced this evaluation")
            dropped.done.set()
        if len(self._queue) > self.workers - len(self._running):
            for job, worker in self._running.items():
                if job.is_evaluation:
                    worker.interrupt_evaluation()

    async def _expire(self, job: _Job, queue: deque[_Job]) -> None:
        """Return if the job is still waiting when its result would no longer be of use."""
        max_wait_s = self._limits.time_limit_s + (LATE_AFTER_S if job.is_evaluation else MAX_WAIT_S)
        await trio.sleep_until(job.arrived_at + max_wait_s)
        if job not in queue:
            await trio.sleep_forever()
        if job.is_evaluation and self._ready:
            job.outcome = self._build_full_error("moves are answered before evaluations")
        else:
            job.outcome = WorkerError("No worker process became available in time.")

    def _wake_workers(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    async def _supervise_worker(self) -> None:
        failures = 0
        while True:
            started = trio.current_time()
            try:
                async with self._open_worker() as worker:
                    try:
                        await self._feed_worker(worker)
                    finally:
                        self._ready.discard(worker)
            except WorkerError as error:
                log.error("restarting a worker", reason=str(error))
                self.restarts += 1
                if not self.is_loaded:
                    self._fail_loading(error)
            was_stable = trio.current_time() - started > _MAX_RESTART_DELAY_S
            failures = 1 if was_stable else failures + 1
            await trio.sleep(
                compute_backoff_s(failures, _FIRST_RESTART_DELAY_S, _MAX_RESTART_DELAY_S)
            )

    def _fail_loading(self, error: WorkerError) -> None:
        """Fail the startup, which would otherwise wait for ever if no worker can run."""
        while self._queue:
            job = self._queue.popleft()
            job.outcome = error
            job.done.set()

    async def _feed_worker(self, worker: Worker) -> None:
        """Send new models and queued jobs to a worker until it raises `WorkerError`."""
        loaded: dict[str, LoadModel] = {}
        while True:
            missing = [
                each for config, each in self._models.items() if loaded.get(config) is not each
            ]
            if missing:
                reply = await _run_task(worker, missing[0], _get_load_timeout_s(loaded))
                if reply.status != 200:
                    raise WorkerError(reply.body.decode())
                loaded[missing[0].identity.config] = missing[0]
                continue
            self._ready.add(worker)
            if queue := self._queue or self._evaluations:
                await self._run_job(worker, queue.popleft(), loaded)
            else:
                await self._wait_for_work(worker)

    async def _wait_for_work(self, worker: Worker) -> None:
        exits: list[WorkerError] = []

        async def wait_for_exit() -> None:
            exits.append(await worker.wait_for_exit())

        await _wait_for_first(self._changed.wait, wait_for_exit)
        if exits:
            raise exits[0]

    async def _run_job(self, worker: Worker, job: _Job, loaded: dict[str, LoadModel]) -> None:
        task = job.task
        timeout_s = _get_load_timeout_s(loaded)
        self._running[job] = worker
        if isinstance(task, AnswerRequest):
            time_s = share_time_s(
                self._limits.time_limit_s,
                trio.current_time() - job.arrived_at,
                self.workers,
                len(self._running) + len(self._queue),
            )
            task = replace(task, time_limit_s=time_s)
            timeout_s = time_s + HUNG_AFTER_S
        try:
            job.outcome = await _run_task(worker, task, timeout_s)
            if isinstance(task, LoadModel) and job.outcome.status == 200:
                config = task.identity.config
                self._models[config] = loaded[config] = replace(task, is_accepted=True)
                self._wake_workers()
        except WorkerError as error:
            # The request is not retried, because it may be what stopped this worker.
            job.outcome = error
            raise
        finally:
            del self._running[job]
            job.done.set()


def _get_load_timeout_s(loaded: Mapping[str, LoadModel]) -> float:
    return LOAD_TIMEOUT_S if loaded else FIRST_LOAD_TIMEOUT_S


async def _run_task(worker: Worker, task: Task, timeout_s: float) -> Reply:
    with trio.move_on_after(timeout_s):
        return await worker.run(task)
    raise WorkerError(f"The worker process did not respond within {timeout_s:.0f} s.")


async def _wait_for_first(*waits: Callable[[], Awaitable[object]]) -> None:
    """Run the functions until one of them returns."""

    async def wait_and_cancel(wait: Callable[[], Awaitable[object]]) -> None:
        await wait()
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for wait in waits:
            nursery.start_soon(wait_and_cancel, wait)
