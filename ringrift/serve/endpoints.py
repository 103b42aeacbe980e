"""Pass HTTP requests to the workers, and report the server's state."""

from collections.abc import Awaitable, Callable

import structlog
import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from ringrift.serve.bodies import BodyBuffer
from ringrift.serve.messages import Limits, ModelStatus, ServerStatus
from ringrift.serve.metrics import ServeMetrics
from ringrift.serve.pool import MAX_WAIT_S, WorkerPool
from ringrift.serve.tasks import EVALUATIONS, AnswerRequest, Operation, Reply
from ringrift.wire.http.monitoring import CONTENT_TYPE, build_probe_response
from ringrift.wire.http.requests import json_response

Endpoint = Callable[[Request], Awaitable[Response]]

SPARE_REQUESTS = 64
"""The requests beyond the queue's capacity whose bodies are read before they are refused."""
SPARE_CONNECTIONS = 64
"""The connections that no request with a body can occupy, so that probes are always answered."""
_EVALUATION_SHARE = 4
"""Evaluations may take the buffered bytes divided by this, and moves have the rest."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")


class Endpoints:
    """The server's own routes, and the access to the workers that all routes share.

    Attributes:
        bodies: Reads the body of a request that does not wait for a move.
        max_connections: The connection limit that suits the queue.
    """

    def __init__(
        self,
        pool: WorkerPool,
        describe_models: Callable[[], tuple[ModelStatus, ...]],
        limits: Limits,
    ) -> None:
        self._pool = pool
        self._limits = limits
        self.describe_models = describe_models
        self.metrics = ServeMetrics(pool, describe_models)
        requests = pool.capacity + SPARE_REQUESTS
        other_bytes = limits.max_buffered_bytes // _EVALUATION_SHARE
        move_bytes = limits.max_buffered_bytes - other_bytes
        self._move_bodies = BodyBuffer(requests, move_bytes, limits.max_body_bytes, MAX_WAIT_S)
        self.bodies = BodyBuffer(requests, other_bytes, limits.max_body_bytes, max_wait_s=0)
        self.max_connections = 2 * requests + SPARE_CONNECTIONS

    async def call_worker(self, request: Request, operation: Operation) -> Response:
        """Return a worker's response. Raises `UnavailableError` and `ClientDisconnect`."""

        async def wait_for_disconnect() -> None:
            while (await request.receive())["type"] != "http.disconnect":
                pass

        arrived_at = trio.current_time()
        bodies = self.bodies if operation in EVALUATIONS else self._move_bodies
        async with bodies.hold(request) as body:
            waited_s = trio.current_time() - arrived_at
            task = AnswerRequest(operation, body)
            reply = await self._pool.answer(task, wait_for_disconnect, waited_s)
        if reply is None:
            raise ClientDisconnect
        self._report_reply(reply, operation)
        return Response(reply.body, reply.status, media_type="application/json")

    def _report_reply(self, reply: Reply, operation: Operation) -> None:
        self.metrics.shortened_searches.inc(reply.timed_out)
        self.metrics.memory_limited_searches.inc(reply.lacked_memory)
        if (refusal := reply.refusal) is None:
            return
        if operation in EVALUATIONS:
            log.warning("returned no evaluation", code=refusal.code, reason=refusal.message)
            self.metrics.empty_evaluations.inc()
        else:
            self.report_null_move(refusal.code, refusal.message)

    def report_null_move(self, code: str, message: str) -> None:
        log.warning("returned no move; the game plays a fallback move", code=code, reason=message)
        self.metrics.null_moves.labels(code).inc()

    def report_dropped_connection(self) -> None:
        log.warning("closed a connection at the limit", limit=self.max_connections)
        self.metrics.dropped_connections.inc()

    async def move(self, request: Request) -> Response:
        return await self.call_worker(request, "move")

    async def status(self, request: Request) -> Response:
        pool = self._pool
        return json_response(
            ServerStatus(self.describe_models(), pool.waiting, self._limits, pool.workers)
        )

    async def export_metrics(self, request: Request) -> Response:
        return Response(self.metrics.render(), headers={"Content-Type": CONTENT_TYPE})

    async def live(self, request: Request) -> Response:
        return build_probe_response("live", "live")

    async def ready(self, request: Request) -> Response:
        return build_probe_response("ready", "ready" if self._pool.is_loaded else "loading")

    async def health(self, request: Request) -> Response:
        reason = self._pool.health
        is_healthy = reason == "healthy"
        body: dict[str, object] = {"status": "healthy"}
        if not is_healthy:
            body = {"status": "unhealthy", "reason": reason}
        # An older model still plays, so the game must not treat the server as down.
        statuses = self.describe_models()
        if stale := [each.model.config for each in statuses if each.model and each.stale]:
            body["stale_models"] = stale
        return json_response(body, 200 if is_healthy else 503)
