"""Restrict a loopback port to the node's account, except for metrics and probes."""

import trio
from starlette.requests import Request
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.node.net import local_peer
from ringrift.wire.http.requests import error_response

PUBLIC_PATHS = ("/live", "/metrics", "/ready")
HEALTH_PATH = "/health"
"""Anyone may read whether the node is healthy. Only its account may read why."""
MAX_LOOKUPS = 2
REFUSAL = (
    "Only the node's account may read this route. Run the command as that account, or join as a "
    "viewer. Behind userspace Tailscale, use the peer port"
)
_STRANGER = "ringrift.stranger"


def is_stranger(request: Request) -> bool:
    """Return whether a request to `HEALTH_PATH` comes from another account."""
    return _STRANGER in request.scope


class OwnerOnly:
    """Middleware that passes other accounts' requests to `fallback`, or else refuses them."""

    def __init__(self, app: ASGIApp, fallback: ASGIApp | None = None) -> None:
        self._app = app
        self._fallback = fallback
        self._threads = trio.CapacityLimiter(MAX_LOOKUPS)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http" or scope["path"] in PUBLIC_PATHS or await self._is_own(scope):
            await self._app(scope, receive, send)
        elif self._fallback is not None:
            await self._fallback(scope, receive, send)
        elif scope["path"] == HEALTH_PATH:
            await self._app({**scope, _STRANGER: True}, receive, send)
        else:
            await error_response(403, REFUSAL)(scope, receive, send)

    async def _is_own(self, scope: Scope) -> bool:
        client, server = scope.get("client"), scope.get("server")
        if client is None or server is None:
            return False
        return await trio.to_thread.run_sync(
            local_peer.is_own_connection, client, server, limiter=self._threads
        )
