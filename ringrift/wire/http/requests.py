"""Limit and decode HTTP requests, and build JSON responses, for any of the HTTP servers."""

from collections.abc import Iterable
from urllib.parse import urlsplit

import msgspec
from starlette.datastructures import Headers
from starlette.responses import Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from ringrift.wire.views import ErrorView

LOCAL_HOSTS = frozenset({"127.0.0.1", "localhost"})


BODY_TIMEOUT_S = 10.0
"""The time allowed for receiving a complete request body."""


class RequestError(Exception):
    """An error that is returned to the client as an HTTP status and an `ErrorView`."""

    def __init__(self, status: int, message: str, code: str | None = None) -> None:
        super().__init__(message)
        self.status, self.code = status, code


def error_response(status: int, message: str, code: str | None = None) -> Response:
    return json_response(ErrorView(error=message, code=code), status)


def json_response(body: object, status: int = 200) -> Response:
    return Response(msgspec.json.encode(body), status, media_type="application/json")


def decode_body[T](decoder: msgspec.json.Decoder[T], body: bytes | msgspec.Raw, expected: str) -> T:
    """Decode a JSON body. Raises `RequestError`, naming the `expected` kind of body."""
    try:
        return decoder.decode(body)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        reason = " ".join(str(error).split())[:300]
        raise RequestError(400, f"Invalid {expected}: {reason}") from error


class RequestGuard:
    """Middleware that rejects unprintable paths, foreign hosts and origins, and oversized bodies.

    The Host and Origin checks stop web pages from reaching loopback through DNS rebinding or
    cross-origin requests.

    With `local=False`, any Host is accepted and every Origin is rejected. This suits the peer port:
    a node may not know all of its external addresses, and DNS rebinding fails the TLS handshake
    because browsers do not trust the cluster's root.
    """

    def __init__(self, app: ASGIApp, max_body_bytes: int, *, local: bool = True) -> None:
        self._app = app
        self._max_body_bytes = max_body_bytes
        self._local = local

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope["type"] != "http":
            await self._app(scope, receive, send)
            return
        try:
            if (invalid := find_path_error(scope["path"])) is not None:
                raise invalid
            check_headers(Headers(scope=scope), self._max_body_bytes, local=self._local)
        except RequestError as error:
            await error_response(error.status, str(error))(scope, receive, send)
            return
        received_bytes = 0

        async def receive_limited() -> Message:
            nonlocal received_bytes
            message = await receive()
            received_bytes += len(message.get("body", b""))
            if received_bytes > self._max_body_bytes:
                raise RequestError(413, _format_size_error(self._max_body_bytes))
            return message

        await self._app(scope, receive_limited, send)


def find_path_error(path: str) -> RequestError | None:
    """Return the error for a decoded path with unprintable characters, or None if it is valid.

    Starlette's routes ignore a trailing newline, so such a path could reach a route without
    matching its authorization rule.
    """
    if path.isprintable():
        return None
    return RequestError(400, f"Invalid path {path[:100]!r}: expected only printable characters")


def check_headers(headers: Headers, max_body_bytes: int, *, local: bool) -> None:
    """Raise `RequestError` if the Host, Origin or Content-Length header is unacceptable."""
    host = headers.get("host", "")
    if local and not is_local_host(host):
        raise RequestError(403, f"Host {host[:80]!r} is not allowed; use 127.0.0.1 or localhost")
    if _parse_host(f"//{host}") is None:
        raise RequestError(400, f"Invalid Host header {host[:80]!r}")
    origin = headers.get("origin")
    if origin is not None and not (local and _parse_host(origin) in LOCAL_HOSTS):
        raise RequestError(403, f"Requests from origin {origin[:80]!r} are not allowed")
    raw_length = headers.get("content-length", "0")
    if (length := parse_unsigned(raw_length)) is None:
        raise RequestError(400, f"Invalid Content-Length {raw_length[:20]!r}: expected an integer")
    if length > max_body_bytes:
        raise RequestError(413, _format_size_error(max_body_bytes))


def is_local_host(header: str) -> bool:
    """Return whether a Host header names this machine's loopback address."""
    return _parse_host(f"//{header}") in LOCAL_HOSTS


def parse_unsigned(text: str) -> int | None:
    """Parse an unsigned integer of up to 18 ASCII digits. Return None if it is invalid."""
    return int(text) if text.isascii() and text.isdigit() and len(text) <= 18 else None


def parse_int_parameter[T](
    values: Iterable[str], name: str, *, default: T, low: int, high: int
) -> int | T:
    """Parse an integer query parameter that may appear at most once. Raises `RequestError`."""
    given = list(values)
    if not given:
        return default
    number = parse_unsigned(given[0])
    if len(given) > 1 or number is None:
        raise RequestError(400, f"{name} must be a single integer from {low} to {high}")
    if not low <= number <= high:
        raise RequestError(400, f"{name} must be from {low} to {high}, not {number}")
    return number


def _parse_host(url: str) -> str | None:
    """Return the host of a URL, or None if the URL is invalid or has no host."""
    try:
        parts = urlsplit(url)
        _ = parts.port  # Raises ValueError for an invalid port.
    except ValueError:
        return None
    return parts.hostname


def _format_size_error(max_body_bytes: int) -> str:
    return f"The request body exceeds the limit of {max_body_bytes} bytes"
