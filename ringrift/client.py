"""The HTTP client of a node: what it shows, what it can be asked to do, its stream of events.

A node is addressed by its Unix socket (a path; acting is possible), by a loopback URL (looking
only), or as a `Remote` by the credentials that `ringrift join` put into a data directory.
`AsyncClient` is `Client` under asyncio or trio. Every failure is a `ClientError` whose text is one
sentence that says what to do.
"""

import os
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar

import httpx
import msgspec

from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.backup import BackupRequest, BackupView
from ringrift.wire.decoding import json_decoder
from ringrift.wire.fixes import RemoteAccess, resolve_fixes
from ringrift.wire.join import JoinReply, JoinRequest, Place, RenewReply, RenewRequest, Token
from ringrift.wire.proxy import Proxy
from ringrift.wire.text import printable_json
from ringrift.wire.tokens import TokensView, TokenView
from ringrift.wire.views import (
    AuditLineView,
    AuditView,
    DayView,
    ErrorView,
    EventsView,
    EventView,
    ModelsView,
    SentinelView,
    SettingsView,
    StatusView,
)

MAX_BODY_BYTES: Final = 16 << 20
MAX_EVENT_BYTES: Final = 64 << 10
MAX_PORT: Final = 65_535
NOT_MODIFIED = 304
MAX_SOCKET_PATH_BYTES: Final = 107  # sun_path of Linux, less its final zero
SOCKET_NAME: Final = "node.sock"
STREAM_IDLE_TIMEOUT_S: Final = 60.0
NODE_SCHEME: Final = "ringrift:"  # of the URI by which a certificate names a node

_TIMEOUT = httpx.Timeout(5.0, connect=2.0)
_JOIN_TIMEOUT = httpx.Timeout(15.0, connect=3.0)
_STREAM_TIMEOUT = httpx.Timeout(5.0, connect=2.0, read=STREAM_IDLE_TIMEOUT_S)
_NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.ProxyError)
_RETRYABLE = (408, 429)
_CERTIFICATE_TIME_ERRORS = (9, 10)  # OpenSSL: not yet valid, expired
_HEADERS = {"accept-encoding": "identity"}  # so that the bound on a body is a bound on memory
_UNREADABLE = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_JOIN_AGAIN = "join again: `ringrift join TOKEN --data DIR` with another directory"

T = TypeVar("T")


class ClientError(Exception):
    """Talking to a node failed; the text is one sentence that says what to do."""


class AddressError(ClientError):
    """What was given as a node's address cannot be one; nothing was asked."""


class CredentialsError(ClientError):
    """The credentials for a remote node, or those that it shows, cannot be used."""


class NotRunningError(ClientError):
    """Nothing answers at the address."""


class OutcomeUnknownError(NotRunningError):
    """An action was sent but no response arrived, so it may or may not have been applied."""


class RefusedError(ClientError):
    """The node understood and refused; the text is its own sentence, `status` that of HTTP."""

    def __init__(self, sentence: str, status: int = 0) -> None:
        super().__init__(sentence)
        self.status = status


class InvalidResponseError(ClientError):
    """The node answered with something this version cannot read."""


def tls_context() -> ssl.SSLContext:
    """What asks nodes; it trusts nobody yet."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # a node's certificate names its id, not where it is
    return context


@dataclass(frozen=True, slots=True)
class Remote:
    """A node by the URL of its peers' port, asked as whoever `data` holds the credentials of."""

    url: str
    data: Path
    proxy: Proxy | None = None

    def __str__(self) -> str:
        return self.url

    @property
    def tls(self) -> Path:
        """Where the credentials are."""
        return self.data / "tls"

    def context(self) -> ssl.SSLContext:
        """TLS to nodes of the cluster only; raises CredentialsError."""
        context = tls_context()
        try:
            context.load_verify_locations(self.tls / "root.pem")
            context.load_cert_chain(self.tls / "node.pem", self.tls / "node.key")
        except FileNotFoundError as error:
            raise CredentialsError(
                f"There are no credentials in {self.tls}; get some with "
                f"`ringrift join TOKEN --data {self.data}`."
            ) from error
        except (OSError, ssl.SSLError) as error:
            reason = error.reason if isinstance(error, ssl.SSLError) else error.strerror
            raise CredentialsError(
                f"The credentials in {self.tls} cannot be used ({reason}); {_JOIN_AGAIN}."
            ) from error
        return context

    def explain_tls_error(self, error: BaseException) -> str | None:
        """What was wrong with a connection that the other side answered; None when nobody did."""
        chain: BaseException | None = error
        while chain is not None:
            if isinstance(chain, ssl.SSLCertVerificationError):
                return (
                    f"Who answers at {self} is no node of the cluster that {self.tls} is for "
                    f"({chain.verify_message}); check the address, --data and the clock."
                )
            chain = chain.__cause__ or chain.__context__
        return None

    def explain_disconnect(self) -> str:
        """What it means when a node ends the connection in the middle of the handshake."""
        return (
            f"The node at {self} hung up: it takes no certificate that is expired or of another "
            f"cluster, and the one in {self.tls} may be; if so, {_JOIN_AGAIN}."
        )

    def check_certificate(self, tls: Any) -> None:
        """Make sure that a verified certificate names a node; raises CredentialsError."""
        names = tls.getpeercert().get("subjectAltName", ()) if tls is not None else ()
        if not any(kind == "URI" and name.startswith(NODE_SCHEME) for kind, name in names):
            raise CredentialsError(f"Who answers at {self} is no node: its certificate names none.")


Address = Path | str | Remote


def node_socket_path(data: Path) -> Path:
    """The Unix socket of the node that lives in this data directory."""
    return data / SOCKET_NAME


def request_join(token: Token, wish: JoinRequest, proxy: Proxy | None = None) -> JoinReply:
    """Knock where the token says until a voter answers; see `wire.join`.

    Raises RefusedError with the cluster's own sentence, and NotRunningError when nobody answers.
    """
    context = tls_context()
    context.load_verify_locations(cadata=token.root)
    urls = [peer_url(place) for place in token.places]
    return _ask_around(context, urls, "/join", msgspec.json.encode(wish), JoinReply, proxy)


def peer_url(place: Place) -> str:
    """Where the peers' port of a node is."""
    return f"https://{place}"


def request_renewal(remote: Remote, places: Sequence[Place], wish: RenewRequest) -> RenewReply:
    """Have credentials renewed, by the remote node or at other places; raises ClientError."""
    urls = [remote.url, *map(peer_url, places)]
    return _ask_around(
        remote.context(), urls, "/renew", msgspec.json.encode(wish), RenewReply, remote.proxy
    )


def _ask_around(
    context: ssl.SSLContext,
    urls: Sequence[str],
    path: str,
    body: bytes,
    kind: type[T],
    proxy: Proxy | None,
) -> T:
    from ringrift.wire.tunnel import Transport

    problems: list[str] = []
    foreign_servers = 0
    with httpx.Client(
        transport=Transport(context, proxy),
        timeout=_JOIN_TIMEOUT,
        headers=_HEADERS,
        trust_env=False,
    ) as http:
        for url in urls:
            try:
                answer = http.post(f"{url}{path}", content=body)
            except httpx.TransportError as error:
                problems.append(f"{url} ({error})")
                foreign_servers += _is_foreign_certificate(error)
                continue
            if answer.status_code in _RETRYABLE or answer.is_server_error:
                problems.append(f"{url} ({_refusal(answer.status_code, answer.content)})")
                continue
            if answer.status_code >= 400:
                raise _refusal(answer.status_code, answer.content)
            return _decode(answer.content, kind)
    if urls and foreign_servers == len(urls):
        raise CredentialsError(
            f"No server at {', '.join(urls)} has a certificate from this cluster. "
            "If the cluster was replaced or moved, join with a new token."
        )
    raise NotRunningError(f"No voter answers that now; asked {'; '.join(problems)}.")


def _is_foreign_certificate(error: BaseException | None) -> bool:
    while error is not None:
        if isinstance(error, ssl.SSLCertVerificationError):
            return error.verify_code not in _CERTIFICATE_TIME_ERRORS
        error = error.__cause__ or error.__context__
    return False


class EventParser:
    """Server-sent events, bytes in and `EventView`s out; holds at most one unfinished event."""

    def __init__(self) -> None:
        self._rest = b""

    def feed(self, chunk: bytes) -> list[EventView]:
        """Take what arrived; return the events it completed. Raises UnreadableAnswerError."""
        *lines, self._rest = (self._rest + chunk).split(b"\n")
        if len(self._rest) > MAX_EVENT_BYTES:
            raise InvalidResponseError(
                f"An event of the node is longer than {MAX_EVENT_BYTES} bytes."
            )
        bodies = (line.rstrip(b"\r")[5:].strip() for line in lines if line.startswith(b"data:"))
        return [_decode(body, EventView) for body in bodies if body]


def _decode(body: bytes | bytearray, kind: type[T]) -> T:
    """Decode a response, removing control characters from text that may be displayed."""
    if kind not in (JoinReply, RenewReply):  # PEM certificates need their newlines
        body = printable_json(body)
    try:
        return json_decoder(kind).decode(body)
    except _UNREADABLE as error:
        raise InvalidResponseError(
            f"The node's answer is no {kind.__name__} of this version ({error}); "
            "run the same ringrift on both sides."
        ) from error


def _refusal(status: int, body: bytes | bytearray) -> RefusedError:
    try:
        return RefusedError(json_decoder(ErrorView).decode(printable_json(body)).error, status)
    except _UNREADABLE:
        return RefusedError(f"The node answered with HTTP status {status} and no reason.", status)


def _outcome_unknown(error: httpx.TransportError, address: Address) -> OutcomeUnknownError:
    timed_out = isinstance(error, httpx.TimeoutException)
    cause = "did not respond in time" if timed_out else "closed the connection without responding"
    return OutcomeUnknownError(
        f"Outcome unknown: the node at {address} {cause}. The action may still have been "
        "applied; check `ringrift audit` before retrying."
    )


def _failure(error: httpx.TransportError, address: Address, path: str) -> ClientError:
    if path == "/actions" and not isinstance(error, _NOT_SENT):
        return _outcome_unknown(error, address)
    if isinstance(error, httpx.ProxyError):
        return NotRunningError(f"Cannot connect to {address} through {error}.")
    if isinstance(error, httpx.ReadTimeout | httpx.WriteTimeout):
        return NotRunningError(f"The node at {address} took the call but did not answer in 5 s.")
    if isinstance(address, Remote):
        if why := address.explain_tls_error(error):
            return ClientError(why)
        if not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout):
            return ClientError(address.explain_disconnect())
        return NotRunningError(
            f"No node answers at {address}; `ringrift members` says where nodes are."
        )
    return NotRunningError(f"No node answers at {address}; start one with `ringrift up`.")


def _checked(address: Address) -> Address:
    if isinstance(address, Path):
        if len(os.fsencode(address)) > MAX_SOCKET_PATH_BYTES:
            raise AddressError(
                f"The socket path {address} is longer than {MAX_SOCKET_PATH_BYTES} bytes; "
                "choose a shorter data directory with --data."
            )
    elif not _is_url(str(address)):
        raise AddressError(
            f"{str(address)!r} is no address: give a path, http://127.0.0.1:8770 or https://HOST:8775."
        )
    return address


def _is_url(text: str) -> bool:
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL:
        return False
    return url.scheme in ("http", "https") and bool(url.host) and (url.port or 0) <= MAX_PORT


# What `Client` and `AsyncClient` share: how they connect, what they ask with, what they read.


def _options(address: Address) -> dict[str, Any]:
    url = "http://localhost" if isinstance(address, Path) else str(address)
    return {"base_url": url, "timeout": _TIMEOUT, "headers": _HEADERS, "trust_env": False}


def _transport(address: Address) -> httpx.HTTPTransport:
    from ringrift.wire.tunnel import Transport  # Deferred, because it imports trio.

    if isinstance(address, Remote):
        return Transport(address.context(), address.proxy)
    return httpx.HTTPTransport(**_connection(address))


def _async_transport(address: Address) -> httpx.AsyncHTTPTransport:
    from ringrift.wire.tunnel import AsyncTransport

    if isinstance(address, Remote):
        return AsyncTransport(address.context(), address.proxy)
    return httpx.AsyncHTTPTransport(**_connection(address))


def _connection(address: Address) -> dict[str, Any]:
    uds = str(address) if isinstance(address, Path) else None
    # A stale SSL_CERT_FILE would end every verb here, though none asks anybody whom it is about.
    return {"uds": uds, "trust_env": False}


def _check_peer(response: httpx.Response, address: Address) -> None:
    if isinstance(address, Remote):
        address.check_certificate(
            response.extensions["network_stream"].get_extra_info("ssl_object")
        )


def _grow(body: bytearray, chunk: bytes) -> None:
    body += chunk
    if len(body) > MAX_BODY_BYTES:
        raise InvalidResponseError(f"The node's answer is longer than {MAX_BODY_BYTES >> 20} MiB.")


def _newest(limit: int, after: int | None) -> dict[str, int | str]:
    return {"limit": limit} if after is None else {"limit": limit, "after": after}


_STREAM_ENDS = (httpx.ReadTimeout, httpx.RemoteProtocolError, httpx.ReadError)


def _with_fixes(status: StatusView, address: Address) -> StatusView:
    """Adapt suggested commands, which a node writes for its own machine, to a remote operator."""
    if isinstance(address, Remote):
        return resolve_fixes(status, RemoteAccess(address.url, str(address.data)))
    return status


class Client:
    """A node's operator interface for plain programs; closes with `with` or `close()`."""

    def __init__(self, address: Address) -> None:
        self.address = _checked(address)
        transport = _transport(address)
        self._http = httpx.Client(transport=transport, **_options(address))

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self._http.close()

    def status(self) -> StatusView:
        return _with_fixes(self._call("GET", "/status", StatusView), self.address)

    def models(self) -> ModelsView:
        return self._call("GET", "/models", ModelsView)

    def recent_events(
        self, limit: int = 100, after: int | None = None, match: str = ""
    ) -> tuple[EventView, ...]:
        """The newest recorded events, oldest first; with `after`, those of a higher seq only.

        With `match`, those in which all of its words occur; nodes of earlier versions disregard it.
        """
        params = _newest(limit, after) | ({"match": match} if match else {})
        return self._call("GET", "/events/recent", EventsView, params=params).events

    def audit(self, limit: int = 100) -> tuple[AuditLineView, ...]:
        """What operators did last, oldest first."""
        return self._call("GET", "/audit", AuditView, params={"limit": limit}).lines

    def tokens(self) -> tuple[TokenView, ...]:
        """Return the unexpired join tokens, without their secrets."""
        return self._call("GET", "/tokens", TokensView).tokens

    def settings(self) -> SettingsView:
        """By which settings the cluster goes."""
        return self._call("GET", "/settings", SettingsView)

    def day(self) -> DayView:
        """The last 24 hours; nodes of earlier versions do not know them."""
        return self._call("GET", "/day", DayView)

    def act(self, request: ActionRequest) -> ActionReply:
        """Ask for a change of desired state; needs the Unix socket, or an operator."""
        return self._call("POST", "/actions", ActionReply, content=msgspec.json.encode(request))

    def backup(self) -> BackupView:
        """Return the node's backup status."""
        return self._call("GET", "/backup", BackupView)

    def start_backup(self, request: BackupRequest) -> BackupView:
        """Start a backup. It is done when `backup().served` reaches the returned `requested`."""
        return self._call("POST", "/backup", BackupView, content=msgspec.json.encode(request))

    def snapshot(self) -> Iterator[bytes]:
        """The whole state as a snapshot file, piece by piece; needs the Unix socket.

        A node that ends in the middle of it raises NotRunningError.
        """
        with self._answer("GET", "/snapshot", timeout=_STREAM_TIMEOUT) as response:
            yield from response.iter_raw()

    def sentinel(self) -> SentinelView:
        """The sentinel's status; only where the address is the sentinel's own URL."""
        return self._call("GET", "/status", SentinelView)

    def events(self) -> Iterator[EventView]:
        """Events as they happen, until the node closes the stream or is silent for a minute."""
        parser = EventParser()
        with self._answer("GET", "/events", timeout=_STREAM_TIMEOUT) as response:
            try:
                for chunk in response.iter_raw():
                    yield from parser.feed(chunk)
            except _STREAM_ENDS:
                return

    def _call(self, method: str, path: str, kind: type[T], **asked: Any) -> T:
        with self._answer(method, path, **asked) as response:
            return _decode(self._body(response), kind)

    @contextmanager
    def _answer(self, method: str, path: str, **asked: Any) -> Generator[httpx.Response]:
        """The answer, when the node is who it should be and does not refuse."""
        try:
            with self._http.stream(method, path, **asked) as response:
                _check_peer(response, self.address)
                if response.status_code >= 400:
                    raise _refusal(response.status_code, self._body(response))
                yield response
        except httpx.TransportError as error:
            raise _failure(error, self.address, path) from error

    def _body(self, response: httpx.Response) -> bytearray:
        body = bytearray()
        for chunk in response.iter_raw():
            _grow(body, chunk)
        return body


class AsyncClient:
    """`Client` for asyncio and trio; closes with `async with` or `aclose()`."""

    def __init__(self, address: Address) -> None:
        self.address = _checked(address)
        self._models: tuple[str, ModelsView] | None = None
        transport = _async_transport(address)
        self._http = httpx.AsyncClient(transport=transport, **_options(address))

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        await self._http.aclose()

    async def status(self) -> StatusView:
        return _with_fixes(await self._call("GET", "/status", StatusView), self.address)

    async def models(self) -> ModelsView:
        """All networks; what this client has already is not sent again."""
        headers = {} if self._models is None else {"if-none-match": self._models[0]}
        async with self._answer("GET", "/models", headers=headers) as response:
            if response.status_code != NOT_MODIFIED or self._models is None:
                view = _decode(await self._body(response), ModelsView)
                self._models = (response.headers.get("etag", ""), view)
            return self._models[1]

    async def recent_events(
        self, limit: int = 100, after: int | None = None, match: str = ""
    ) -> tuple[EventView, ...]:
        params = _newest(limit, after) | ({"match": match} if match else {})
        return (await self._call("GET", "/events/recent", EventsView, params=params)).events

    async def settings(self) -> SettingsView:
        return await self._call("GET", "/settings", SettingsView)

    async def day(self) -> DayView:
        return await self._call("GET", "/day", DayView)

    async def act(self, request: ActionRequest) -> ActionReply:
        content = msgspec.json.encode(request)
        return await self._call("POST", "/actions", ActionReply, content=content)

    async def events(self) -> AsyncIterator[EventView]:
        parser = EventParser()
        async with self._answer("GET", "/events", timeout=_STREAM_TIMEOUT) as response:
            try:
                async for chunk in response.aiter_raw():
                    for event in parser.feed(chunk):
                        yield event
            except _STREAM_ENDS:
                return

    async def _call(self, method: str, path: str, kind: type[T], **asked: Any) -> T:
        async with self._answer(method, path, **asked) as response:
            return _decode(await self._body(response), kind)

    @asynccontextmanager
    async def _answer(self, method: str, path: str, **asked: Any) -> AsyncGenerator[httpx.Response]:
        try:
            async with self._http.stream(method, path, **asked) as response:
                _check_peer(response, self.address)
                if response.status_code >= 400:
                    raise _refusal(response.status_code, await self._body(response))
                yield response
        except httpx.TransportError as error:
            raise _failure(error, self.address, path) from error

    async def _body(self, response: httpx.Response) -> bytearray:
        body = bytearray()
        async for chunk in response.aiter_raw():
            _grow(body, chunk)
        return body
