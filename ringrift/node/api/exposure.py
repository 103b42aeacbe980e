"""Serve the monitoring routes to other machines, without authentication, on `http.listen`.

A connection's local address decides what it may read. Connections to loopback get the whole
read-only API, even if they arrive on a wildcard socket. All others get only `EXPOSED_PATHS`.
"""

from collections.abc import Collection, Sequence
from functools import partial
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.datastructures import Headers
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.node.api.routes import build_app
from ringrift.node.net.access import error_response
from ringrift.node.net.server import bind, build_server_loop
from ringrift.node.runtime.listen import is_local_address, list_listen_addresses
from ringrift.node.runtime.loops import Loop
from ringrift.node.runtime.settings import HttpSettings

EXPOSED_PATHS = frozenset({"/status", "/health", "/live", "/ready", "/metrics", "/models"})
"""An allowlist, so that a new read-only route is not exposed by accident."""


def build_http_loops(routes: Sequence[Route], http: HttpSettings, port_offset: int) -> list[Loop]:
    """Return a background loop for each socket of the read-only port."""
    app = ReadOnlyApp(routes, http)
    addresses = list_listen_addresses(http.listen)
    return [
        Loop(
            name,
            build_server_loop(app, partial(bind, host, http.port + port_offset), http.keep_alive_s),
        )
        for name, host in zip(("http", "http-exposed"), addresses, strict=False)
    ]


class ReadOnlyApp:
    """Serves all of `routes` on loopback, and only the exposed routes on other addresses."""

    def __init__(self, routes: Sequence[Route], http: HttpSettings) -> None:
        exposed = [route for route in routes if route.path in EXPOSED_PATHS]
        self._local = build_app(routes, http.max_body_bytes)
        self._exposed = build_app(exposed, http.max_body_bytes, local=False)
        self._allowed_hosts = {name.lower().removesuffix(".") for name in http.allowed_hosts}

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._select_app(scope)(scope, receive, send)

    def _select_app(self, scope: Scope) -> ASGIApp:
        server: tuple[str, int] | None = scope.get("server")
        if server is not None and is_local_address(server[0]):
            return self._local
        if scope["type"] == "http":
            host = Headers(scope=scope).get("host", "")
            if not is_allowed_host(host, self._allowed_hosts):
                return error_response(
                    403,
                    f"Host {host[:80]!r} is not allowed; use an IP address, or add the name to "
                    "http.allowed_hosts",
                )
        return self._exposed


def is_allowed_host(header: str, allowed: Collection[str]) -> bool:
    """Return whether a Host header is safe from DNS rebinding.

    Rebinding needs a domain that the attacker controls, so IP addresses and names without a dot
    are always allowed.
    """
    try:
        host = urlsplit(f"//{header}").hostname or ""
        if "." in host and host.removesuffix(".") not in allowed:
            ip_address(host)
    except ValueError:
        return False
    return bool(host)
