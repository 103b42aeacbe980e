"""Queue requests for the workers, share the time limit among them, and restart failed workers."""

import math
from collections import deque
from collections.abc import Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass, field

import structlog
import trio
from msgspec.structs import replace

from ringrift.base.backoff import compute_backoff_s
from ringrift.registry import ModelReferenceError
from ringrift.serve.messages import Limits
from ringrift.serve.tasks import AnswerRequest, LoadModel, Reply, Task
from ringrift.serve.worker_process import Worker, WorkerError

MAX_WAIT_S = 15.0
"""How long past its time limit a request waits for a worker. One takes about 10 s to restart."""
HUNG_AFTER_S = 10.0
"""How long past its time limit a worker may take. With `MAX_WAIT_S`, the game's 30 s are met."""
LATE_AFTER_S = 2.0
"""How long past its time limit a request may remain unanswered while the server is healthy."""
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
    outcome: Reply | WorkerError | None = None


def share_time_s(limit_s: float, waited_s: float, workers: int, requests: int) -> float:
    """Return the search time of one of `requests` requests that share `workers` workers.

    If every request takes this share, the last one in the queue is still answered within the limit.
    """
    return max(0.0, min(limit_s - waited_s, limit_s * workers / max(workers, requests)))


class WorkerPool:
    """Workers that all hold the current models, and take requests in order of arrival.

    Args:
        size: The number of workers.
        limits: The time limit and the length of the queue.
        open_worker: Starts a worker.

    Attributes:
        is_loaded: Whether the initial models have been loaded. The owner sets this.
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
        self._running: set[_Job] = set()
        self._ready: set[Worker] = set()
        self._changed = trio.Event()
        self.is_loaded = False

    @property
    def workers(self) -> int:
        """The number of workers that are running and have loaded their models."""
        return len(self._ready)

    @property
    def waiting(self) -> int:
        """The number of requests that no worker has started."""
        return sum(map(_is_request, self._queue))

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
        requests = (job for job in (*self._queue, *self._running) if _is_request(job))
        return "slow" if any(job.arrived_at < late_before for job in requests) else "healthy"

    @property
    def _is_full(self) -> bool:
        requests = sum(map(_is_request, (*self._queue, *self._running)))
        return requests >= self._size + self._limits.max_queue

    async def run(self) -> None:
        """Keep the workers running until cancelled."""
        async with trio.open_nursery() as nursery:
            for _ in range(self._size):
                nursery.start_soon(self._supervise_worker)

    async def load(self, model: LoadModel) -> None:
        """Check a model in one worker, and then use it for all requests that have not started.

        Raises:
            ModelReferenceError: The model is unusable, so the previous one remains in use.
        """
        job = _Job(model, trio.current_time())
        self._queue.appendleft(job)
        self._wake_workers()
        await job.done.wait()
        if not isinstance(job.outcome, Reply):
            raise ModelReferenceError(f"Cannot load {model.path}. {job.outcome}")
        if job.outcome.status != 200:
            raise ModelReferenceError(job.outcome.body.decode())

    async def answer(
        self, request: AnswerRequest, wait_abandoned: Callable[[], Awaitable[None]]
    ) -> Reply | None:
        """Return a worker's reply, or None if `wait_abandoned` returns first.

        Raises:
            UnavailableError: The models are loading, the queue is full, or the workers have failed.
        """
        if not self.is_loaded:
            raise UnavailableError("loading", "The models are still loading.")
        if self._is_full:
            message = f"The queue is full ({self._limits.max_queue} requests are waiting)."
            raise UnavailableError("queue_full", message, math.ceil(self._limits.time_limit_s))
        job = _Job(request, trio.current_time())
        self._queue.append(job)
        self._wake_workers()
        try:
            await _wait_for_first(job.done.wait, wait_abandoned, lambda: self._expire(job))
        finally:
            if job in self._queue:
                self._queue.remove(job)
        if isinstance(job.outcome, WorkerError):
            raise UnavailableError("no_worker", str(job.outcome))
        return job.outcome

    async def _expire(self, job: _Job) -> None:
        await trio.sleep(self._limits.time_limit_s + MAX_WAIT_S)
        if job not in self._queue:
            await trio.sleep_forever()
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
                if (reply := await worker.run(missing[0])).status != 200:
                    raise WorkerError(reply.body.decode())
                loaded[missing[0].identity.config] = missing[0]
                continue
            self._ready.add(worker)
            if self._queue:
                await self._run_job(worker, self._queue.popleft(), loaded)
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
        timeout_s = math.inf  # Loading the first model may compile the engine.
        self._running.add(job)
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
            with trio.move_on_after(timeout_s):
                job.outcome = await worker.run(task)
            if not isinstance(job.outcome, Reply):
                raise WorkerError(f"The worker process did not respond within {timeout_s:.0f} s.")
            if isinstance(task, LoadModel) and job.outcome.status == 200:
                self._models[task.identity.config] = loaded[task.identity.config] = task
                self._wake_workers()
        except WorkerError as error:
            # The request is not retried, because it may be what stopped this worker.
            job.outcome = error
            raise
        finally:
            self._running.discard(job)
            job.done.set()


def _is_request(job: _Job) -> bool:
    return isinstance(job.task, AnswerRequest)


async def _wait_for_first(*waits: Callable[[], Awaitable[object]]) -> None:
    """Run the functions until one of them returns."""

    async def wait_and_cancel(wait: Callable[[], Awaitable[object]]) -> None:
        await wait()
        nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for wait in waits:
            nursery.start_soon(wait_and_cancel, wait)
