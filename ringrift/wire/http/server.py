"""Serve HTTP with hypercorn, isolating failures to the connection that caused them.

In hypercorn 0.18.0, an exception in one connection escapes to the nursery and stops the process. A
valid WebSocket upgrade followed by garbage in the same packet is enough (hypercorn #225).
`SafeTCPServer` logs the exception and closes the connection. It replaces the private
`hypercorn.trio.run.TCPServer`, so pyproject.toml pins the version and a fuzz test covers it.

Hypercorn also holds disconnected sockets for the whole keep-alive timeout (300 port checks would
hold 300 descriptors for 75 s) and has no connection limit, so a node could run out of descriptors.
`SafeTCPServer` closes these sockets immediately, and `ConnectionLimiter` evicts idle connections.
"""

import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import asynccontextmanager, contextmanager
from functools import cached_property
from typing import cast

import hypercorn.trio.run
import structlog
import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config, Sockets
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.typing import ASGIFramework
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ringrift.base.limits import get_open_file_limit
from ringrift.base.listen import is_local_address

CLOSE_TIMEOUT_S = 1.0


FILE_LIMIT_DIVISOR = 8
"""Each port may use the open-file limit divided by this number.

The remainder is reserved for other ports, peer links, the Raft log and job processes.
"""


MAX_EXPOSED_CONNECTIONS = 64
"""The limit on plain HTTP connections to addresses other than `localhost`, for each port.

They are counted separately, so that remote clients cannot block the sentinel's probes.
"""


log: structlog.stdlib.BoundLogger = structlog.get_logger("http")


class ConnectionLimiter:
    """Limits the connections to one port, evicting the longest-idle connection when full.

    Args:
        limit: The number of connections.
        on_drop: Called for each connection that is evicted or refused.
    """

    def __init__(self, limit: int, on_drop: Callable[[], None] | None = None) -> None:
        self._limit = limit
        self._on_drop = on_drop
        self._open = 0
        self._idle: dict[object, trio.abc.AsyncResource] = {}

    @asynccontextmanager
    async def admit(self) -> AsyncGenerator[bool]:
        """Count a connection for the duration of the context, and yield whether to serve it."""
        self._open += 1
        try:
            if self._open > self._limit and self._on_drop is not None:
                self._on_drop()
            if self._open > self._limit and self._idle:
                longest = next(iter(self._idle))
                await trio.aclose_forcefully(self._idle.pop(longest))
                yield True
            else:
                yield self._open <= self._limit
        finally:
            self._open -= 1

    @contextmanager
    def idle(self, stream: trio.abc.AsyncResource) -> Generator[None]:
        """Mark a connection as idle, and therefore evictable, for the duration of the context."""
        key = object()
        self._idle[key] = stream
        try:
            yield
        finally:
            self._idle.pop(key, None)


class ServerConfig(Config):
    """A hypercorn configuration with the limiters shared by a port's connections."""

    def __init__(self) -> None:
        super().__init__()
        self.limiter = ConnectionLimiter(get_open_file_limit() // FILE_LIMIT_DIVISOR)
        self.exposed_limiter = ConnectionLimiter(MAX_EXPOSED_CONNECTIONS)


class SafeTCPServer(TCPServer):
    """A connection handler that contains exceptions and exits when the client disconnects."""

    _disconnected = False

    async def run(self) -> None:
        try:
            async with self._limiter.admit() as admitted:
                if admitted:
                    await super().run()
                else:
                    await trio.aclose_forcefully(self.stream)
        except* Exception as failures:  # noqa: BLE001 - must not stop the server
            log.warning("connection failed", reason=repr(failures.exceptions[0])[:300])
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await trio.aclose_forcefully(self.stream)

    @cached_property
    def _limiter(self) -> ConnectionLimiter:
        assert isinstance(self.config, ServerConfig)
        if _is_exposed_connection(self.stream):
            return self.config.exposed_limiter
        return self.config.limiter

    async def _read_data(self) -> None:
        await super()._read_data()
        self._disconnected = True
        await self.idle_task.stop()

    async def _idle_timeout(self) -> None:
        if not self._disconnected:  # Finishing a response restarts the idle timer.
            with self._limiter.idle(self.stream):
                await super()._idle_timeout()


def _is_exposed_connection(stream: object) -> bool:
    """Return whether a stream is plain TCP to an address other than `localhost`."""
    if not isinstance(stream, trio.SocketStream) or stream.socket.family == socket.AF_UNIX:
        return False
    return not is_local_address(stream.socket.getsockname()[0])


def _discard_unread_bodies(app: ASGIApp) -> ASGIApp:
    """Keep a response that precedes the end of the request's body from leaking its connection.

    To finish a response, hypercorn adds a message to the request's bounded queue. It waits forever
    if unread parts of the body fill that queue.
    """

    async def run(scope: Scope, receive: Receive, send: Send) -> None:
        is_read = False

        async def receive_part() -> Message:
            nonlocal is_read
            message = await receive()
            is_read = is_read or not message.get("more_body")
            return message

        async def discard_parts() -> None:
            while not is_read:
                await receive_part()

        async def send_part(message: Message) -> None:
            if is_read or message["type"] != "http.response.body" or message.get("more_body"):
                await send(message)
                return
            async with trio.open_nursery() as nursery:
                nursery.start_soon(discard_parts)
                await send(message)
                nursery.cancel_scope.cancel()

        await app(scope, receive_part, send_part)

    return run


def build_server_config() -> ServerConfig:
    """Configure hypercorn for HTTP/1.1 only, without a Server header or logging."""
    config = ServerConfig()
    config.alpn_protocols = ["http/1.1"]
    config.include_server_header = False
    config.accesslog = config.errorlog = None
    return config


async def serve(
    app: ASGIApp,
    listener: socket.socket,
    keep_alive_s: float,
    task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED,
    *,
    until: Callable[[], Awaitable[None]] = trio.sleep_forever,
    grace_s: float = 1.0,
    limiter: ConnectionLimiter | None = None,
) -> None:
    """Serve `app` on a bound, listening socket until cancelled or `until` returns.

    In the latter case, requests in progress have `grace_s` seconds to finish. `limiter` replaces
    the default limits on both local and exposed connections.
    """
    # Patch here instead of at import time, so that only server processes are affected.
    hypercorn.trio.run.TCPServer = SafeTCPServer  # pyright: ignore[reportPrivateImportUsage]
    config = build_server_config()
    config.keep_alive_timeout = keep_alive_s
    config.graceful_timeout = grace_s
    if limiter is not None:
        config.limiter = config.exposed_limiter = limiter
    await hypercorn.trio.run.worker_serve(
        ASGIWrapper(cast("ASGIFramework", _discard_unread_bodies(app))),
        config,
        sockets=Sockets([], [listener], []),
        shutdown_trigger=until,
        task_status=task_status,
    )
