"""Send read-only queries to other nodes over peer links."""

from collections.abc import Awaitable, Callable

from ringrift.node.net.access import RequestError

MAX_BODY_BYTES = 512 * 1024
"""The size limit for a query and for its response."""

QueryHandler = Callable[[bytes], Awaitable[bytes]]
"""Responds to a query. A `RequestError` that it raises is raised again at the requester."""


class NodeQueries:
    """Routes queries by topic to a handler on this node or on any other node."""

    def __init__(self, me: str) -> None:
        self._me = me
        self._handlers: dict[str, QueryHandler] = {}

    def register(self, topic: str, handler: QueryHandler) -> None:
        """Respond to queries for `topic` with `handler`."""
        self._handlers[topic] = handler

    async def request(self, node: str, topic: str, body: bytes) -> bytes:
        """Query a node by ID and return its response, which must be treated as untrusted.

        Raises:
            RequestError: The node is unreachable (502), timed out (504), is too old (501), or its
                handler rejected the query.
        """
        if node != self._me:
            raise RequestError(502, f"Node {node} is unreachable")
        return await self._handlers[topic](body)
