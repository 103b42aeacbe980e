"""httpx transports with an optional proxy, and a TLS context that can be replaced.

The transports of httpx offer neither, so these use httpcore directly.
"""

import ssl
from collections.abc import AsyncIterator, Generator, Iterator
from contextlib import contextmanager
from typing import Any, Final, cast

import httpcore
import httpx

from ringrift.wire.proxy import Proxy
from ringrift.wire.tunnel import AsyncProxyBackend, ProxyBackend

KEEPALIVE_S: Final = 5.0
MAX_CONNECTIONS: Final = 100
_CORE_ERRORS: Final = (
    httpcore.NetworkError,
    httpcore.ProtocolError,
    httpcore.ProxyError,
    httpcore.TimeoutException,
    httpcore.UnsupportedProtocol,
)


class _Pool(httpcore.ConnectionPool):
    def __init__(self, context: ssl.SSLContext, proxy: Proxy | None) -> None:
        super().__init__(max_connections=MAX_CONNECTIONS)
        self.context = context
        self.backend = None if proxy is None else ProxyBackend(proxy)

    def create_connection(self, origin: httpcore.Origin) -> httpcore.HTTPConnection:
        return httpcore.HTTPConnection(
            origin, self.context, KEEPALIVE_S, network_backend=self.backend
        )


class _AsyncPool(httpcore.AsyncConnectionPool):
    def __init__(self, context: ssl.SSLContext, proxy: Proxy | None) -> None:
        super().__init__(max_connections=MAX_CONNECTIONS)
        self.context = context
        self.backend = None if proxy is None else AsyncProxyBackend(proxy)

    def create_connection(self, origin: httpcore.Origin) -> httpcore.AsyncHTTPConnection:
        return httpcore.AsyncHTTPConnection(
            origin, self.context, KEEPALIVE_S, network_backend=self.backend
        )


class Transport(httpx.BaseTransport):
    """An httpx transport with an optional proxy. Proxy failures raise `httpx.ProxyError`."""

    def __init__(self, context: ssl.SSLContext, proxy: Proxy | None) -> None:
        self._pool = _Pool(context, proxy)

    def replace_context(self, context: ssl.SSLContext) -> None:
        """Use another TLS context for new connections, without disturbing open ones."""
        self._pool.context = context

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        with _map_errors():
            return _convert_response(self._pool.handle_request(_convert_request(request)))

    def close(self) -> None:
        self._pool.close()


class AsyncTransport(httpx.AsyncBaseTransport):
    """The asynchronous version of `Transport`, for trio and asyncio."""

    def __init__(self, context: ssl.SSLContext, proxy: Proxy | None) -> None:
        self._pool = _AsyncPool(context, proxy)

    def replace_context(self, context: ssl.SSLContext) -> None:
        """Use another TLS context for new connections, without disturbing open ones."""
        self._pool.context = context

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        with _map_errors():
            response = await self._pool.handle_async_request(_convert_request(request))
        return _convert_response(response)

    async def aclose(self) -> None:
        await self._pool.aclose()


class _Body(httpx.SyncByteStream, httpx.AsyncByteStream):
    def __init__(self, response: httpcore.Response) -> None:
        self._response = response

    def __iter__(self) -> Iterator[bytes]:
        with _map_errors():
            yield from cast("Iterator[bytes]", self._response.stream)

    async def __aiter__(self) -> AsyncIterator[bytes]:
        with _map_errors():
            async for chunk in cast("AsyncIterator[bytes]", self._response.stream):
                yield chunk

    def close(self) -> None:
        self._response.close()

    async def aclose(self) -> None:
        await self._response.aclose()


def _convert_request(request: httpx.Request) -> httpcore.Request:
    url = request.url
    return httpcore.Request(
        request.method,
        httpcore.URL(scheme=url.raw_scheme, host=url.raw_host, port=url.port, target=url.raw_path),
        headers=request.headers.raw,
        content=request.stream,
        extensions=request.extensions,
    )


def _convert_response(response: httpcore.Response) -> httpx.Response:
    extensions = cast(Any, response).extensions
    return httpx.Response(
        response.status, headers=response.headers, stream=_Body(response), extensions=extensions
    )


@contextmanager
def _map_errors() -> Generator[None]:
    """Raise the httpx exception that has the name of an httpcore exception."""
    try:
        yield
    except _CORE_ERRORS as error:
        raise getattr(httpx, type(error).__name__)(str(error)) from error
