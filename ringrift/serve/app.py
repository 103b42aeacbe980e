"""The routes and access control of the move server."""

import hmac
from functools import partial

import structlog
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp

from ringrift.serve.endpoints import Endpoint, Endpoints
from ringrift.serve.messages import Limits
from ringrift.serve.pool import UnavailableError
from ringrift.serve.request_log import RequestLog
from ringrift.serve.webgame.routes import list_webgame_routes
from ringrift.wire.http.requests import RequestError, RequestGuard, error_response

_CLIENT_CLOSED = 499  # never sent, because the connection is closed

log: structlog.stdlib.BoundLogger = structlog.get_logger("serve")


def _is_authorized(request: Request, token: str) -> bool:
    scheme, _, given = request.headers.get("authorization", "").partition(" ")
    return scheme.lower() == "bearer" and hmac.compare_digest(
        given.strip().encode(), token.encode()
    )


async def _respond(endpoint: Endpoint, request: Request, token: str | None) -> Response:
    """Check the token and call an endpoint, reporting errors as JSON."""
    if token is not None and not _is_authorized(request, token):
        message = "Missing or invalid token: send the header `Authorization: Bearer TOKEN`."
        response = error_response(401, message, "unauthorized")
        response.headers["WWW-Authenticate"] = "Bearer"
        return response
    try:
        return await endpoint(request)
    except RequestError as error:
        return error_response(error.status, str(error), error.code)
    except UnavailableError as error:
        status = 429 if error.code == "queue_full" else 503
        response = error_response(status, f"{error} Retry in {error.retry_after_s} s.", error.code)
        response.headers["Retry-After"] = str(error.retry_after_s)
        return response
    except ClientDisconnect:
        return Response(status_code=_CLIENT_CLOSED)
    except Exception:
        log.exception("request failed")
        return error_response(500, "Internal error; see the server's log.", "internal")


async def _report_unknown_route(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    response = error_response(
        error.status_code,
        f"{error.detail}: expected POST /move or /ai/move, or GET /status, /metrics, /health, "
        "/ready or /live.",
    )
    response.headers.update(error.headers or {})
    return response


def build_app(
    endpoints: Endpoints, limits: Limits, token: str | None, *, is_exposed: bool = False
) -> ASGIApp:
    """Build the move server. Unless it has a token or is exposed, the host name must be local."""
    guarded = [
        ("POST", "/move", endpoints.move),
        ("GET", "/status", endpoints.status),
        ("GET", "/metrics", endpoints.export_metrics),
        *list_webgame_routes(endpoints),
    ]
    app = Starlette(
        routes=[
            *(
                Route(path, partial(_respond, endpoint, token=token), methods=[method])
                for method, path, endpoint in guarded
            ),
            Route("/live", endpoints.live, methods=["GET"]),
            Route("/ready", endpoints.ready, methods=["GET"]),
            Route("/health", endpoints.health, methods=["GET"]),
        ],
        exception_handlers={HTTPException: _report_unknown_route},
    )
    app.router.redirect_slashes = False
    guard = RequestGuard(app, limits.max_body_bytes, local=token is None and not is_exposed)
    return RequestLog(guard, endpoints.metrics, {path for _, path, _ in guarded})
