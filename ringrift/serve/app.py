"""The routes and access control of the move server."""

import hmac
from collections.abc import Awaitable, Callable, Mapping
from typing import Protocol

import structlog
import trio
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp

from ringrift.node.api.probes import build_probe_response
from ringrift.node.net.access import (
    BODY_TIMEOUT_S,
    RequestError,
    RequestGuard,
    decode_body,
    error_response,
    json_response,
)
from ringrift.serve.messages import Limits, ModelStatus, MoveRequest, ServerStatus
from ringrift.serve.moves import ServedModel, compute_move, select_simulations
from ringrift.serve.queue import QueueFullError, SearchQueue
from ringrift.wire.decoding import json_decoder

Endpoint = Callable[[Request], Awaitable[Response]]

_CLIENT_CLOSED = 499  # never sent, because the connection is closed
_REQUEST_DECODER = json_decoder(MoveRequest)

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")


class ModelSource(Protocol):
    """The models to serve, which may be replaced at any time."""

    @property
    def models(self) -> Mapping[str, ServedModel]:
        """A snapshot of the models by game configuration, or empty until all are loaded."""
        ...

    def describe(self) -> tuple[ModelStatus, ...]: ...


class _MoveEndpoints:
    """The handlers of the routes that may require a token."""

    def __init__(self, source: ModelSource, limits: Limits) -> None:
        self._source, self._limits = source, limits
        self._queue = SearchQueue(limits.max_queue)

    async def move(self, request: Request) -> Response:
        body = decode_body(_REQUEST_DECODER, await _read_body(request), "move request")
        simulations = select_simulations(body, self._limits)
        if not self._source.models:
            return _retry_later(503, "The model is still loading.", "loading", 1)

        async def wait_for_disconnect() -> None:
            while (await request.receive())["type"] != "http.disconnect":
                pass

        try:
            # The model is selected when the search starts, so a rollback also covers the queue.
            response = await self._queue.run(
                lambda: compute_move(body, simulations, self._source.models), wait_for_disconnect
            )
        except QueueFullError as error:
            message = f"The queue is full ({self._limits.max_queue} requests are waiting)."
            return _retry_later(429, message, "queue_full", error.retry_after_s)
        return Response(status_code=_CLIENT_CLOSED) if response is None else json_response(response)

    async def status(self, request: Request) -> Response:
        return json_response(
            ServerStatus(self._source.describe(), self._queue.waiting, self._limits)
        )


async def _read_body(request: Request) -> bytes:
    with trio.move_on_after(BODY_TIMEOUT_S):
        return await request.body()
    raise RequestError(408, f"The request body did not arrive within {BODY_TIMEOUT_S:g} s.")


def _retry_later(status: int, reason: str, code: str, seconds: int) -> Response:
    response = error_response(status, f"{reason} Retry in {seconds} s.", code)
    response.headers["Retry-After"] = str(seconds)
    return response


def _is_authorized(request: Request, token: str) -> bool:
    scheme, _, given = request.headers.get("authorization", "").partition(" ")
    return scheme.lower() == "bearer" and hmac.compare_digest(
        given.strip().encode(), token.encode()
    )


def _guard(endpoint: Endpoint, token: str | None) -> Endpoint:
    """Wrap an endpoint to check the token and to report errors as JSON."""

    async def guarded(request: Request) -> Response:
        if token is not None and not _is_authorized(request, token):
            message = "Missing or invalid token: send the header `Authorization: Bearer TOKEN`."
            response = error_response(401, message, "unauthorized")
            response.headers["WWW-Authenticate"] = "Bearer"
            return response
        try:
            return await endpoint(request)
        except RequestError as error:
            return error_response(error.status, str(error), error.code)
        except ClientDisconnect:
            return Response(status_code=_CLIENT_CLOSED)
        except Exception:
            log.exception("request failed")
            return error_response(500, "Internal error; see the server's log.", "internal")

    return guarded


def build_app(source: ModelSource, limits: Limits, token: str | None) -> ASGIApp:
    """Build the move server. Without a token, it accepts only loopback host names."""
    endpoints = _MoveEndpoints(source, limits)

    async def live(request: Request) -> Response:
        return build_probe_response("live", "live")

    async def ready(request: Request) -> Response:
        return build_probe_response("ready", "ready" if source.models else "loading")

    async def report_unknown_route(request: Request, error: Exception) -> Response:
        assert isinstance(error, HTTPException)
        response = error_response(
            error.status_code,
            f"{error.detail}: expected POST /move, or GET /status, /ready or /live.",
        )
        response.headers.update(error.headers or {})
        return response

    app = Starlette(
        routes=[
            Route("/move", _guard(endpoints.move, token), methods=["POST"]),
            Route("/status", _guard(endpoints.status, token), methods=["GET"]),
            Route("/live", live, methods=["GET"]),
            Route("/ready", ready, methods=["GET"]),
        ],
        exception_handlers={HTTPException: report_unknown_route},
    )
    app.router.redirect_slashes = False
    return RequestGuard(app, limits.max_body_bytes, local=token is None)
