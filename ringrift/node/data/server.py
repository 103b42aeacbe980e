"""Serve blob downloads and uploads on the peer port.

`GET /blobs/{sha256}` streams a file in blocks, which are read outside the event loop. The transfer
ends if the client disconnects or stalls.

`PUT /blobs/{sha256}` accepts only content that matches the hash. A peer can therefore use disk
space down to the configured minimum, but cannot modify stored files.
"""

from collections.abc import Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import partial
from os import fstat
from typing import BinaryIO

import structlog
import trio
from starlette.applications import Starlette
from starlette.requests import Request
from starlette.responses import Response
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.node.data.blobs import BlobStore, BlobWriter, ContentMismatchError, is_sha256
from ringrift.node.net.access import Access, ApiRoute
from ringrift.settings.disk_space import get_free_disk_bytes
from ringrift.wire.http.requests import RequestError, error_response, json_response, parse_unsigned

MAX_DOWNLOADS = 8
"""The limit on concurrent downloads. Further requests receive 503 with `Retry-After`."""
RETRY_AFTER_S = 1
BLOCK_BYTES = 256 * 1024
STALL_TIMEOUT_S = 30.0
"""Time without progress after which a download is disconnected to free its slot."""
MAX_UPLOADS = 4
MAX_UPLOAD_BYTES = 1 << 30
READ_TIMEOUT_S = 30.0
"""Time to wait for the next chunk of an upload."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("blobs")


@dataclass(slots=True)
class Transfer:
    """A download in progress, with `remaining` bytes still to send."""

    file: BinaryIO
    remaining: int
    disconnect: Callable[[], Awaitable[None]]


class BlobServer:
    """The ASGI endpoint for blob downloads."""

    def __init__(self, store: BlobStore, blocking: BlockingRunner, clock: Clock) -> None:
        self._store, self._blocking, self._clock = store, blocking, clock
        self._active = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        try:
            with await self._open_blob(parse_blob_hash(request)) as file:
                await self._respond(request, file, receive, send)
        except RequestError as error:
            response = error_response(error.status, str(error))
            if error.status == 503:
                response.headers["retry-after"] = str(RETRY_AFTER_S)
            await response(scope, receive, send)

    async def _open_blob(self, sha256: str) -> BinaryIO:
        try:
            return await self._blocking(lambda: self._store.path(sha256).open("rb"))
        except OSError as error:
            raise RequestError(404, f"{sha256} is not on this node") from error

    async def _respond(
        self, request: Request, file: BinaryIO, receive: Receive, send: Send
    ) -> None:
        size = fstat(file.fileno()).st_size
        range_start = parse_range_start(request.headers.get("range"))
        offset = range_start or 0
        if range_start is not None and range_start >= size:
            raise RequestError(
                416, f"range starts at byte {range_start}, but the file has {size} bytes"
            )
        headers = {"accept-ranges": "bytes", "content-length": str(size - offset)}
        if range_start is not None:
            headers["content-range"] = f"bytes {range_start}-{size - 1}/{size}"
        start = {
            "type": "http.response.start",
            "status": 200 if range_start is None else 206,
            "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
        }
        if request.method == "HEAD":
            await send(start)
            await send({"type": "http.response.body"})
            return
        if self._active >= MAX_DOWNLOADS:
            raise RequestError(503, f"{MAX_DOWNLOADS} downloads are in progress; try again later")
        self._active += 1
        try:
            file.seek(offset)
            await send(start)
            # The Unix socket has no `hang_up`. Its clients are trusted to finish or disconnect.
            disconnect = getattr(request.state, "hang_up", trio.lowlevel.checkpoint)
            transfer = Transfer(file, size - offset, disconnect)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_cancel_on_disconnect, receive, nursery.cancel_scope)
                nursery.start_soon(self._disconnect_if_stalled, transfer)
                await self._send_blocks(transfer, send)
                nursery.cancel_scope.cancel()
        finally:
            self._active -= 1

    async def _send_blocks(self, transfer: Transfer, send: Send) -> None:
        while transfer.remaining:
            block = await self._blocking(
                lambda: transfer.file.read(min(BLOCK_BYTES, transfer.remaining))
            )
            if not block:
                # Content-Length was already sent, so disconnecting is the only way to fail.
                await transfer.disconnect()
                return
            await send({"type": "http.response.body", "body": block, "more_body": True})
            transfer.remaining -= len(block)
        await send({"type": "http.response.body"})

    async def _disconnect_if_stalled(self, transfer: Transfer) -> None:
        remaining = -1
        while transfer.remaining != remaining:
            remaining = transfer.remaining
            await self._clock.sleep(STALL_TIMEOUT_S)
        log.warning("disconnecting a stalled download", left=remaining)
        # The HTTP server shields its writes, so cancellation alone would not stop the transfer.
        await transfer.disconnect()


def parse_blob_hash(request: Request) -> str:
    """Return the hash in the request path. Raise `RequestError` if it is invalid."""
    sha256 = str(request.path_params["sha256"])
    if not is_sha256(sha256):
        raise RequestError(400, f"invalid SHA-256 {sha256[:80]!r}: expected 64 hex digits")
    return sha256


async def _cancel_on_disconnect(receive: Receive, scope: trio.CancelScope) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
    scope.cancel()


def parse_range_start(header: str | None) -> int | None:
    """Return N for the header `Range: bytes=N-`, or None for anything else.

    HTTP allows a server to ignore ranges, and resuming a download needs no other form.
    """
    unit, _, rest = (header or "").partition("=")
    digits, dash, end = rest.partition("-")
    return parse_unsigned(digits) if unit == "bytes" and dash and not end else None


def build_blob_route(server: BlobServer) -> ApiRoute:
    return ApiRoute("GET", "/blobs/{sha256:path}", server, Access.PEER)


@dataclass(slots=True)
class UploadHandler:
    """The endpoint for blob uploads. It keeps at least `floor_bytes` of disk space free."""

    store: BlobStore
    blocking: BlockingRunner
    clock: Clock
    floor_bytes: int
    on_stored: Callable[[str], None] = lambda sha256: None
    _active: set[str] = field(default_factory=set[str])

    async def put(self, request: Request) -> Response:
        """Store an upload. Respond with 201, or with 200 if the blob already exists."""
        try:
            sha256, size = self._validate_request(request)
            self._active.add(sha256)
            try:
                if await self.blocking(partial(self.store.has, sha256)):
                    return json_response({"kept": False})
                await self._check_free_space(size)
                await self._store_upload(request, sha256, size)
                self.on_stored(sha256)
            finally:
                self._active.discard(sha256)
        except RequestError as error:
            return error_response(error.status, str(error))
        return json_response({"kept": True}, 201)

    def _validate_request(self, request: Request) -> tuple[str, int]:
        """Return the upload's hash and size, or raise `RequestError` to reject it."""
        sha256 = parse_blob_hash(request)
        size = parse_unsigned(request.headers.get("content-length", ""))
        if size is None:
            raise RequestError(411, "the Content-Length header is required")
        if size > MAX_UPLOAD_BYTES:
            raise RequestError(413, f"blob exceeds the limit of {MAX_UPLOAD_BYTES} bytes")
        if sha256 in self._active or len(self._active) >= MAX_UPLOADS:
            raise RequestError(503, "too many concurrent uploads; try again later")
        return sha256, size

    async def _check_free_space(self, size: int) -> None:
        free = await self.blocking(partial(get_free_disk_bytes, self.store.directory))
        if free - size < self.floor_bytes:
            raise RequestError(507, f"not enough disk space for {size} bytes")

    async def _store_upload(self, request: Request, sha256: str, size: int) -> None:
        writer = await self.blocking(partial(BlobWriter, self.store, sha256, size))
        try:
            await self._receive(request, writer)
            await self.blocking(writer.finish)
        except ContentMismatchError as error:
            raise RequestError(422, str(error)) from error
        except OSError as error:
            raise RequestError(507, f"cannot store the blob: {error.strerror}") from error
        finally:
            with trio.CancelScope(shield=True):
                await self.blocking(writer.discard)

    async def _receive(self, request: Request, writer: BlobWriter) -> None:
        block = bytearray()
        async with aclosing(request.stream()) as parts:
            while True:
                part: bytes | None = None
                with self.clock.move_on_after(READ_TIMEOUT_S):
                    part = await anext(parts, b"")
                if part is None:
                    raise RequestError(408, "timed out waiting for the request body")
                block += part
                if len(block) >= BLOCK_BYTES or (not part and block):
                    await self.blocking(partial(writer.write, bytes(block)))
                    block.clear()
                if not part:
                    return


def with_uploads(app: ASGIApp, handler: UploadHandler) -> ASGIApp:
    """Send blob uploads to `handler`, bypassing the stricter size and time limits of `app`."""
    uploads = Starlette(routes=[Route("/blobs/{sha256:path}", handler.put, methods=["PUT"])])

    async def dispatch(scope: Scope, receive: Receive, send: Send) -> None:
        is_put = scope["type"] == "http" and scope["method"] == "PUT"
        await (uploads if is_put and scope["path"].startswith("/blobs/") else app)(
            scope, receive, send
        )

    return dispatch
