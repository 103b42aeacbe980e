"""Send queries to other nodes over peer links.

    requester ──▶ its relay ──▶ the target's relay ──▶ target

A query takes the direct link if there is one. Otherwise each node on the route proxies it to the
next, and tries another relay if that one has no route. Any node may query any other node, so the
HTTP route that sends a query must authorize its caller. For the same reason, a query never changes
anything, except to deny a join request.
"""

import math
import zlib
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence

import structlog
import trio
from msgspec.structs import replace

from ringrift.base.clock import Clock, SystemClock
from ringrift.cluster.state.members import MAX_RELAYS
from ringrift.node.net.link import Link
from ringrift.node.net.pending import PendingRequests
from ringrift.node.net.query_channel import QueryChannel
from ringrift.wire import peer as p
from ringrift.wire.http.requests import RequestError

MAX_BODY_BYTES = p.MAX_QUERY_BODY_BYTES
"""The size limit for a query and for its response."""
TIMEOUT_S = p.MAX_QUERY_TIMEOUT_MS / 1000
MAX_OWN_QUERIES = 128
"""The limit on concurrent queries that originate on this node."""
MAX_SERVED_QUERIES = 512
"""The limit on concurrent queries that this node handles or forwards for its peers."""
MAX_SERVED_QUERIES_PER_PEER = 128

UNREACHABLE = "node_unreachable"
TOO_OLD = "node_too_old"
NO_RELAY = "relays_too_old"
BUSY = "node_busy"
TIMED_OUT = "node_timeout"
"""The `RequestError` codes of queries that did not get a response from the target's handler."""

QueryHandler = Callable[[bytes], Awaitable[bytes]]
"""Responds to a query. A `RequestError` that it raises is raised again at the requester."""

_Reply = p.QueryResponse | p.QueryFailed

log: structlog.stdlib.BoundLogger = structlog.get_logger("queries")


class NodeQueries:
    """Routes queries by topic to a handler on this node or on any other node.

    Args:
        me: This node's ID.
        clock: The clock for timeouts. Defaults to the system clock.
        list_relays: Returns the relays of a node.
    """

    def __init__(
        self,
        me: str,
        clock: Clock | None = None,
        list_relays: Callable[[str], Sequence[str]] = lambda node: (),
    ) -> None:
        self._me = me
        self._clock = clock or SystemClock()
        self._list_relays = list_relays
        self._handlers: dict[str, QueryHandler] = {}
        self._channels: dict[str, QueryChannel] = {}
        self._requests = PendingRequests[_Reply]()
        self._own_queries = 0
        self._served: Counter[str] = Counter()

    def register(self, topic: str, handler: QueryHandler) -> None:
        """Respond to queries for `topic` with `handler`."""
        self._handlers[topic] = handler

    async def request(self, node: str, topic: str, body: bytes) -> bytes:
        """Query a node by ID and return its response, which must be treated as untrusted.

        Raises:
            RequestError: The node is unreachable (502), timed out (504), is too old (501) or is
                busy (503), the query is too large (413), or its handler rejected the query.
        """
        if len(body) > MAX_BODY_BYTES:
            raise RequestError(413, f"The query exceeds the limit of {MAX_BODY_BYTES} bytes")
        if self._own_queries >= MAX_OWN_QUERIES:
            raise self._build_busy_error()
        self._own_queries += 1
        try:
            return await self._route(node, topic, body, p.MAX_QUERY_HOPS, TIMEOUT_S)
        finally:
            self._own_queries -= 1

    # Link events. None of these methods block.

    def on_connected(self, link: Link) -> None:
        """Start using a link, which may replace an earlier link to the same peer."""
        self.on_disconnected(link.peer)
        self._channels[link.peer] = QueryChannel(link)

    def on_disconnected(self, peer: str) -> None:
        """Fail the queries that are waiting for a response from `peer`."""
        self._channels.pop(peer, None)
        self._requests.on_disconnected(peer)

    def receive(
        self, nursery: trio.Nursery | None, link: Link, chunk: p.QueryChunk | p.QueryAck
    ) -> None:
        """Process a message from a link. Queries are served in `nursery`, or rejected without one.

        Raises:
            LinkError: The peer violated the protocol.
        """
        channel = self._channels.get(link.peer)
        if channel is None or channel.link is not link:
            return
        message = channel.receive(chunk)
        if isinstance(message, p.Query):
            if nursery is None or not self._has_capacity(link.peer):
                channel.send(_encode_error(message.request, self._build_busy_error()))
            else:
                self._served[link.peer] += 1
                nursery.start_soon(self._serve, channel, message)
        elif message is not None:
            self._requests.on_response(link.peer, message)

    def _has_capacity(self, peer: str) -> bool:
        served = self._served
        return served[peer] < MAX_SERVED_QUERIES_PER_PEER and served.total() < MAX_SERVED_QUERIES

    async def _serve(self, channel: QueryChannel, query: p.Query) -> None:
        peer = channel.link.peer
        timeout_s = query.timeout_ms / 1000
        try:
            body = await self._route(query.target, query.topic, query.body, query.hops, timeout_s)
            if not channel.send(p.QueryResponse(query.request, body)):
                raise self._build_busy_error()
        except RequestError as error:
            channel.send(_encode_error(query.request, error))
        finally:
            self._served[peer] -= 1
            if not self._served[peer]:
                del self._served[peer]

    async def _route(
        self, node: str, topic: str, body: bytes, hops: int, timeout_s: float
    ) -> bytes:
        """Handle a query locally, or send it across at most `hops` links."""
        deadline = self._clock.now() + timeout_s
        with self._clock.move_on_after(timeout_s):
            if node == self._me:
                return await self._handle(topic, body)
            failure = RequestError(
                502, f"Node {node} is unreachable; check it with `ringrift health`", UNREACHABLE
            )
            for channel in self._choose_channels(node, hops):
                # Round up, so that the requester times out first and reports the full timeout.
                remaining_ms = math.ceil(1000 * (deadline - self._clock.now()))
                timeout_ms = min(max(0, remaining_ms), p.MAX_QUERY_TIMEOUT_MS)
                reply = await self._exchange(
                    channel, p.Query(0, node, topic, body, hops - 1, timeout_ms)
                )
                if isinstance(reply, p.QueryResponse):
                    return reply.body
                failure = RequestError(reply.status, _make_printable(reply.text), reply.code)
                if reply.code not in (UNREACHABLE, NO_RELAY, BUSY):
                    break
            raise failure
        raise RequestError(504, f"Node {node} did not respond within {TIMEOUT_S:g} s", TIMED_OUT)

    async def _handle(self, topic: str, body: bytes) -> bytes:
        handler = self._handlers.get(topic)
        if handler is None:
            message = f"Node {self._me} does not support {topic!r} queries; upgrade it"
            raise RequestError(501, message, TOO_OLD)
        try:
            response = await handler(body)
        except RequestError:
            raise
        except Exception as error:  # A faulty handler must not take down the peer links.
            log.exception("query handler failed", topic=topic)
            message = f"Node {self._me} failed to handle a {topic!r} query; see its log"
            raise RequestError(500, message) from error
        if len(response) > MAX_BODY_BYTES:
            message = f"The response from {self._me} exceeds the limit of {MAX_BODY_BYTES} bytes"
            raise RequestError(500, message)
        return response

    def _choose_channels(self, node: str, hops: int) -> list[QueryChannel]:
        """Return the next hops to try, in order. Raises `RequestError` if all are too old."""
        direct = self._channels.get(node)
        if direct is not None and hops > 0:
            if not direct.link.supports(p.QUERY_PROTOCOL):
                message = f"Node {node} runs an older version that does not support this request"
                raise RequestError(501, f"{message}; upgrade it", TOO_OLD)
            return [direct]
        if hops < 2:
            return []
        relays = self._list_relays(node)
        linked = [self._channels[relay] for relay in relays if relay in self._channels]
        can_detour = hops > 2 or not relays
        if can_detour and not any(map(_is_usable, linked)):
            # Nodes without relays of their own are connected to every possible relay.
            linked += [
                channel
                for peer, channel in self._channels.items()
                if channel not in linked and not self._list_relays(peer)
            ]
        capable = [channel for channel in linked if channel.link.supports(p.QUERY_PROTOCOL)]
        if linked and not capable:
            message = f"The relays between {self._me} and {node} run an older version; upgrade them"
            raise RequestError(501, message, NO_RELAY)

        def rank(channel: QueryChannel) -> tuple[bool, int]:
            """Prefer responsive relays, and spread targets across them."""
            return not _is_usable(channel), zlib.crc32(f"{node} {channel.link.peer}".encode())

        return sorted(capable, key=rank)[:MAX_RELAYS]

    async def _exchange(self, channel: QueryChannel, query: p.Query) -> _Reply:
        """Assign a request ID to a query, send it to the next hop and wait for its reply."""
        peer = channel.link.peer
        with self._requests.open(peer) as pending:
            if self._channels.get(peer) is channel:
                if not channel.send(replace(query, request=pending.id)):
                    return _encode_error(pending.id, self._build_busy_error())
                await pending.finished.wait()
        text = f"Node {self._me} lost its connection to {peer} during the query; try again"
        return pending.response or p.QueryFailed(pending.id, 502, text, UNREACHABLE)

    def _build_busy_error(self) -> RequestError:
        return RequestError(503, f"Node {self._me} has too many queries; try again shortly", BUSY)


def _is_usable(channel: QueryChannel) -> bool:
    return channel.link.supports(p.QUERY_PROTOCOL) and channel.link.is_responsive


def _encode_error(request: int, error: RequestError) -> p.QueryFailed:
    """Convert an error to a message that is within the limits that its receiver enforces."""
    status = error.status if 400 <= error.status <= 599 else 500
    code = error.code[:48] if error.code else None
    return p.QueryFailed(request, status, _make_printable(str(error))[:500], code)


def _make_printable(text: str) -> str:
    return "".join(char if char.isprintable() else " " for char in text)
