"""HTTP clients for monitoring and operating a node.

`Client` is synchronous. `AsyncClient` has the same methods and runs under asyncio or trio. Both
accept three kinds of address:

    Client(node_socket_path(data))                # Unix socket: full access
    Client("http://127.0.0.1:8770")               # loopback: read-only
    Client(Remote("https://gpu-3:8775", data))    # peer port: access depends on the role

Request failures raise a subclass of `ClientError`, or `ClientError` itself, with a message suitable
for display.
"""

import hashlib
import os
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Generator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any, Final, TypeVar
from urllib.parse import quote

import httpx
import msgspec

from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.backup import BackupRequest, BackupView
from ringrift.wire.decoding import json_decoder
from ringrift.wire.details import AccessView, NodeDetailView, WorkDetailView, WorkListView
from ringrift.wire.files import ShardQuery, ShardsView
from ringrift.wire.fixes import RemoteAccess, resolve_fixes
from ringrift.wire.games import GameSummaryView, GamesView, GameView
from ringrift.wire.join import JoinReply, JoinRequest, Place, RenewReply, RenewRequest, Token
from ringrift.wire.logs import LogLevel, LogsView
from ringrift.wire.proxy import Proxy
from ringrift.wire.text import sanitize_json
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
    WorkView,
)

MAX_BODY_BYTES: Final = 16 << 20
MAX_FILE_BYTES: Final = 1 << 30
MAX_EVENT_BYTES: Final = 64 << 10
MAX_PORT: Final = 65_535
NOT_MODIFIED = 304
MAX_SOCKET_PATH_BYTES: Final = 107  # Linux's sun_path, excluding the NUL terminator
SOCKET_NAME: Final = "node.sock"
STREAM_IDLE_TIMEOUT_S: Final = 60.0
NODE_SCHEME: Final = "ringrift:"  # The URI scheme of node IDs in certificates

_TIMEOUT = httpx.Timeout(5.0, connect=2.0)
_JOIN_TIMEOUT = httpx.Timeout(15.0, connect=3.0)
_STREAM_TIMEOUT = httpx.Timeout(5.0, connect=2.0, read=STREAM_IDLE_TIMEOUT_S)
_DOWNLOAD_TIMEOUT = httpx.Timeout(
    5.0, connect=2.0, read=300.0
)  # The node may fetch the file first.
_NOT_SENT = (httpx.ConnectError, httpx.ConnectTimeout, httpx.PoolTimeout, httpx.ProxyError)
_RETRYABLE = (408, 429)
_CERTIFICATE_TIME_ERRORS = (9, 10)  # OpenSSL: not yet valid, expired
_HEADERS = {"accept-encoding": "identity"}  # Compression would defeat the size limit.
_DECODE_ERRORS = (msgspec.DecodeError, UnicodeDecodeError, RecursionError)
_JOIN_AGAIN = "join again with `ringrift join TOKEN --data NEW_DIR`"

T = TypeVar("T")


class ClientError(Exception):
    """The base class for errors in communicating with a node."""


class AddressError(ClientError):
    """The node address is invalid. No request was sent."""


class CredentialsError(ClientError):
    """The client's credentials or the server's certificate are unusable."""


class NotRunningError(ClientError):
    """The node is unreachable or did not respond in time."""


class OutcomeUnknownError(NotRunningError):
    """An action was sent but no response arrived, so it may or may not have been applied."""


class RefusedError(ClientError):
    """The node returned an HTTP error. The exception's message is the node's explanation.

    Attributes:
        status: The HTTP status code.
        code: A stable result code if the cluster's state machine refused the request. It is
            None for other errors, and in clusters below state format 11.
    """

    def __init__(self, sentence: str, status: int = 0, code: str | None = None) -> None:
        super().__init__(sentence)
        self.status = status
        self.code = code


class InvalidResponseError(ClientError):
    """The response is malformed, too large or incompatible with this version."""


def tls_context() -> ssl.SSLContext:
    """Create a TLS 1.3 client context with no trusted certificates."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    context.check_hostname = False  # Certificates contain node IDs instead of host names.
    return context


@dataclass(frozen=True, slots=True)
class Remote:
    """The address of a node's peer port and the credentials used to access it.

    Attributes:
        url: The peer port's URL, such as `https://gpu-3:8775`.
        data: A data directory with credentials from `ringrift join`.
        proxy: The proxy to connect through, if any.
    """

    url: str
    data: Path
    proxy: Proxy | None = None

    def __str__(self) -> str:
        return self.url

    @property
    def tls(self) -> Path:
        """The directory that contains the credentials."""
        return self.data / "tls"

    def context(self) -> ssl.SSLContext:
        """Create a TLS context that trusts only this cluster.

        Raises:
            CredentialsError: The credentials are missing or unreadable.
        """
        context = tls_context()
        try:
            context.load_verify_locations(self.tls / "root.pem")
            context.load_cert_chain(self.tls / "node.pem", self.tls / "node.key")
        except FileNotFoundError as error:
            raise CredentialsError(
                f"No credentials found in {self.tls}; create them with "
                f"`ringrift join TOKEN --data {self.data}`."
            ) from error
        except (OSError, ssl.SSLError) as error:
            reason = error.reason if isinstance(error, ssl.SSLError) else error.strerror
            raise CredentialsError(
                f"The credentials in {self.tls} cannot be used ({reason}); {_JOIN_AGAIN}."
            ) from error
        return context

    def explain_tls_error(self, error: BaseException) -> str | None:
        """Describe a certificate verification failure.

        Args:
            error: The exception raised while connecting. Its causes are searched too.

        Returns:
            The error message, or None for any other kind of failure.
        """
        chain: BaseException | None = error
        while chain is not None:
            if isinstance(chain, ssl.SSLCertVerificationError):
                return (
                    f"Cannot verify the server at {self} with the root certificate in {self.tls} "
                    f"({chain.verify_message}). Check the address, --data and the system clock."
                )
            chain = chain.__cause__ or chain.__context__
        return None

    def explain_disconnect(self) -> str:
        """Return the error message for a connection that the node closed during the handshake."""
        return (
            f"The node at {self} closed the connection. The certificate in {self.tls} may have "
            f"expired or belong to another cluster; if so, {_JOIN_AGAIN}."
        )

    def check_certificate(self, tls: Any) -> None:
        """Check that the server is a node, rather than an operator or viewer.

        Args:
            tls: The connection's SSL object after the handshake.

        Raises:
            CredentialsError: The server's certificate has no node ID.
        """
        names = tls.getpeercert().get("subjectAltName", ()) if tls is not None else ()
        if not any(kind == "URI" and name.startswith(NODE_SCHEME) for kind, name in names):
            raise CredentialsError(
                f"The server at {self} is not a ringrift node: its certificate has no node ID."
            )


Address = Path | str | Remote


def node_socket_path(data: Path) -> Path:
    """Return the path of the Unix socket in a node's data directory."""
    return data / SOCKET_NAME


def request_join(token: Token, wish: JoinRequest, proxy: Proxy | None = None) -> JoinReply:
    """Join a cluster, trying each address in the token until a voter responds.

    Args:
        token: The decoded join token.
        wish: The join request, including the certificate signing request.
        proxy: The proxy to connect through, if any.

    Returns:
        The new member's ID, role and certificate chain.

    Raises:
        RefusedError: The cluster rejected the request.
        CredentialsError: Every server belongs to another cluster.
        NotRunningError: No voter could handle the request.
    """
    context = tls_context()
    context.load_verify_locations(cadata=token.root)
    urls = [peer_url(place) for place in token.places]
    return _post_with_failover(context, urls, "/join", msgspec.json.encode(wish), JoinReply, proxy)


def peer_url(place: Place) -> str:
    """Return the HTTPS URL of a peer port."""
    return f"https://{place}"


def request_renewal(remote: Remote, places: Sequence[Place], wish: RenewRequest) -> RenewReply:
    """Renew a member's certificate.

    Args:
        remote: The first node to try, and the current credentials.
        places: Fallback addresses.
        wish: The certificate signing request.

    Returns:
        The new certificate chain.

    Raises:
        ClientError: No node renewed the certificate.
    """
    urls = [remote.url, *map(peer_url, places)]
    return _post_with_failover(
        remote.context(), urls, "/renew", msgspec.json.encode(wish), RenewReply, remote.proxy
    )


def _post_with_failover(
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
                response = http.post(f"{url}{path}", content=body)
            except httpx.TransportError as error:
                problems.append(f"{url} ({error})")
                foreign_servers += _is_foreign_certificate(error)
                continue
            if response.status_code in _RETRYABLE or response.is_server_error:
                problems.append(
                    f"{url} ({_parse_error_response(response.status_code, response.content)})"
                )
                continue
            if response.status_code >= 400:
                raise _parse_error_response(response.status_code, response.content)
            return _decode(response.content, kind)
    if urls and foreign_servers == len(urls):
        raise CredentialsError(
            f"No server at {', '.join(urls)} has a certificate from this cluster. "
            "If the cluster was replaced or moved, join with a new token."
        )
    raise NotRunningError(f"No voter could handle the request. Tried {'; '.join(problems)}.")


def _is_foreign_certificate(error: BaseException | None) -> bool:
    while error is not None:
        if isinstance(error, ssl.SSLCertVerificationError):
            return error.verify_code not in _CERTIFICATE_TIME_ERRORS
        error = error.__cause__ or error.__context__
    return False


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
        return [_decode(body, EventView) for body in bodies if body]


def _decode(body: bytes | bytearray, kind: type[T]) -> T:
    """Decode a response, removing control characters from text that may be displayed."""
    if kind not in (JoinReply, RenewReply):  # PEM certificates need their newlines
        body = sanitize_json(body)
    try:
        return json_decoder(kind).decode(body)
    except _DECODE_ERRORS as error:
        raise InvalidResponseError(
            f"Cannot decode the node's response as {kind.__name__} ({error}); "
            "run the same ringrift version on the client and the node."
        ) from error


def _parse_error_response(status: int, body: bytes | bytearray) -> RefusedError:
    try:
        view = json_decoder(ErrorView).decode(sanitize_json(body))
        return RefusedError(view.error, status, view.code)
    except _DECODE_ERRORS:
        return RefusedError(f"The node returned HTTP status {status} with no message.", status)


def _build_outcome_error(error: httpx.TransportError, address: Address) -> OutcomeUnknownError:
    timed_out = isinstance(error, httpx.TimeoutException)
    cause = "did not respond in time" if timed_out else "closed the connection without responding"
    return OutcomeUnknownError(
        f"Outcome unknown: the node at {address} {cause}. The action may still have been "
        "applied; check `ringrift audit` before retrying."
    )


def _map_transport_error(error: httpx.TransportError, address: Address, path: str) -> ClientError:
    if path == "/actions" and not isinstance(error, _NOT_SENT):
        return _build_outcome_error(error, address)
    if isinstance(error, httpx.ProxyError):
        return NotRunningError(f"Cannot connect to {address} through {error}.")
    if isinstance(error, httpx.ReadTimeout | httpx.WriteTimeout):
        return NotRunningError(f"The node at {address} did not respond within 5 s.")
    if isinstance(address, Remote):
        if explanation := address.explain_tls_error(error):
            return ClientError(explanation)
        if not isinstance(error, httpx.ConnectError | httpx.ConnectTimeout):
            return ClientError(address.explain_disconnect())
        return NotRunningError(
            f"Cannot connect to a node at {address}; `ringrift members` lists node addresses."
        )
    return NotRunningError(f"No node is running at {address}; start one with `ringrift up`.")


def _validate_address(address: Address) -> Address:
    if isinstance(address, Path):
        if len(os.fsencode(address)) > MAX_SOCKET_PATH_BYTES:
            raise AddressError(
                f"The socket path {address} is longer than {MAX_SOCKET_PATH_BYTES} bytes; "
                "choose a shorter data directory with --data."
            )
    elif not _is_url(str(address)):
        raise AddressError(
            f"Invalid address {str(address)!r}: expected a socket path, http://127.0.0.1:8770 "
            "or https://HOST:8775."
        )
    return address


def _is_url(text: str) -> bool:
    try:
        url = httpx.URL(text)
    except httpx.InvalidURL:
        return False
    return url.scheme in ("http", "https") and bool(url.host) and (url.port or 0) <= MAX_PORT


# Helpers shared by `Client` and `AsyncClient`.


def _build_client_options(address: Address) -> dict[str, Any]:
    url = "http://localhost" if isinstance(address, Path) else str(address)
    return {"base_url": url, "timeout": _TIMEOUT, "headers": _HEADERS, "trust_env": False}


def _create_transport(address: Address) -> httpx.HTTPTransport:
    from ringrift.wire.tunnel import Transport  # Deferred, because it imports trio.

    if isinstance(address, Remote):
        return Transport(address.context(), address.proxy)
    return httpx.HTTPTransport(**_build_transport_options(address))


def _create_async_transport(address: Address) -> httpx.AsyncHTTPTransport:
    from ringrift.wire.tunnel import AsyncTransport

    if isinstance(address, Remote):
        return AsyncTransport(address.context(), address.proxy)
    return httpx.AsyncHTTPTransport(**_build_transport_options(address))


def _build_transport_options(address: Address) -> dict[str, Any]:
    uds = str(address) if isinstance(address, Path) else None
    # Ignore the environment, so that a stale SSL_CERT_FILE cannot break local connections.
    return {"uds": uds, "trust_env": False}


def _check_peer(response: httpx.Response, address: Address) -> None:
    if isinstance(address, Remote):
        address.check_certificate(
            response.extensions["network_stream"].get_extra_info("ssl_object")
        )


def _append_limited(body: bytearray, chunk: bytes) -> None:
    body += chunk
    if len(body) > MAX_BODY_BYTES:
        raise InvalidResponseError(
            f"The node's response is longer than {MAX_BODY_BYTES >> 20} MiB."
        )


def _omit_none(**params: int | str | None) -> dict[str, int | str]:
    return {name: value for name, value in params.items() if value is not None}


_STREAM_ENDS = (httpx.ReadTimeout, httpx.RemoteProtocolError, httpx.ReadError)


class _DownloadVerifier:
    """A context that raises a `ClientError` unless the added chunks form the expected file."""

    def __init__(self, sha256: str) -> None:
        self._sha256, self._digest, self._bytes = sha256, hashlib.sha256(), 0

    def add(self, chunk: bytes) -> bytes:
        self._digest.update(chunk)
        self._bytes += len(chunk)
        if self._bytes > MAX_FILE_BYTES:
            raise InvalidResponseError(f"The node sent more than {MAX_FILE_BYTES >> 20} MiB.")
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


def _resolve_remote_fixes(status: StatusView, address: Address) -> StatusView:
    """Adapt suggested commands, which a node writes for its own machine, to a remote operator."""
    if isinstance(address, Remote):
        return resolve_fixes(status, RemoteAccess(address.url, str(address.data)))
    return status


class Client:
    """A synchronous client for one node. Use it as a context manager or call `close`.

    Every request can raise `NotRunningError` if the node is unreachable, `RefusedError` for an HTTP
    error, or `InvalidResponseError` for an undecodable response. Catch `ClientError` to handle
    these and TLS failures.

    Args:
        address: The `Path` of a Unix socket, a loopback URL or a `Remote`.

    Raises:
        AddressError: The URL is invalid or the socket path is too long.
        CredentialsError: The credentials of a `Remote` are missing or unreadable.
    """

    def __init__(self, address: Address) -> None:
        self.address = _validate_address(address)
        self._models: tuple[str, ModelsView] | None = None
        transport = _create_transport(address)
        self._http = httpx.Client(transport=transport, **_build_client_options(address))

    def __enter__(self) -> "Client":
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the client's connections."""
        self._http.close()

    def status(self) -> StatusView:
        """Return the status of the node and its cluster.

        Raises:
            RefusedError: The node is still starting (status 503).
        """
        return _resolve_remote_fixes(self._call("GET", "/status", StatusView), self.address)

    def models(self) -> ModelsView:
        """Return all models with their ratings and promotion verdicts."""
        headers = {} if self._models is None else {"if-none-match": self._models[0]}
        with self._request("GET", "/models", headers=headers) as response:
            body = self._read_body(response)  # Reading an empty body keeps the connection open.
            if response.status_code != NOT_MODIFIED or self._models is None:
                self._models = (response.headers.get("etag", ""), _decode(body, ModelsView))
            return self._models[1]

    def recent_events(
        self,
        limit: int = 100,
        after: int | None = None,
        match: str = "",
        names: Sequence[str] = (),
    ) -> tuple[EventView, ...]:
        """Return recorded events.

        Args:
            limit: The maximum number of events, from 1 to 1000.
            after: Return the first events after this sequence number instead of the latest.
            match: Words that must all occur in an event. Older nodes ignore this filter.
            names: Event types to select, such as `MODEL_PROMOTED`. Older nodes ignore this filter.

        Returns:
            The matching events, oldest first.
        """
        params = _omit_none(
            limit=limit, after=after, match=match or None, names=",".join(names) or None
        )
        return self._call("GET", "/events/recent", EventsView, params=params).events

    def audit(self, limit: int = 100) -> tuple[AuditLineView, ...]:
        """Return the latest audit log entries.

        Args:
            limit: The maximum number of entries, from 1 to 1000.

        Returns:
            The entries, oldest first.
        """
        return self._call("GET", "/audit", AuditView, params={"limit": limit}).lines

    def tokens(self) -> tuple[TokenView, ...]:
        """Return the unexpired join tokens, without secrets. Not available on loopback."""
        return self._call("GET", "/tokens", TokensView).tokens

    def settings(self) -> SettingsView:
        """Return the effective cluster settings and their history."""
        return self._call("GET", "/settings", SettingsView)

    def day(self) -> DayView:
        """Return games, CPU load and cluster health for the last 24 hours.

        Raises:
            RefusedError: The node's version does not have this route (status 404).
        """
        return self._call("GET", "/day", DayView)

    def hour(self) -> DayView:
        """Return the same metrics as `day` for the last hour, in shorter intervals."""
        return self._call("GET", "/hour", DayView)

    def work(self) -> tuple[WorkView, ...]:
        """Return all work items: claimed, then pending, then finished."""
        return self._call("GET", "/work", WorkListView).items

    def work_item(self, item: int) -> WorkDetailView:
        """Return a work item with its attempts and the nodes that could run it.

        Args:
            item: The work item's ID.
        """
        return self._call("GET", f"/work/{item}", WorkDetailView)

    def node(self, node: str) -> NodeDetailView:
        """Return the details of any node in the cluster.

        Args:
            node: The node's ID or name.
        """
        return self._call("GET", f"/nodes/{quote(node, safe='')}", NodeDetailView)

    def logs(
        self,
        node: str | None = None,
        *,
        job: int | None = None,
        limit: int = 200,
        after: str | None = None,
        level: LogLevel | None = None,
    ) -> LogsView:
        """Return lines of a node log or job log. Not available to viewers or on loopback.

        Args:
            node: The ID or name of any node. Defaults to the node that ran the job's latest attempt
                or, without `job`, to the connected node.
            job: A work item's ID, to read its log instead of the node log.
            limit: The maximum number of lines, from 1 to 1000.
            after: The `cursor` of an earlier response. By default, the last lines are returned.
            level: The lowest severity to return.

        Returns:
            The lines, oldest first, and the cursor that follows them.
        """
        params = _omit_none(node=node, job=job, limit=limit, after=after, level=level)
        return self._call("GET", "/logs", LogsView, params=params)

    def games(self) -> tuple[GameSummaryView, ...]:
        """Return a sample of the cluster's recent self-play games, newest first."""
        return self._call("GET", "/games", GamesView).games

    def game(self, game: str) -> GameView:
        """Return a recent self-play game with its moves and win estimates.

        Args:
            game: An ID returned by `games`.
        """
        return self._call("GET", f"/games/{quote(game, safe='')}", GameView)

    def shards(self, query: ShardQuery) -> ShardsView:
        """Return one page of the files that hold the cluster's games, newest first.

        Args:
            query: The filters, and the cursor of the previous page.
        """
        params = _omit_none(config=query.config, model=query.model, before=query.before)
        return self._call("GET", "/shards", ShardsView, params=params)

    def download(self, sha256: str) -> Iterator[bytes]:
        """Download a model or shard from any node. Requires the socket or the operator role.

        Args:
            sha256: The file's full hash.

        Yields:
            Consecutive chunks of the file. Discard them if an error follows.

        Raises:
            InvalidResponseError: The content does not match the hash.
            NotRunningError: The download was interrupted.
        """
        path, verifier = f"/files/{quote(sha256, safe='')}", _DownloadVerifier(sha256)
        with self._request("GET", path, timeout=_DOWNLOAD_TIMEOUT) as response, verifier:
            for chunk in response.iter_raw():
                yield verifier.add(chunk)

    def access(self) -> AccessView:
        """Return the caller's role and permissions."""
        return self._call("GET", "/access", AccessView)

    def act(self, request: ActionRequest) -> ActionReply:
        """Submit an action and wait for its commit. Requires the socket or the operator role.

        Args:
            request: An action from `ringrift.wire.actions`.

        Returns:
            The action's Raft log index and result.

        Raises:
            RefusedError: The action failed. With status 503, it may still be applied.
            OutcomeUnknownError: The action was sent, but no response arrived.
        """
        return self._call("POST", "/actions", ActionReply, content=msgspec.json.encode(request))

    def backup(self) -> BackupView:
        """Return the node's backup status."""
        return self._call("GET", "/backup", BackupView)

    def start_backup(self, request: BackupRequest) -> BackupView:
        """Start a backup without waiting for it. Requires the socket or the operator role.

        Args:
            request: The backup options.

        Returns:
            The backup status. The backup has finished when `backup().served` reaches the returned
                `requested` value.
        """
        return self._call("POST", "/backup", BackupView, content=msgspec.json.encode(request))

    def snapshot(self) -> Iterator[bytes]:
        """Download a snapshot of the cluster state. Requires the Unix socket.

        Yields:
            Consecutive chunks of the snapshot file.

        Raises:
            NotRunningError: The download was interrupted.
        """
        with self._request("GET", "/snapshot", timeout=_STREAM_TIMEOUT) as response:
            yield from response.iter_raw()

    def sentinel(self) -> SentinelView:
        """Return the sentinel's status. The client's address must be the sentinel's URL."""
        return self._call("GET", "/status", SentinelView)

    def events(self) -> Iterator[EventView]:
        """Yield new events until the node disconnects or sends nothing for 60 seconds."""
        parser = EventParser()
        with self._request("GET", "/events", timeout=_STREAM_TIMEOUT) as response:
            try:
                for chunk in response.iter_raw():
                    yield from parser.feed(chunk)
            except _STREAM_ENDS:
                return

    def _call(self, method: str, path: str, kind: type[T], **options: Any) -> T:
        with self._request(method, path, **options) as response:
            return _decode(self._read_body(response), kind)

    @contextmanager
    def _request(self, method: str, path: str, **options: Any) -> Generator[httpx.Response]:
        """Send a request, verify the server and status code, and yield the response."""
        try:
            with self._http.stream(method, path, **options) as response:
                _check_peer(response, self.address)
                if response.status_code >= 400:
                    raise _parse_error_response(response.status_code, self._read_body(response))
                yield response
        except httpx.TransportError as error:
            raise _map_transport_error(error, self.address, path) from error

    def _read_body(self, response: httpx.Response) -> bytearray:
        body = bytearray()
        for chunk in response.iter_raw():
            _append_limited(body, chunk)
        return body


class AsyncClient:
    """An asynchronous `Client` for asyncio and trio. Use `async with` or call `aclose`.

    Its methods raise the same errors as those of `Client`.

    Args:
        address: The `Path` of a Unix socket, a loopback URL or a `Remote`.

    Raises:
        AddressError: The URL is invalid or the socket path is too long.
        CredentialsError: The credentials of a `Remote` are missing or unreadable.
    """

    def __init__(self, address: Address) -> None:
        self.address = _validate_address(address)
        self._models: tuple[str, ModelsView] | None = None
        transport = _create_async_transport(address)
        self._http = httpx.AsyncClient(transport=transport, **_build_client_options(address))

    async def __aenter__(self) -> "AsyncClient":
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.aclose()

    async def aclose(self) -> None:
        """Close the client's connections."""
        await self._http.aclose()

    async def status(self) -> StatusView:
        """Return the status of the node and its cluster.

        Raises:
            RefusedError: The node is still starting (status 503).
        """
        return _resolve_remote_fixes(await self._call("GET", "/status", StatusView), self.address)

    async def models(self) -> ModelsView:
        """Return all models, reusing the previous response if they have not changed."""
        headers = {} if self._models is None else {"if-none-match": self._models[0]}
        async with self._request("GET", "/models", headers=headers) as response:
            if response.status_code != NOT_MODIFIED or self._models is None:
                view = _decode(await self._read_body(response), ModelsView)
                self._models = (response.headers.get("etag", ""), view)
            return self._models[1]

    async def recent_events(
        self,
        limit: int = 100,
        after: int | None = None,
        match: str = "",
        names: Sequence[str] = (),
    ) -> tuple[EventView, ...]:
        """Return recorded events.

        Args:
            limit: The maximum number of events, from 1 to 1000.
            after: Return the first events after this sequence number instead of the latest.
            match: Words that must all occur in an event. Older nodes ignore this filter.
            names: Event types to select, such as `MODEL_PROMOTED`. Older nodes ignore this filter.

        Returns:
            The matching events, oldest first.
        """
        params = _omit_none(
            limit=limit, after=after, match=match or None, names=",".join(names) or None
        )
        return (await self._call("GET", "/events/recent", EventsView, params=params)).events

    async def settings(self) -> SettingsView:
        """Return the effective cluster settings and their history."""
        return await self._call("GET", "/settings", SettingsView)

    async def day(self) -> DayView:
        """Return games, CPU load and cluster health for the last 24 hours.

        Raises:
            RefusedError: The node's version does not have this route (status 404).
        """
        return await self._call("GET", "/day", DayView)

    async def hour(self) -> DayView:
        """Return the same metrics as `day` for the last hour, in shorter intervals."""
        return await self._call("GET", "/hour", DayView)

    async def work(self) -> tuple[WorkView, ...]:
        """Return all work items: claimed, then pending, then finished."""
        return (await self._call("GET", "/work", WorkListView)).items

    async def work_item(self, item: int) -> WorkDetailView:
        """Return a work item with its attempts and the nodes that could run it.

        Args:
            item: The work item's ID.
        """
        return await self._call("GET", f"/work/{item}", WorkDetailView)

    async def node(self, node: str) -> NodeDetailView:
        """Return the details of any node in the cluster.

        Args:
            node: The node's ID or name.
        """
        return await self._call("GET", f"/nodes/{quote(node, safe='')}", NodeDetailView)

    async def logs(
        self,
        node: str | None = None,
        *,
        job: int | None = None,
        limit: int = 200,
        after: str | None = None,
        level: LogLevel | None = None,
    ) -> LogsView:
        """Return lines of a node log or job log. Not available to viewers or on loopback.

        Args:
            node: The ID or name of any node. Defaults to the node that ran the job's latest attempt
                or, without `job`, to the connected node.
            job: A work item's ID, to read its log instead of the node log.
            limit: The maximum number of lines, from 1 to 1000.
            after: The `cursor` of an earlier response. By default, the last lines are returned.
            level: The lowest severity to return.

        Returns:
            The lines, oldest first, and the cursor that follows them.
        """
        params = _omit_none(node=node, job=job, limit=limit, after=after, level=level)
        return await self._call("GET", "/logs", LogsView, params=params)

    async def games(self) -> tuple[GameSummaryView, ...]:
        """Return a sample of the cluster's recent self-play games, newest first."""
        return (await self._call("GET", "/games", GamesView)).games

    async def game(self, game: str) -> GameView:
        """Return a recent self-play game with its moves and win estimates.

        Args:
            game: An ID returned by `games`.
        """
        return await self._call("GET", f"/games/{quote(game, safe='')}", GameView)

    async def shards(self, query: ShardQuery) -> ShardsView:
        """Return one page of the files that hold the cluster's games, newest first.

        Args:
            query: The filters, and the cursor of the previous page.
        """
        params = _omit_none(config=query.config, model=query.model, before=query.before)
        return await self._call("GET", "/shards", ShardsView, params=params)

    async def download(self, sha256: str) -> AsyncIterator[bytes]:
        """Download a model or shard from any node. Requires the socket or the operator role.

        Args:
            sha256: The file's full hash.

        Yields:
            Consecutive chunks of the file. Discard them if an error follows.

        Raises:
            InvalidResponseError: The content does not match the hash.
            NotRunningError: The download was interrupted.
        """
        path, verifier = f"/files/{quote(sha256, safe='')}", _DownloadVerifier(sha256)
        async with self._request("GET", path, timeout=_DOWNLOAD_TIMEOUT) as response:
            with verifier:
                async for chunk in response.aiter_raw():
                    yield verifier.add(chunk)

    async def access(self) -> AccessView:
        """Return the caller's role and permissions."""
        return await self._call("GET", "/access", AccessView)

    async def act(self, request: ActionRequest) -> ActionReply:
        """Submit an action and wait for its commit. Requires the socket or the operator role.

        Args:
            request: An action from `ringrift.wire.actions`.

        Returns:
            The action's Raft log index and result.

        Raises:
            RefusedError: The action failed. With status 503, it may still be applied.
            OutcomeUnknownError: The action was sent, but no response arrived.
        """
        content = msgspec.json.encode(request)
        return await self._call("POST", "/actions", ActionReply, content=content)

    async def audit(self, limit: int = 100) -> tuple[AuditLineView, ...]:
        """Return the latest audit log entries.

        Args:
            limit: The maximum number of entries, from 1 to 1000.

        Returns:
            The entries, oldest first.
        """
        return (await self._call("GET", "/audit", AuditView, params={"limit": limit})).lines

    async def tokens(self) -> tuple[TokenView, ...]:
        """Return the unexpired join tokens, without secrets. Not available on loopback."""
        return (await self._call("GET", "/tokens", TokensView)).tokens

    async def backup(self) -> BackupView:
        """Return the node's backup status."""
        return await self._call("GET", "/backup", BackupView)

    async def start_backup(self, request: BackupRequest) -> BackupView:
        """Start a backup without waiting for it. Requires the socket or the operator role.

        Args:
            request: The backup options.

        Returns:
            The backup status. The backup has finished when `backup().served` reaches the returned
                `requested` value.
        """
        return await self._call("POST", "/backup", BackupView, content=msgspec.json.encode(request))

    async def snapshot(self) -> AsyncIterator[bytes]:
        """Download a snapshot of the cluster state. Requires the Unix socket.

        Yields:
            Consecutive chunks of the snapshot file.

        Raises:
            NotRunningError: The download was interrupted.
        """
        async with self._request("GET", "/snapshot", timeout=_STREAM_TIMEOUT) as response:
            async for chunk in response.aiter_raw():
                yield chunk

    async def sentinel(self) -> SentinelView:
        """Return the sentinel's status. The client's address must be the sentinel's URL."""
        return await self._call("GET", "/status", SentinelView)

    async def events(self) -> AsyncIterator[EventView]:
        """Yield new events until the node disconnects or sends nothing for 60 seconds."""
        parser = EventParser()
        async with self._request("GET", "/events", timeout=_STREAM_TIMEOUT) as response:
            try:
                async for chunk in response.aiter_raw():
                    for event in parser.feed(chunk):
                        yield event
            except _STREAM_ENDS:
                return

    async def _call(self, method: str, path: str, kind: type[T], **options: Any) -> T:
        async with self._request(method, path, **options) as response:
            return _decode(await self._read_body(response), kind)

    @asynccontextmanager
    async def _request(
        self, method: str, path: str, **options: Any
    ) -> AsyncGenerator[httpx.Response]:
        """Send a request, verify the server and status code, and yield the response."""
        try:
            async with self._http.stream(method, path, **options) as response:
                _check_peer(response, self.address)
                if response.status_code >= 400:
                    raise _parse_error_response(
                        response.status_code, await self._read_body(response)
                    )
                yield response
        except httpx.TransportError as error:
            raise _map_transport_error(error, self.address, path) from error

    async def _read_body(self, response: httpx.Response) -> bytearray:
        body = bytearray()
        async for chunk in response.aiter_raw():
            _append_limited(body, chunk)
        return body
