"""Serve the routes of all services on the probe port, the read-only port and the Unix socket."""

import socket
from collections.abc import Callable
from functools import partial

from starlette.types import ASGIApp

from ringrift.base.listen import list_listen_addresses
from ringrift.node.api.exposure import ReadOnlyApp
from ringrift.node.api.probes import build_probe_app
from ringrift.node.api.routes import build_app
from ringrift.node.context import NodeContext
from ringrift.node.net.access import Access, ApiRoute, select_routes
from ringrift.node.net.server import Bind, bind_unix, bind_when_available, build_server_loop
from ringrift.node.runtime.loops import Body, Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.settings.location.paths import MAX_SOCKET_PATH


class ListenerService(Service):
    """One background loop for each listening socket. `PeerService` has the peer port."""

    def __init__(self, node: NodeContext) -> None:
        http = node.settings.http
        offset = node.options.port_offset

        def serve(create_app: Callable[[list[ApiRoute]], ASGIApp], listen: Bind) -> Body:
            async def run(reporter: LoopReporter) -> None:
                app = create_app(node.list_routes())  # Only a running node has all of its routes.
                await build_server_loop(app, listen, http.keep_alive_s)(reporter)

            return run

        def build_socket_app(routes: list[ApiRoute]) -> ASGIApp:
            return build_app(select_routes(routes, Access.SOCKET), http.max_body_bytes)

        async def bind_socket(reporter: LoopReporter) -> socket.socket:
            return bind_unix(node.paths.socket)

        loops: list[Loop] = []
        if http.probe_port and not node.options.embedded:
            listen = partial(
                bind_when_available, http.probe_listen, http.probe_port + offset, node.clock
            )
            loops.append(Loop("probes", "probe port", serve(build_probe_app, listen)))
        names = [("http", "HTTP port"), ("http-exposed", "exposed HTTP port")]
        hosts = () if node.options.embedded else list_listen_addresses(http.listen)
        for name, host in zip(names, hosts, strict=False):
            listen = partial(bind_when_available, host, http.port + offset, node.clock)
            loops.append(Loop(*name, serve(partial(ReadOnlyApp, http=http), listen)))
        # Only an embedded node starts in a directory whose path is too long for a socket.
        if len(bytes(node.paths.socket)) <= MAX_SOCKET_PATH:
            loops.append(Loop("operators", "Unix socket", serve(build_socket_app, bind_socket)))
        super().__init__(loops)
