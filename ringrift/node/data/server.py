"""Serves blobs at the peers' port, and takes in those of nodes that nobody can reach.

`GET /blobs/{sha256}`: a file goes out in blocks that are read off the event loop, so it is never in
memory as a whole. A transfer ends when its member leaves, or takes nothing for a while.

`PUT /blobs/{sha256}`: what is sent must have the hash that it is sent under, so a node can fill the
disk of another, down to the floor that its operator set, but not change what lies there.
"""

import shutil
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

from ringrift.node.data.blobs import BlobStore, BlobWriter, ContentMismatchError, is_sha256
from ringrift.node.net.access import RequestError, error_response, json_response, parse_unsigned
from ringrift.node.runtime.clock import BlockingRunner, Clock

MAX_DOWNLOADS = 8
"""Blobs that leave at once; whoever comes then is asked to come back."""
RETRY_AFTER_S = 1
BLOCK_BYTES = 256 * 1024
STALL_TIMEOUT_S = 30.0
"""A transfer of which not a block was taken for this long is ended: it keeps others waiting."""
MAX_UPLOADS = 4
MAX_UPLOAD_BYTES = 1 << 30
READ_TIMEOUT_S = 30.0
"""How long a block may take to come."""

log: structlog.stdlib.BoundLogger = structlog.get_logger("blobs")


@dataclass(slots=True)
class Transfer:
    """One blob on its way out: where it is read, how much of it is to go, and how it is ended."""

    file: BinaryIO
    remaining: int
    disconnect: Callable[[], Awaitable[None]]


class BlobServer:
    """Hands out blobs over HTTPS; an ASGI endpoint."""

    def __init__(self, store: BlobStore, blocking: BlockingRunner, clock: Clock) -> None:
        self._store, self._blocking, self._clock = store, blocking, clock
        self._under_way = 0

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        request = Request(scope)
        try:
            with await self._opened(parse_blob_hash(request)) as file:
                await self._answer(request, file, receive, send)
        except RequestError as error:
            answer = error_response(error.status, str(error))
            if error.status == 503:
                answer.headers["retry-after"] = str(RETRY_AFTER_S)
            await answer(scope, receive, send)

    async def _opened(self, sha256: str) -> BinaryIO:
        try:
            return await self._blocking(lambda: self._store.path(sha256).open("rb"))
        except OSError as error:
            raise RequestError(404, f"{sha256} is not on this node") from error

    async def _answer(self, request: Request, file: BinaryIO, receive: Receive, send: Send) -> None:
        size = fstat(file.fileno()).st_size
        begin = parse_range_start(request.headers.get("range"))
        first = begin or 0
        if begin is not None and begin >= size:
            raise RequestError(416, f"there is no byte {begin} in a file of {size}")
        headers = {"accept-ranges": "bytes", "content-length": str(size - first)}
        if begin is not None:
            headers["content-range"] = f"bytes {begin}-{size - 1}/{size}"
        start = {
            "type": "http.response.start",
            "status": 200 if begin is None else 206,
            "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
        }
        if request.method == "HEAD":
            await send(start)
            await send({"type": "http.response.body"})
            return
        if self._under_way >= MAX_DOWNLOADS:
            raise RequestError(503, f"{MAX_DOWNLOADS} transfers are under way; try again")
        self._under_way += 1
        try:
            file.seek(first)
            await send(start)
            transfer = Transfer(file, size - first, request.state.hang_up)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(_until_gone, receive, nursery.cancel_scope)
                nursery.start_soon(self._until_stalled, transfer)
                await self._send_blocks(transfer, send)
                nursery.cancel_scope.cancel()
        finally:
            self._under_way -= 1

    async def _send_blocks(self, transfer: Transfer, send: Send) -> None:
        while transfer.remaining:
            block = await self._blocking(
                lambda: transfer.file.read(min(BLOCK_BYTES, transfer.remaining))
            )
            if not block:
                # The length was promised already, so only a broken connection can take it back.
                await transfer.disconnect()
                return
            await send({"type": "http.response.body", "body": block, "more_body": True})
            transfer.remaining -= len(block)
        await send({"type": "http.response.body"})

    async def _until_stalled(self, transfer: Transfer) -> None:
        left = -1
        while transfer.remaining != left:
            left = transfer.remaining
            await self._clock.sleep(STALL_TIMEOUT_S)
        log.warning("a transfer stalled", left=left)
        # The server shields what it sends: cancelling alone would not end it.
        await transfer.disconnect()


def parse_blob_hash(request: Request) -> str:
    """Which blob is meant. Raises RequestError when none can be."""
    sha256 = str(request.path_params["sha256"])
    if not is_sha256(sha256):
        raise RequestError(400, f"{sha256[:80]!r} is no sha256 of 64 hex digits")
    return sha256


async def _until_gone(receive: Receive, scope: trio.CancelScope) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
    scope.cancel()


def parse_range_start(header: str | None) -> int | None:
    """Where `Range: bytes=N-` begins; None for any other, which is answered as if there was none.

    (A server may ignore ranges; several, or ones with an end, are of no use here.)
    """
    unit, _, rest = (header or "").partition("=")
    digits, dash, end = rest.partition("-")
    return parse_unsigned(digits) if unit == "bytes" and dash and not end else None


def blob_route(server: BlobServer) -> Route:
    return Route("/blobs/{sha256:path}", server, methods=["GET"])


@dataclass(slots=True)
class UploadHandler:
    """Takes blobs in, as long as `floor_bytes` of the disk stay free."""

    store: BlobStore
    blocking: BlockingRunner
    clock: Clock
    floor_bytes: int
    on_stored: Callable[[str], None] = lambda sha256: None
    _under_way: set[str] = field(default_factory=set[str])

    async def put(self, request: Request) -> Response:
        """Answer 201 when the blob was taken, 200 when it was here already."""
        try:
            sha256, size = self._announced(request)
            self._under_way.add(sha256)
            try:
                if await self.blocking(partial(self.store.has, sha256)):
                    return json_response({"kept": False})
                await self._require_room(size)
                await self._take(request, sha256, size)
                self.on_stored(sha256)
            finally:
                self._under_way.discard(sha256)
        except RequestError as error:
            return error_response(error.status, str(error))
        return json_response({"kept": True}, 201)

    def _announced(self, request: Request) -> tuple[str, int]:
        """Hash and length of what is to come. Raises RequestError when it is not to come."""
        sha256 = parse_blob_hash(request)
        size = parse_unsigned(request.headers.get("content-length", ""))
        if size is None:
            raise RequestError(411, "say in content-length how long the blob is")
        if size > MAX_UPLOAD_BYTES:
            raise RequestError(413, f"a blob may have {MAX_UPLOAD_BYTES} bytes")
        if sha256 in self._under_way or len(self._under_way) >= MAX_UPLOADS:
            raise RequestError(503, "too much is coming in; try again")
        return sha256, size

    async def _require_room(self, size: int) -> None:
        free = (await self.blocking(partial(shutil.disk_usage, self.store.directory))).free
        if free - size < self.floor_bytes:
            raise RequestError(507, f"there is no room here for {size} bytes more")

    async def _take(self, request: Request, sha256: str, size: int) -> None:
        incoming = await self.blocking(partial(BlobWriter, self.store, sha256, size))
        try:
            await self._receive(request, incoming)
            await self.blocking(incoming.finish)
        except ContentMismatchError as error:
            raise RequestError(422, str(error)) from error
        except OSError as error:
            raise RequestError(507, f"it cannot be kept here: {error.strerror}") from error
        finally:
            with trio.CancelScope(shield=True):
                await self.blocking(incoming.discard)

    async def _receive(self, request: Request, incoming: BlobWriter) -> None:
        block = bytearray()
        async with aclosing(request.stream()) as parts:
            while True:
                part: bytes | None = None
                with self.clock.move_on_after(READ_TIMEOUT_S):
                    part = await anext(parts, b"")
                if part is None:
                    raise RequestError(408, "nothing more came")
                block += part
                if len(block) >= BLOCK_BYTES or (not part and block):
                    await self.blocking(partial(incoming.write, bytes(block)))
                    block.clear()
                if not part:
                    return


def with_uploads(app: ASGIApp, handler: UploadHandler) -> ASGIApp:
    """An app that also takes blobs in, which are longer than other bodies and take longer to come;
    `app` answers everything else."""
    taking = Starlette(routes=[Route("/blobs/{sha256:path}", handler.put, methods=["PUT"])])

    async def either(scope: Scope, receive: Receive, send: Send) -> None:
        sent = scope["type"] == "http" and scope["method"] == "PUT"
        await (taking if sent and scope["path"].startswith("/blobs/") else app)(
            scope, receive, send
        )

    return either
