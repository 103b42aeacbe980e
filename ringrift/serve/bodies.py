"""Read request bodies within a limit on their number and on their total size."""

from collections.abc import AsyncGenerator
from contextlib import asynccontextmanager

import trio
from starlette.requests import Request

from ringrift.serve.pool import UnavailableError
from ringrift.wire.http.requests import BODY_TIMEOUT_S, RequestError


class BodyBuffer:
    """Admits requests, and accounts for their bodies until they are answered.

    Args:
        max_requests: The number of requests in progress, including those being refused.
        max_bytes: The total size of their bodies. A single body may be larger.
        max_body_bytes: The size that is assumed for a body without a Content-Length.
        max_wait_s: How long a request may wait for room before its body is read.
    """

    def __init__(
        self, max_requests: int, max_bytes: int, max_body_bytes: int, max_wait_s: float
    ) -> None:
        self._max_requests = max_requests
        self._max_bytes = max_bytes
        self._max_body_bytes = max_body_bytes
        self._max_wait_s = max_wait_s
        self._requests = 0
        self._bytes = 0
        self._freed = trio.Event()

    @asynccontextmanager
    async def hold(self, request: Request) -> AsyncGenerator[bytes]:
        """Yield a request's body.

        Raises:
            UnavailableError: There is no room for the request.
            RequestError: The body is too large or too slow.
            ClientDisconnect: The client left before it had sent the body.
        """
        if self._requests >= self._max_requests:
            raise UnavailableError("queue_full", f"{self._requests} requests are in progress.")
        size = int(request.headers.get("content-length", self._max_body_bytes))
        self._requests += 1
        try:
            if not await self._reserve(size):
                # A client that is still sending would see a reset instead of the response.
                await _receive(request, keep=False)
                raise UnavailableError("queue_full", "Other requests' bodies fill the memory.")
            try:
                yield await _receive(request, keep=True)
            finally:
                self._bytes -= size
                self._freed.set()
                self._freed = trio.Event()
        finally:
            self._requests -= 1

    async def _reserve(self, size: int) -> bool:
        with trio.move_on_after(self._max_wait_s):
            while self._bytes and self._bytes + size > self._max_bytes:
                await self._freed.wait()
            self._bytes += size
            return True
        return False


async def _receive(request: Request, *, keep: bool) -> bytes:
    with trio.move_on_after(BODY_TIMEOUT_S):
        return b"".join([chunk async for chunk in request.stream() if keep])
    raise RequestError(408, f"The request body did not arrive within {BODY_TIMEOUT_S:g} s.")
