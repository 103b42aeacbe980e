"""Serve HTTP with hypercorn, and close failed or abandoned connections.

Hypercorn has no connection limit, and keeps a connection open after a client disconnects or a
response fails, so a node could run out of descriptors. `SafeTCPServer` and `ClosingProtocol` close
these connections, and `ConnectionLimiter` evicts idle ones. They replace private classes, so
pyproject.toml pins the version.
"""

import socket
from collections.abc import AsyncGenerator, Awaitable, Callable, Generator
from contextlib import asynccontextmanager, contextmanager, suppress
from functools import cached_property, partial
from typing import cast

import h11
import hypercorn.protocol
import structlog
import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config
from hypercorn.events import Closed
from hypercorn.protocol.h11 import H11Protocol
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.trio.worker_context import WorkerContext
from hypercorn.typing import ASGIFramework
from hypercorn.utils import ClientDisconnectedError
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


class ClosingProtocol(H11Protocol):
    """Closes a connection whose request or response is incomplete when its handler returns."""

    async def _maybe_recycle(self) -> None:
        if self.stream is not None:  # A shutdown must not interrupt the handler.
            return
        if self.connection.our_state is h11.DONE and self.connection.their_state is h11.DONE:
            await super()._maybe_recycle()
        else:
            await self.send(Closed())


class SafeTCPServer(TCPServer):
    """A connection handler that contains exceptions and exits when the client disconnects."""

    _disconnected = False

    async def run(self) -> None:
        hypercorn.protocol.H11Protocol = ClosingProtocol  # pyright: ignore[reportPrivateImportUsage]
        try:
            async with self._limiter.admit() as admitted:
                if admitted:
                    await super().run()
                else:
                    await trio.aclose_forcefully(self.stream)
        except* Exception as failures:  # noqa: BLE001 - must not stop the server
            _log_failure(failures.exceptions[0])
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await trio.aclose_forcefully(self.stream)

    @cached_property
    def _limiter(self) -> ConnectionLimiter:
        assert isinstance(self.config, ServerConfig)
        if _is_exposed_connection(self.stream):
            return self.config.exposed_limiter
        return self.config.limiter

    @cached_property
    def _reading(self) -> trio.CancelScope:
        return trio.CancelScope()

    async def _close(self) -> None:
        await super()._close()
        self._reading.cancel()  # A pipelined request would wait forever for its turn.

    async def _read_data(self) -> None:
        try:
            with self._reading:
                await super()._read_data()
        except Exception as error:  # Hypercorn would report it only to its disabled log.
            _log_failure(error)
            raise
        self._disconnected = True
        # Hypercorn assumes that the client still reads, and would let the handler continue.
        await self.protocol.handle(Closed())

    async def _idle_timeout(self) -> None:
        if not self._disconnected:  # Finishing a response restarts the idle timer.
            with self._limiter.idle(self.stream):
                await super()._idle_timeout()


def _log_failure(error: BaseException) -> None:
    log.warning("connection failed", reason=repr(error)[:300])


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


def _report_disconnects_as_messages(app: ASGIApp) -> ASGIApp:
    """Use ASGI 2.3, in which a disconnect is a message and sending raises no `OSError`.

    With a later version, Starlette notices a disconnect only when a stream next sends, and leaves
    the stream's generator open.
    """

    async def run(scope: Scope, receive: Receive, send: Send) -> None:
        async def send_if_connected(message: Message) -> None:
            with suppress(ClientDisconnectedError):
                await send(message)

        scope["asgi"]["spec_version"] = "2.3"
        await app(scope, receive, send_if_connected)

    return run


def wrap_app(app: ASGIApp) -> ASGIWrapper:
    """Prepare an application for `SafeTCPServer`."""
    wrapped = _report_disconnects_as_messages(_discard_unread_bodies(app))
    return ASGIWrapper(cast("ASGIFramework", wrapped))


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
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
    *,
    until: Callable[[], Awaitable[None]] = trio.sleep_forever,
    grace_s: float = 1.0,
    limiter: ConnectionLimiter | None = None,
) -> None:
    """Serve `app` on a bound, listening socket until cancelled or `until` returns.

    In the latter case, requests in progress have `grace_s` seconds to finish. `limiter` replaces
    the default limits on both local and exposed connections.
    """
    config = build_server_config()
    config.keep_alive_timeout = keep_alive_s
    if limiter is not None:
        config.limiter = config.exposed_limiter = limiter
    wrapped = wrap_app(app)
    context = WorkerContext(None)

    async def serve_connection(stream: trio.SocketStream) -> None:
        await SafeTCPServer(wrapped, config, context, {}, stream).run()  # pyright: ignore[reportArgumentType]

    listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(listener))]
    # Hypercorn's `worker_serve` cancels requests without their grace period.
    async with trio.open_nursery() as connections:
        async with trio.open_nursery() as accepting:
            accepting.start_soon(
                partial(
                    trio.serve_listeners, serve_connection, listeners, handler_nursery=connections
                )
            )
            task_status.started()
            await until()
            accepting.cancel_scope.cancel()
        await context.terminated.set()
        connections.cancel_scope.relative_deadline = grace_s
