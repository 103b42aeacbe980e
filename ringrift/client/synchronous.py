# Generated from asynchronous.py by `make generate`. Do not edit.
"""The synchronous client for one node."""

from collections.abc import Generator, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any
from urllib.parse import quote

import httpx
import msgspec

from ringrift.base.arguments import convert_arguments
from ringrift.base.forking import PerProcess
from ringrift.client.addresses import Address, Remote, validate_address
from ringrift.client.local import find_default_address
from ringrift.client.responses import (
    NOT_MODIFIED,
    DownloadVerifier,
    EventParser,
    append_limited,
    decode_response,
    parse_error_response,
    resolve_remote_fixes,
)
from ringrift.client.session import RemoteSession
from ringrift.client.transport import (
    DOWNLOAD_TIMEOUT,
    STREAM_ENDS,
    STREAM_TIMEOUT,
    build_client_options,
    check_peer,
    create_transport,
    is_repeatable,
    map_transport_error,
    omit_none,
    run_inline,
)
from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.backup import BackupRequest, BackupView
from ringrift.wire.details import AccessView, NodeDetailView, WorkDetailView, WorkListView
from ringrift.wire.files import ShardQuery, ShardsView
from ringrift.wire.fleet import FleetReport
from ringrift.wire.games import GameSummaryView, GamesView, GameView
from ringrift.wire.logs import LogLevel, LogsView
from ringrift.wire.token_views import TokensView, TokenView
from ringrift.wire.views import (
    AuditLineView,
    AuditView,
    DayView,
    EventsView,
    EventView,
    ModelQuery,
    ModelsView,
    SentinelView,
    SettingsView,
    StatusView,
    WorkView,
)
from ringrift.wire.views.curves import CurvePoint, build_curve

_MAX_CACHED_MODEL_QUERIES = 4


@dataclass(slots=True)
class _Connection:
    """The state that a client cannot share with a copy or with another process."""

    http: httpx.Client
    session: RemoteSession | None
    models: dict[ModelQuery, tuple[str, ModelsView]]


@convert_arguments
class Client:
    """A synchronous client for one node.

    Use `with`, or call `close`.

    Every request can raise `NotRunningError` if the node is unreachable, `RefusedError` for an HTTP
    error, or `InvalidResponseError` for an undecodable response. Catch `ClientError` to handle
    these and TLS failures.

    Args:
        address: The path of a Unix socket, a loopback URL or a `Remote`. A `Remote`'s
            certificate is renewed daily while the client is in use. By default, the node that
            `ringrift status` uses.
        failover: Move to another node of the cluster if a `Remote` stops responding. An action is
            never sent twice.

    Raises:
        AddressError: The URL is invalid, the socket path is too long, or the default is ambiguous.
        CredentialsError: The credentials of a `Remote` are missing or unreadable.
    """

    def __init__(self, address: Address | None = None, *, failover: bool = False) -> None:
        self.address = validate_address(find_default_address() if address is None else address)
        self._failover = failover
        self._connections = PerProcess[_Connection]()
        self._connections.get(self._create_connection)  # Report unusable credentials now.

    def __getstate__(self) -> dict[str, Any]:
        return {**vars(self), "_connections": PerProcess[_Connection]()}

    @property
    def _connection(self) -> _Connection:
        return self._connections.get(self._create_connection)

    def _create_connection(self) -> _Connection:
        address = self.address
        transport = create_transport(address)
        http = httpx.Client(transport=transport, **build_client_options(address))
        session = RemoteSession(address, transport) if isinstance(address, Remote) else None
        return _Connection(http, session, models={})

    def __enter__(self) -> Client:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        """Close the client's connections."""
        self._connection.http.close()

    def status(self, *, watch: bool = True) -> StatusView:
        """Return the status of the node and its cluster.

        Args:
            watch: Make the node poll its peers faster for 30 seconds, including for self-play
                progress. Pass False in a monitor that runs permanently.

        Raises:
            RefusedError: The node is still starting (status 503).
        """
        query = {"watch": 1} if watch else {}
        status = self._call("GET", "/status", StatusView, params=query)
        session = self._connection.session
        if session is not None and session.is_outdated_by(status):
            run_inline(partial(session.remember, status))
        return resolve_remote_fixes(status, self.address)

    def elo_curve(self, config: str | None = None) -> list[CurvePoint]:
        """Return the rated models with their times, cumulative games and compute, oldest first.

        Args:
            config: Only this game configuration.
        """
        view = self.models(ModelQuery(config=config, details=False))
        return build_curve(view, config)

    def models(self, query: ModelQuery | None = None) -> ModelsView:
        """Return models, reusing the previous response if they have not changed.

        Args:
            query: The filters and the page size. By default, every model is returned.
        """
        query = query or ModelQuery()
        params = omit_none(
            config=query.config,
            model=query.model,
            before=query.before,
            limit=query.limit,
            current=1 if query.current else None,
            details=None if query.details else 0,
        )
        cache = dict(self._connection.models)  # Other threads may be using the original.
        cached = cache.pop(query, None)
        headers = {} if cached is None else {"if-none-match": cached[0]}
        with self._request("GET", "/models", params=params, headers=headers) as response:
            # Reading even an empty body keeps the connection open.
            body = self._read_body(response)
            if response.status_code != NOT_MODIFIED or cached is None:
                cached = (response.headers.get("etag", ""), decode_response(body, ModelsView))
        self._connection.models = dict(
            [*cache.items(), (query, cached)][-_MAX_CACHED_MODEL_QUERIES:]
        )
        return cached[1]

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
            match: Words that must all occur in an event.
            names: Event types to select, such as `MODEL_PROMOTED`.

        Returns:
            The matching events, oldest first.
        """
        params = omit_none(
            limit=limit, after=after, match=match or None, names=",".join(names) or None
        )
        return self._call("GET", "/events/recent", EventsView, params=params).events

    def settings(self) -> SettingsView:
        """Return the effective cluster settings and their history."""
        return self._call("GET", "/settings", SettingsView)

    def day(self) -> DayView:
        """Return games, CPU load and cluster health for the last 24 hours.

        Raises:
            RefusedError: The caller may not read the node's history.
        """
        return self._call("GET", "/day", DayView)

    def hour(self) -> DayView:
        """Return the same metrics as `day` for the last hour, in shorter intervals."""
        return self._call("GET", "/hour", DayView)

    def work(
        self, *, state: str | None = None, limit: int | None = None, offset: int = 0
    ) -> tuple[WorkView, ...]:
        """Return work items: claimed, then pending, then finished.

        Args:
            state: Only items in this state, such as `failed`.
            limit: The maximum number of items of each state. By default, there is no limit.
            offset: The number of items of each state to skip.
        """
        params = omit_none(state=state, limit=limit, offset=offset or None)
        return self._call("GET", "/work", WorkListView, params=params).items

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
        params = omit_none(node=node, job=job, limit=limit, after=after, level=level)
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
        params = omit_none(config=query.config, model=query.model, before=query.before)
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
        path, verifier = f"/files/{quote(sha256, safe='')}", DownloadVerifier(sha256)
        with self._request("GET", path, timeout=DOWNLOAD_TIMEOUT) as response, verifier:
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
        content = msgspec.json.encode(request)
        return self._call("POST", "/actions", ActionReply, content=content)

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

    def report_fleet(self, report: FleetReport) -> None:
        """Publish instances and findings to every node. Requires the socket or the operator role.

        Args:
            report: The report, which replaces the previous report of its source.

        Raises:
            RefusedError: The report is invalid or too large.
        """
        with self._request("POST", "/fleet", content=msgspec.json.encode(report)) as response:
            self._read_body(response)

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
        with self._request("GET", "/snapshot", timeout=STREAM_TIMEOUT) as response:
            yield from response.iter_raw()

    def sentinel(self) -> SentinelView:
        """Return the sentinel's status. The client's address must be the sentinel's URL."""
        return self._call("GET", "/status", SentinelView)

    def events(self) -> Iterator[EventView]:
        """Yield new events until the node disconnects or sends nothing for 60 seconds."""
        parser = EventParser()
        with self._request("GET", "/events", timeout=STREAM_TIMEOUT) as response:
            try:
                for chunk in response.iter_raw():
                    self._check_credentials()
                    yield from parser.feed(chunk)
            except STREAM_ENDS:
                return

    def _call[T](self, method: str, path: str, kind: type[T], **options: Any) -> T:
        with self._request(method, path, **options) as response:
            return decode_response(self._read_body(response), kind)

    @contextmanager
    def _request(self, method: str, path: str, **options: Any) -> Generator[httpx.Response]:
        """Send a request, verify the server and status code, and yield the response."""
        self._check_credentials()
        try:
            response = self._send(method, path, options)
            try:
                check_peer(response, self.address)
                if response.status_code >= 400:
                    raise parse_error_response(response.status_code, self._read_body(response))
                yield response
            finally:
                response.close()
        except httpx.TransportError as error:
            raise map_transport_error(error, self.address, path) from error

    def _send(self, method: str, path: str, options: dict[str, Any]) -> httpx.Response:
        connection = self._connection
        build_request = partial(connection.http.build_request, method, path, **options)
        try:
            return connection.http.send(build_request(), stream=True)
        except httpx.TransportError as error:
            can_repeat = self._failover and is_repeatable(error, method)
            session = connection.session if can_repeat else None
            if session is None or not run_inline(session.fail_over):
                raise
        self.address = session.remote
        connection.http.base_url = session.remote.url
        connection.models = {}
        return connection.http.send(build_request(), stream=True)

    def _check_credentials(self) -> None:
        session = self._connection.session
        if session is not None and session.is_check_due():
            run_inline(session.check)

    def _read_body(self, response: httpx.Response) -> bytearray:
        body = bytearray()
        for chunk in response.iter_raw():
            append_limited(body, chunk)
        return body
