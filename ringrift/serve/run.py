"""Run the move server until it receives SIGINT or SIGTERM."""

import signal
import socket
from collections.abc import Callable
from functools import partial

import structlog
import trio

from ringrift.base.listen import LOOPBACK
from ringrift.registry.errors import ModelError, ModelReferenceError
from ringrift.registry.registry import ResolvedModel
from ringrift.serve.app import build_app
from ringrift.serve.endpoints import Endpoints
from ringrift.serve.follower import ModelFollower, identify
from ringrift.serve.messages import Limits
from ringrift.serve.pool import WorkerPool
from ringrift.serve.tasks import LoadModel
from ringrift.serve.worker_process import open_worker_process
from ringrift.train.base.artifacts import ArtifactError, read_artifact
from ringrift.wire.http.server import ConnectionLimiter, serve

POLL_INTERVAL_S = 1.0
KEEP_ALIVE_S = 75.0
SHUTDOWN_TIMEOUT_S = 25.0
"""The time that accepted requests have to finish. Kubernetes kills a process after 30 s."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")


async def run_server(
    listener: socket.socket,
    follower: ModelFollower,
    limits: Limits,
    workers: int,
    token: str | None,
    on_ready: Callable[[], None],
) -> None:
    """Serve until the first signal, then finish the accepted requests unless a second one arrives.

    A thread that is downloading a model may still be running on return.

    Raises:
        ModelError: An initial model cannot be loaded.
    """
    stopping = trio.Event()
    failures: list[ModelError] = []
    pool = WorkerPool(workers, limits, partial(open_worker_process, limits))

    def load(model: ResolvedModel) -> None:
        try:
            content = read_artifact(model.path, model.sha256)
        except ArtifactError as error:
            raise ModelReferenceError(str(error)) from error
        trio.from_thread.run(pool.load, LoadModel(identify(model), str(model.path), content))

    async def follow_models() -> None:
        try:
            await trio.to_thread.run_sync(follower.load_all, load, abandon_on_cancel=True)
        except ModelError as error:
            failures.append(error)
            stopping.set()
            return
        pool.is_loaded = True
        on_ready()
        while True:
            await trio.sleep(POLL_INTERVAL_S)
            try:
                await trio.to_thread.run_sync(follower.refresh, load, abandon_on_cancel=True)
            except Exception:
                log.exception("model update failed")

    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:

        async def handle_signals(scope: trio.CancelScope) -> None:
            await anext(signals)
            log.info("stopping after the accepted requests")
            stopping.set()
            await anext(signals)
            scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(handle_signals, nursery.cancel_scope)
            nursery.start_soon(follow_models)
            nursery.start_soon(pool.run)
            endpoints = Endpoints(pool, follower.describe, limits)
            is_exposed = listener.getsockname()[0] != LOOPBACK
            app = build_app(endpoints, limits, token, is_exposed=is_exposed)
            await serve(
                app,
                listener,
                KEEP_ALIVE_S,
                until=stopping.wait,
                grace_s=SHUTDOWN_TIMEOUT_S,
                limiter=ConnectionLimiter(
                    endpoints.max_connections, endpoints.report_dropped_connection
                ),
            )
            nursery.cancel_scope.cancel()
    if failures:
        raise failures[0]
