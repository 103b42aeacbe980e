"""Open connections through a proxy, for httpcore or as plain trio streams.

The proxy support in httpx is not used: it cannot provide the plain stream that peer links need,
omits the brackets around IPv6 addresses in CONNECT, and has no timeout for the SOCKS5 handshake.
python-socks reads a CONNECT response in one call, so a response in two packets corrupts the tunnel.
"""

from collections.abc import Awaitable, Callable, Generator
from contextlib import contextmanager
from functools import partial
from typing import Any, cast

import httpcore
import trio

from ringrift.wire.proxy import Handshake, Proxy, ProxyError

_CLOSED = "connection closed during the handshake; check the scheme and port in peers.proxy"


async def open_stream(host: str, port: int, proxy: Proxy | None) -> trio.SocketStream:
    """Connect directly or through `proxy`. The caller sets the timeout. Raises `OSError`."""
    if proxy is None:
        return await trio.open_tcp_stream(host, port)
    with _map_errors(proxy, ProxyError):
        stream = await trio.open_tcp_stream(proxy.address.host, proxy.address.port)
        try:
            await _negotiate_async(
                proxy.handshake(host, port), stream.send_all, stream.receive_some
            )
        except BaseException:
            await trio.aclose_forcefully(stream)
            raise
        return stream


class ProxyBackend(httpcore.SyncBackend):
    """Opens the connections of httpcore through a proxy."""

    def __init__(self, proxy: Proxy) -> None:
        self._proxy = proxy

    def connect_tcp(
        self, host: str, port: int, timeout: float | None = None, *args: Any, **kwargs: Any
    ) -> httpcore.NetworkStream:
        proxy = self._proxy
        with _map_errors(proxy, httpcore.ProxyError):
            stream = super().connect_tcp(proxy.address.host, proxy.address.port, timeout)
            try:
                _negotiate(proxy.handshake(host, port), stream, timeout)
            except BaseException:
                stream.close()
                raise
            return stream


class AsyncProxyBackend(httpcore.AsyncNetworkBackend):
    """The asynchronous version of `ProxyBackend`, for trio and asyncio."""

    def __init__(self, proxy: Proxy) -> None:
        self._proxy = proxy

    async def connect_tcp(
        self, host: str, port: int, timeout: float | None = None, *args: Any, **kwargs: Any
    ) -> httpcore.AsyncNetworkStream:
        proxy = self._proxy
        backend = cast(
            "httpcore.AsyncNetworkBackend",
            httpcore.TrioBackend() if trio.lowlevel.in_trio_task() else httpcore.AnyIOBackend(),
        )
        with _map_errors(proxy, httpcore.ProxyError):
            stream = await backend.connect_tcp(proxy.address.host, proxy.address.port, timeout)
            try:
                await _negotiate_async(
                    proxy.handshake(host, port),
                    partial(stream.write, timeout=timeout),
                    partial(stream.read, timeout=timeout),
                )
            except BaseException:
                await stream.aclose()
                raise
            return stream


def _negotiate(handshake: Handshake, stream: httpcore.NetworkStream, timeout: float | None) -> None:
    request, length = next(handshake)
    while True:
        stream.write(request, timeout)
        response = b""
        while len(response) < length:
            if not (chunk := stream.read(length - len(response), timeout)):
                raise ProxyError(_CLOSED)
            response += chunk
        try:
            request, length = handshake.send(response)
        except StopIteration:
            return


async def _negotiate_async(
    handshake: Handshake,
    write: Callable[[bytes], Awaitable[None]],
    read: Callable[[int], Awaitable[bytes]],
) -> None:
    request, length = next(handshake)
    while True:
        await write(request)
        response = b""
        while len(response) < length:
            if not (chunk := await read(length - len(response))):
                raise ProxyError(_CLOSED)
            response += chunk
        try:
            request, length = handshake.send(response)
        except StopIteration:
            return


@contextmanager
def _map_errors(proxy: Proxy, error_type: type[Exception]) -> Generator[None]:
    try:
        yield
    except httpcore.TimeoutException as error:
        raise error_type(f"proxy {proxy}: timed out opening a tunnel") from error
    except (OSError, httpcore.NetworkError, trio.BrokenResourceError) as error:
        raise error_type(f"proxy {proxy}: {str(error) or _CLOSED}") from error
