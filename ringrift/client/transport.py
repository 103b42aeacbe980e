"""Connection setup and transport errors, shared by `Client` and `AsyncClient`."""

import ssl
import threading
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import httpx

from ringrift.base.format import format_duration
from ringrift.client.addresses import Address, Remote
from ringrift.client.errors import ClientError, NotRunningError, OutcomeUnknownError

STREAM_IDLE_TIMEOUT_S: Final = 60.0
_TIMEOUT = httpx.Timeout(5.0, connect=2.0)
STREAM_TIMEOUT = httpx.Timeout(5.0, connect=2.0, read=STREAM_IDLE_TIMEOUT_S)
DOWNLOAD_TIMEOUT = httpx.Timeout(5.0, connect=2.0, read=300.0)  # The node may have to fetch.
HEADERS = {"accept-encoding": "identity"}  # Compression would defeat the size limit.
STREAM_ENDS = (httpx.ReadTimeout, httpx.RemoteProtocolError, httpx.ReadError)
_NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.ProxyError)


def build_client_options(address: Address) -> dict[str, Any]:
    url = "http://localhost" if isinstance(address, Path) else str(address)
    return {"base_url": url, "timeout": _TIMEOUT, "headers": HEADERS, "trust_env": False}


def create_transport(address: Address) -> httpx.BaseTransport:
    from ringrift.wire.transports import Transport  # Deferred, because it imports trio.

    if isinstance(address, Remote):
        return Transport(address.context(), address.proxy)
    return httpx.HTTPTransport(**_build_transport_options(address))


def create_async_transport(address: Address) -> httpx.AsyncBaseTransport:
    from ringrift.wire.transports import AsyncTransport

    if isinstance(address, Remote):
        return AsyncTransport(address.context(), address.proxy)
    return httpx.AsyncHTTPTransport(**_build_transport_options(address))


def _build_transport_options(address: Address) -> dict[str, Any]:
    if isinstance(address, Path):
        # A socket never uses TLS, and loading the default CA bundle would take 30 ms.
        return {"uds": str(address), "verify": ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)}
    # Ignore the environment, so that a stale SSL_CERT_FILE cannot break local connections.
    return {"trust_env": False}


async def run_in_thread[T](function: Callable[[], T]) -> T:
    """Run a blocking function under trio or asyncio."""
    import asyncio

    import trio

    if trio.lowlevel.in_trio_task():
        return await trio.to_thread.run_sync(function, abandon_on_cancel=True)
    return await asyncio.to_thread(function)


def check_event_loop(previous: object) -> object:
    """Identify the running event loop, and raise `RuntimeError` if a client had used another."""
    import asyncio

    try:
        current: object = asyncio.get_running_loop()
    except RuntimeError:
        current = threading.get_ident()  # trio's sockets remain usable in a later `trio.run`.
    if previous not in (None, current):
        raise RuntimeError(
            "Cannot use an AsyncClient in a second event loop. Create a client for each loop."
        )
    return current


def run_inline[T](function: Callable[[], T]) -> T:
    """Run a blocking function. This replaces `run_in_thread` in the synchronous client."""
    return function()


def is_repeatable(error: httpx.TransportError, method: str) -> bool:
    """Return whether a failed request cannot have changed anything."""
    return method == "GET" or isinstance(error, _NOT_SENT)


def omit_none(**params: int | str | None) -> dict[str, int | str]:
    return {name: value for name, value in params.items() if value is not None}


def check_peer(response: httpx.Response, address: Address) -> None:
    if isinstance(address, Remote):
        address.check_certificate(
            response.extensions["network_stream"].get_extra_info("ssl_object")
        )


def map_transport_error(error: httpx.TransportError, address: Address, path: str) -> ClientError:
    if path == "/actions" and not isinstance(error, _NOT_SENT):
        return _build_outcome_error(error, address)
    if isinstance(error, httpx.ProxyError):
        return NotRunningError(f"Cannot connect to {address} through {error}.")
    if isinstance(error, httpx.ReadTimeout | httpx.WriteTimeout):
        phase = "read" if isinstance(error, httpx.ReadTimeout) else "write"
        limit = format_duration(error.request.extensions["timeout"][phase])
        return NotRunningError(f"The node at {address} did not respond within {limit}.")
    if isinstance(address, Remote):
        if explanation := address.explain_tls_error(error):
            return ClientError(explanation)
        if not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout):
            return ClientError(address.explain_disconnect())
        return NotRunningError(
            f"Cannot connect to a node at {address}; `ringrift members` lists node addresses."
        )
    return NotRunningError(
        f"No node is running at {address}; start one with `ringrift up`, or wait if it is starting."
    )


def _build_outcome_error(error: httpx.TransportError, address: Address) -> OutcomeUnknownError:
    timed_out = isinstance(error, httpx.TimeoutException)
    cause = "did not respond in time" if timed_out else "closed the connection without responding"
    return OutcomeUnknownError(
        f"Outcome unknown: the node at {address} {cause}. The action may still have been "
        "applied; check `ringrift audit` before retrying."
    )
