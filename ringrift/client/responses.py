"""Decode and verify a node's responses, within size limits."""

import hashlib
from typing import Final

import httpx
import msgspec

from ringrift.base.format import format_limit
from ringrift.client.addresses import Address, Remote
from ringrift.client.errors import InvalidResponseError, NotRunningError, RefusedError
from ringrift.wire.decoding import json_decoder
from ringrift.wire.fixes import RemoteAccess, resolve_fixes
from ringrift.wire.join import JoinReply, RenewReply
from ringrift.wire.pairing import ClusterInfo, PairResult
from ringrift.wire.text import sanitize_json
from ringrift.wire.views import ErrorView, EventView, StatusView

MAX_BODY_BYTES: Final = 16 << 20
MAX_FILE_BYTES: Final = 1 << 30
MAX_EVENT_BYTES: Final = 64 << 10
NOT_MODIFIED = 304
_DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)


class EventParser:
    """An incremental parser for server-sent events. It buffers at most one partial event."""

    def __init__(self) -> None:
        self._buffer = b""

    def feed(self, chunk: bytes) -> list[EventView]:
        """Add received bytes and return the completed events. Raises `InvalidResponseError`."""
        *lines, self._buffer = (self._buffer + chunk).split(b"\n")
        if len(self._buffer) > MAX_EVENT_BYTES:
            raise InvalidResponseError(
                f"The node sent an event longer than {MAX_EVENT_BYTES} bytes."
            )
        bodies = (line.rstrip(b"\r")[5:].strip() for line in lines if line.startswith(b"data:"))
        return [decode_response(body, EventView) for body in bodies if body]


class DownloadVerifier:
    """A context that raises a `ClientError` unless the added chunks form the expected file."""

    def __init__(self, sha256: str) -> None:
        self._sha256, self._digest, self._bytes = sha256, hashlib.sha256(), 0

    def add(self, chunk: bytes) -> bytes:
        self._digest.update(chunk)
        self._bytes += len(chunk)
        if self._bytes > MAX_FILE_BYTES:
            raise InvalidResponseError(f"The node sent more than {format_limit(MAX_FILE_BYTES)}.")
        return chunk

    def __enter__(self) -> None:
        pass

    def __exit__(self, _kind: object, error: BaseException | None, _traceback: object) -> None:
        download = f"The download of file {self._sha256[:12]}"
        if isinstance(error, httpx.TransportError):
            raise NotRunningError(
                f"{download} was interrupted after {self._bytes:,} bytes; try again."
            ) from error
        if error is None and self._digest.hexdigest() != self._sha256:
            raise InvalidResponseError(
                f"{download} does not match its hash; try again, or use another node."
            )


def append_limited(body: bytearray, chunk: bytes) -> None:
    body += chunk
    if len(body) > MAX_BODY_BYTES:
        raise InvalidResponseError(
            f"The node's response is longer than {format_limit(MAX_BODY_BYTES)}."
        )


def decode_response[T](body: bytes | bytearray, kind: type[T]) -> T:
    """Decode a response, removing control characters from text that may be displayed."""
    if kind not in (
        JoinReply,
        RenewReply,
        ClusterInfo,
        PairResult,
    ):  # PEM certificates need their newlines
        body = sanitize_json(body)
    try:
        return json_decoder(kind).decode(body)
    except _DECODE_ERRORS as error:
        raise InvalidResponseError(
            f"Cannot decode the node's response as {kind.__name__} ({error}); "
            "run the same ringrift version on the client and the node."
        ) from error


def parse_error_response(status: int, body: bytes | bytearray) -> RefusedError:
    try:
        view = json_decoder(ErrorView).decode(sanitize_json(body))
        return RefusedError(view.error, status, view.code)
    except _DECODE_ERRORS:
        return RefusedError(f"The node returned HTTP status {status} with no message.", status)


def resolve_remote_fixes(status: StatusView, address: Address) -> StatusView:
    """Adapt suggested commands, which a node writes for its own machine, to a remote operator."""
    if isinstance(address, Remote):
        return resolve_fixes(status, RemoteAccess(address.url, str(address.data)))
    return status
