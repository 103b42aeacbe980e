"""A move server whose workers run in the test's process."""

import threading
from contextlib import asynccontextmanager
from unittest import mock

import httpx
import trio

from ringrift.serve.app import build_app
from ringrift.serve.endpoints import Endpoints
from ringrift.serve.messages import Limits
from ringrift.serve.pool import WorkerPool
from ringrift.serve.searcher import Searcher
from tests.support.player import get_model

LIMITS = Limits(
    simulations=2, max_simulations=16, max_queue=1, max_body_bytes=400_000, time_limit_s=600
)


class ThreadWorker:
    """The real searcher with small models. It waits while `gate` is held."""

    def __init__(self, configs, gate):
        with mock.patch("gc.collect"):  # It would scan the objects of every earlier test.
            self._searcher = Searcher(LIMITS)
        self._searcher.models = {config: get_model(config) for config in configs}
        self._gate = gate

    async def run(self, task):
        def run():
            with self._gate:
                return self._searcher.run(task)

        return await trio.to_thread.run_sync(run)

    def interrupt_evaluation(self):
        self._searcher.interrupt_evaluation()

    async def wait_for_exit(self):
        await trio.sleep_forever()


@asynccontextmanager
async def connect(*configs, token=None, is_exposed=False, gate=None, statuses=()):
    """Yield a client of a server with one worker. Without `configs`, it is still loading."""

    @asynccontextmanager
    async def open_worker():
        yield ThreadWorker(configs, gate or threading.Lock())

    pool = WorkerPool(1, LIMITS, open_worker)
    pool.is_loaded = bool(configs)
    endpoints = Endpoints(pool, lambda: statuses, LIMITS)
    app = build_app(endpoints, LIMITS, token, is_exposed=is_exposed)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(pool.run)
        while not pool.workers:
            await trio.lowlevel.checkpoint()
        transport = httpx.ASGITransport(app)
        async with httpx.AsyncClient(transport=transport, base_url="http://127.0.0.1") as client:
            yield client
        nursery.cancel_scope.cancel()
