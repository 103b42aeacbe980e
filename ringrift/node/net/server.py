"""Bind the node's ports and Unix socket, and serve each in a background loop."""

import errno
import os
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from pathlib import Path

import psutil
import structlog
import trio
from starlette.types import ASGIApp

from ringrift.base.clock import Clock
from ringrift.base.limits import PSUTIL_ERRORS
from ringrift.node.runtime.loops import Body, LoopReporter
from ringrift.node.runtime.socket_file import SocketFile
from ringrift.wire.http.server import serve
from ringrift.wire.join import Place
from ringrift.wire.problems import kinds

BIND_RETRY_S = 3.0
BACKLOG = 128

log: structlog.stdlib.BoundLogger = structlog.get_logger("http")


Bind = Callable[[LoopReporter], Awaitable[socket.socket]]


def build_server_loop(app: ASGIApp, bind: Bind, keep_alive_s: float) -> Body:
    """Return a loop that serves `app`, and binds a Unix socket again if its file is removed."""

    async def body(reporter: LoopReporter) -> None:
        while True:
            with await bind(reporter) as listener:
                name = listener.getsockname()
                is_unix = listener.family == socket.AF_UNIX
                file = SocketFile(Path(name)) if is_unix else None
                address = name if is_unix else f"http://{Place(*name[:2])}"
                async with trio.open_nursery() as nursery:
                    await nursery.start(serve, app, listener, keep_alive_s)
                    reporter.ready(f"listening on {address}")
                    if file is not None:
                        await file.cancel_when_lost(nursery.cancel_scope)

    return body


class BindError(OSError):
    """A TCP port or Unix socket could not be bound."""


def bind(host: str, port: int) -> socket.socket:
    """Listen on a local address. Port 0 selects a free port.

    The host `::` listens on all IPv4 and IPv6 addresses, or only IPv4 if IPv6 is unavailable.

    Raises:
        BindError: Binding failed. If the port is in use, the message names the process.
    """
    if host == "::" and not socket.has_dualstack_ipv6():
        host = "0.0.0.0"
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        listener = socket.socket(family, socket.SOCK_STREAM)
    except OSError as error:
        if error.errno != errno.EAFNOSUPPORT:
            raise
        raise BindError(f"Cannot listen on port {port} of {host}: IPv6 is unavailable") from error
    listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
    if host == "::":
        listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
    try:
        listener.bind((host, port))
    except OSError as error:
        listener.close()
        if error.errno == errno.EADDRNOTAVAIL:
            raise BindError(
                f"Cannot listen on port {port} of {host}: this machine does not have that address. "
                "Correct the listen setting, or bring up the network interface"
            ) from error
        if error.errno != errno.EADDRINUSE:
            raise BindError(f"Cannot listen on port {port} of {host}: {error.strerror}") from error
        raise BindError(
            f"Cannot listen on port {port} of {host}: already in use{_describe_port_owner(port)}. "
            "Stop the process that uses it, or choose other ports with --port-offset"
        ) from error
    listener.listen(BACKLOG)
    return listener


async def bind_when_available(
    host: str, port: int, clock: Clock, reporter: LoopReporter | None = None
) -> socket.socket:
    """Like `bind`, but retry, because a VPN may assign the address long after the boot."""
    has_failed = False
    while True:
        try:
            # Finding the process that holds the port can take long.
            listener = await trio.to_thread.run_sync(bind, host, port)
        except BindError as error:
            if not has_failed:
                log.warning("cannot listen yet; retrying", reason=str(error))
            has_failed = True
            if reporter is not None:
                reporter.report(problem=kinds.LISTEN_FAILED.build(str(error)))
            await clock.sleep(BIND_RETRY_S)
        else:
            if has_failed and reporter is not None:
                reporter.report()
            return listener


def bind_unix(path: Path) -> socket.socket:
    """Listen on a Unix socket with mode 0600.

    An existing socket file is replaced, so the caller must hold the data directory lock.
    """
    with suppress(FileNotFoundError):
        path.unlink()
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    # Use umask instead of chmod, so that the socket is never accessible to other users.
    previous_umask = os.umask(0o177)
    try:
        listener.bind(str(path))
    except OSError as error:
        listener.close()
        raise BindError(f"Cannot bind socket {path}: {error.strerror}") from error
    finally:
        os.umask(previous_umask)
    listener.listen(BACKLOG)
    return listener


def _describe_port_owner(port: int) -> str:
    """Describe the process listening on a port, if the current user can see it."""
    try:
        connections = psutil.net_connections("tcp")
    except PSUTIL_ERRORS:
        return ""
    for connection in connections:
        listening = connection.status == psutil.CONN_LISTEN
        if listening and tuple(connection.laddr)[1:] == (port,) and connection.pid:
            with suppress(*PSUTIL_ERRORS):
                return f" by {psutil.Process(connection.pid).name()} (pid {connection.pid})"
    return ""
