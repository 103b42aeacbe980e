"""Pass HTTP requests to the workers, and report the server's state."""

from collections.abc import Awaitable, Callable

import structlog
import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response

from ringrift.node.api.metrics import CONTENT_TYPE
from ringrift.node.api.probes import build_probe_response
from ringrift.node.net.access import BODY_TIMEOUT_S, RequestError, json_response
from ringrift.serve.messages import Limits, ModelStatus, ServerStatus
from ringrift.serve.metrics import ServeMetrics
from ringrift.serve.pool import WorkerPool
from ringrift.serve.tasks import AnswerRequest, Operation

Endpoint = Callable[[Request], Awaitable[Response]]

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")


class Endpoints:
    """The server's own routes, and the access to the workers that all routes share."""

    def __init__(
        self,
        pool: WorkerPool,
        describe_models: Callable[[], tuple[ModelStatus, ...]],
        limits: Limits,
    ) -> None:
        self._pool = pool
        self._limits = limits
        self.describe_models = describe_models
        self.metrics = ServeMetrics(pool)

    async def call_worker(self, request: Request, operation: Operation) -> Response:
        """Return a worker's response. Raises `UnavailableError` and `ClientDisconnect`."""

        async def wait_for_disconnect() -> None:
            while (await request.receive())["type"] != "http.disconnect":
                pass

        task = AnswerRequest(operation, await read_body(request))
        reply = await self._pool.answer(task, wait_for_disconnect)
        if reply is None:
            raise ClientDisconnect
        if reply.timed_out:
            self.metrics.shortened_searches.inc()
        if reply.null_move is not None:
            self.report_null_move(reply.null_move.code, reply.null_move.message)
        return Response(reply.body, reply.status, media_type="application/json")

    def report_null_move(self, code: str, message: str) -> None:
        log.warning("returned no move; the game plays a fallback move", code=code, reason=message)
        self.metrics.null_moves.labels(code).inc()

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
        if (reason := self._pool.health) == "healthy":
            return json_response({"status": "healthy"})
        return json_response({"status": "unhealthy", "reason": reason}, 503)


async def read_body(request: Request) -> bytes:
    with trio.move_on_after(BODY_TIMEOUT_S):
        return await request.body()
    raise RequestError(408, f"The request body did not arrive within {BODY_TIMEOUT_S:g} s.")
