"""Serve the monitoring routes to other machines, without authentication, on `http.listen`.

A connection's local address decides what it may read. On loopback, the node's account gets the
whole read-only API, even through a wildcard socket, and other accounts get metrics and probes. On
all other addresses, anyone gets the routes with `Access.EXPOSED` or `Access.PROBE`.
"""

from collections.abc import Collection, Sequence
from ipaddress import ip_address
from urllib.parse import urlsplit

from starlette.datastructures import Headers
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.base.listen import is_local_address
from ringrift.node.api.routes import build_app
from ringrift.node.net.access import Access, ApiRoute, select_routes
from ringrift.node.net.owner_only import HEALTH_PATH, PUBLIC_PATHS, OwnerOnly
from ringrift.settings.schema import HttpSettings
from ringrift.wire.http.requests import error_response, is_local_host


class ReadOnlyApp:
    """Serves the read-only routes on loopback, and only the exposed routes on other addresses."""

    def __init__(self, routes: Sequence[ApiRoute], http: HttpSettings) -> None:
        exposed = select_routes(routes, Access.EXPOSED)
        self._exposed = build_app(exposed, http.max_body_bytes, local=False)
        self._allowed_hosts = {name.lower().removesuffix(".") for name in http.allowed_hosts}
        fallback = None if is_local_address(http.listen) else self._serve_exposed
        local = build_app(select_routes(routes, Access.LOOPBACK), http.max_body_bytes)
        self._local = OwnerOnly(local, fallback)
        self._forwarded = OwnerOnly(self._serve_exposed, fallback)
        opened = {route.path for route in exposed} if fallback else {*PUBLIC_PATHS, HEALTH_PATH}
        self._forwarded_paths = frozenset(opened)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        await self._select_app(scope)(scope, receive, send)

    def _select_app(self, scope: Scope) -> ASGIApp:
        server: tuple[str, int] | None = scope.get("server")
        if server is None or not is_local_address(server[0]):
            return self._serve_exposed
        if scope["type"] == "http" and scope["path"] in self._forwarded_paths:
            # Userspace Tailscale delivers a scrape to loopback, with the tailnet's Host header.
            host = Headers(scope=scope).get("host", "")
            if not is_local_host(host):
                return self._forwarded
        return self._local

    async def _serve_exposed(self, scope: Scope, receive: Receive, send: Send) -> None:
        app = self._exposed
        if scope["type"] == "http":
            host = Headers(scope=scope).get("host", "")
            if not is_allowed_host(host, self._allowed_hosts):
                app = error_response(
                    403,
                    f"Host {host[:80]!r} is not allowed; use an IP address, or add the name to "
                    "http.allowed_hosts",
                )
        await app(scope, receive, send)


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
