"""Count every request, and log each one that is refused."""

from collections.abc import Collection

import structlog
import trio
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ringrift.serve.metrics import ServeMetrics

OTHER_ROUTE = "other"
"""The label for unknown paths, which would otherwise each add a series."""
PROBES = ("/live", "/ready", "/health")
"""Their status 503 reports a state, and refuses nothing."""
_MAX_LOGGED_LENGTH = 500

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")


class RequestLog:
    """The outermost middleware, which also sees the requests that never reach a route."""

    def __init__(self, app: ASGIApp, metrics: ServeMetrics, routes: Collection[str]) -> None:
        self._app = app
        self._metrics = metrics
        self._routes = routes

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        started = trio.current_time()
        status = 0

        async def record_and_send(message: Message) -> None:
            nonlocal status
            if message["type"] == "http.response.start":
                status = message["status"]
            elif not message.get("more_body"):
                duration_s = trio.current_time() - started
                self._record(scope["path"], status, message.get("body", b""), duration_s)
            await send(message)

        await self._app(scope, receive, record_and_send)

    def _record(self, path: str, status: int, body: bytes, duration_s: float) -> None:
        if path in PROBES and status in (200, 503):
            return
        route = path if path in self._routes else OTHER_ROUTE
        self._metrics.record_request(route, status, duration_s)
        if status >= 400:
            log.warning(
                "refused a request",
                path=path[:_MAX_LOGGED_LENGTH],
                status=status,
                response=body[:_MAX_LOGGED_LENGTH].decode(errors="replace"),
            )
