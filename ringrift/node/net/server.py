"""Binds ports and serves HTTP on them; a failure of a connection stays in that connection.

hypercorn 0.18.0 lets an exception of one connection escape into its nursery, which ends the whole
process: a good WebSocket upgrade followed by garbage in the same packet is enough (hypercorn #225).
`SafeTCPServer` catches it, counts it and closes the stream. `hypercorn.trio.run.TCPServer` is
private API, hence the exact version in pyproject.toml and the fuzz test.

It also keeps a connection for the whole of its idle time when its client has left (300 port checks
would hold 300 files for 75 s), and knows no bound: at the limit of open files a node would stop
answering. `SafeTCPServer` ends it at once, and a `ConnectionLimiter` ends those that have been idle longest.
"""

import errno
import os
import socket
from collections.abc import AsyncGenerator, Callable, Generator
from contextlib import asynccontextmanager, contextmanager, suppress
from pathlib import Path
from typing import cast

import hypercorn.trio.run
import psutil
import structlog
import trio
from hypercorn.app_wrappers import ASGIWrapper
from hypercorn.config import Config, Sockets
from hypercorn.trio.tcp_server import TCPServer
from hypercorn.typing import ASGIFramework
from starlette.types import ASGIApp

from ringrift.node.runtime.limits import get_open_file_limit
from ringrift.node.runtime.loops import Body, LoopReporter
from ringrift.node.runtime.socket_file import SocketFile

CLOSE_TIMEOUT_S = 1.0
BACKLOG = 128
FILE_LIMIT_DIVISOR = 8
"""Of so many files that may be open, one may be a connection of a port: there are other ports, the
streams of peers, the log and the children."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("http")


class ConnectionLimiter:
    """The connections of one port: `most` at a time, of which one that is idle gives way."""

    def __init__(self, most: int) -> None:
        self._most = most
        self._open = 0
        self._idle: dict[object, trio.abc.AsyncResource] = {}

    @asynccontextmanager
    async def admit(self) -> AsyncGenerator[bool]:
        """Count a connection while the context lasts; says whether there is room for it."""
        self._open += 1
        try:
            if self._open > self._most and self._idle:
                longest = next(iter(self._idle))
                await trio.aclose_forcefully(self._idle.pop(longest))
                yield True
            else:
                yield self._open <= self._most
        finally:
            self._open -= 1

    @contextmanager
    def idle(self, stream: trio.abc.AsyncResource) -> Generator[None]:
        """Note that a connection waits for its next request while the context lasts."""
        mark = object()
        self._idle[mark] = stream
        try:
            yield
        finally:
            self._idle.pop(mark, None)


class ServerConfig(Config):
    """What the connections of one port share: settings, and the crowd that they are."""

    def __init__(self) -> None:
        super().__init__()
        self.limiter = ConnectionLimiter(get_open_file_limit() // FILE_LIMIT_DIVISOR)


class SafeTCPServer(TCPServer):
    """One connection, which ends with its client; its exceptions end it and nothing else."""

    _left = False

    async def run(self) -> None:
        try:
            async with self._crowd.admit() as admitted:
                if admitted:
                    await super().run()
                else:
                    await trio.aclose_forcefully(self.stream)
        except* Exception as failures:  # noqa: BLE001 - whatever it is, it stays in here
            log.warning("a connection failed", reason=repr(failures.exceptions[0])[:300])
            with trio.move_on_after(CLOSE_TIMEOUT_S, shield=True):
                await trio.aclose_forcefully(self.stream)

    @property
    def _crowd(self) -> ConnectionLimiter:
        assert isinstance(self.config, ServerConfig)
        return self.config.limiter

    async def _read_data(self) -> None:
        await super()._read_data()
        self._left = True
        await self.idle_task.stop()

    async def _idle_timeout(self) -> None:
        if not self._left:  # an answer that was under way makes it idle once more
            with self._crowd.idle(self.stream):
                await super()._idle_timeout()


def build_server_config() -> Config:
    """hypercorn speaking HTTP/1.1 only, which says nothing of itself and writes no log."""
    config = ServerConfig()
    config.alpn_protocols = ["http/1.1"]
    config.include_server_header = False
    config.accesslog = config.errorlog = None
    return config


Bind = Callable[[], socket.socket]


def server_loop(app: ASGIApp, bind: Bind, keep_alive_s: float) -> Body:
    """Return a loop that serves `app`, and binds a Unix socket again if its file is removed."""

    async def body(pulse: LoopReporter) -> None:
        while True:
            with bind() as listener:
                is_unix = listener.family == socket.AF_UNIX
                file = SocketFile(Path(listener.getsockname())) if is_unix else None
                async with trio.open_nursery() as nursery:
                    (place,) = await nursery.start(serve, app, listener, keep_alive_s)
                    pulse.ready(f"answering on {place}")
                    if file is not None:
                        await file.cancel_when_lost(nursery.cancel_scope)

    return body


async def serve(
    app: ASGIApp,
    listener: socket.socket,
    keep_alive_s: float,
    task_status: trio.TaskStatus[list[str]] = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve `app` on a bound, listening socket until cancelled."""
    # Set here and not at import, so that only a process that serves is touched.
    hypercorn.trio.run.TCPServer = SafeTCPServer  # pyright: ignore[reportPrivateImportUsage]
    config = build_server_config()
    config.keep_alive_timeout = keep_alive_s
    config.graceful_timeout = 1.0
    await hypercorn.trio.run.worker_serve(
        ASGIWrapper(cast("ASGIFramework", app)),
        config,
        sockets=Sockets([], [listener], []),
        shutdown_trigger=trio.sleep_forever,
        task_status=task_status,
    )


class BindError(OSError):
    """A port or socket that cannot be bound; one sentence."""


def bind_loopback(port: int) -> socket.socket:
    """Listen on 127.0.0.1; see `bind`."""
    return bind("127.0.0.1", port)


def bind(host: str, port: int) -> socket.socket:
    """Listen on an address of this machine; port 0 takes any free one.

    ``::`` means all, of both families, or those of IPv4 where there is no IPv6. Raises `BindError`,
    naming the owner of a port that is taken.
    """
    if host == "::" and not socket.has_dualstack_ipv6():
        host = "0.0.0.0"
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    listener = socket.socket(family, socket.SOCK_STREAM)
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if host == "::":
        listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    try:
        listener.bind((host, port))
    except OSError as error:
        listener.close()
        if error.errno != errno.EADDRINUSE:
            raise BindError(
                f"port {port} of {host} cannot be listened on: {error.strerror}"
            ) from error
        raise BindError(
            f"port {port} of {host} is taken{_owner_of(port)}; stop that, or move all ports of "
            f"this node with --port-offset ({error.strerror})"
        ) from error
    listener.listen(BACKLOG)
    return listener


def bind_unix(path: Path) -> socket.socket:
    """Listen on a Unix socket that only this user may open (mode 0600).

    A socket left behind by an earlier boot is replaced: whoever calls holds the directory's lock.
    """
    with suppress(FileNotFoundError):
        path.unlink()
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    # The mode must be right from the first moment, so the mask is set around the bind.
    before = os.umask(0o177)
    try:
        listener.bind(str(path))
    except OSError as error:
        listener.close()
        raise BindError(f"the socket {path} cannot be bound: {error.strerror}") from error
    finally:
        os.umask(before)
    listener.listen(BACKLOG)
    return listener


def _owner_of(port: int) -> str:
    """Name the process that listens on a port, as far as this user may know."""
    try:
        connections = psutil.net_connections("tcp4")
    except (psutil.Error, OSError):
        return ""
    for connection in connections:
        listening = connection.status == psutil.CONN_LISTEN
        if listening and tuple(connection.laddr)[1:] == (port,) and connection.pid:
            with suppress(psutil.Error):
                return f" by {psutil.Process(connection.pid).name()} (pid {connection.pid})"
    return ""
