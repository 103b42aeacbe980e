"""Serve `/live` and `/ready` for orchestrators and load balancers.

Responses contain only a fixed reason code, so these routes can be served without authentication.
"""

from collections.abc import Sequence

from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Router
from starlette.types import ASGIApp

from ringrift.node.api.cache import ViewCache
from ringrift.node.net.access import Access, ApiRoute, select_routes
from ringrift.wire.http.monitoring import build_probe_response
from ringrift.wire.http.requests import RequestGuard


def build_probe_routes(views: ViewCache) -> list[ApiRoute]:
    """Build the `/live` and `/ready` routes, which respond with 200 or 503."""

    async def live(request: Request) -> Response:
        """Liveness probe: respond with 200, or 503 if the node's status has stopped updating.

        The body is `{"live": ..., "reason": ...}`.
        """
        return build_probe_response("live", "stalled" if views.is_stale else "live")

    async def ready(request: Request) -> Response:
        """Readiness probe: respond with 200 if the node is ready, or 503 otherwise.

        The body is `{"ready": ..., "reason": ...}`. The reason is `ready`, `starting`, `no_leader`,
        `catching_up`, `stopping`, `duplicate`, `diverged` or `stalled`.
        """
        reason = None if views.status is None else views.status.readiness
        return build_probe_response("ready", "stalled" if views.is_stale else reason or "starting")

    return [
        ApiRoute("GET", "/live", live, Access.PROBE),
        ApiRoute("GET", "/ready", ready, Access.PROBE),
    ]


def build_probe_app(routes: Sequence[ApiRoute]) -> ASGIApp:
    """Return an app that serves only the probes among `routes`, under any host name."""
    probes = Router(select_routes(routes, Access.PROBE), redirect_slashes=False)
    return RequestGuard(probes, 0, local=False)
