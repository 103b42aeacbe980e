"""Carry query messages over one link without delaying its other traffic.

Queries have the link's lowest priority, but priority cannot overtake data that is already in the
socket's buffer. Messages are therefore split into chunks, and at most `WINDOW_BYTES` may be
unacknowledged.
"""

from collections import deque

import msgspec

from ringrift.node.net.link import Link, LinkError
from ringrift.wire import peer as p

WINDOW_BYTES = 4 * p.MAX_QUERY_CHUNK_BYTES
MAX_MESSAGE_BYTES = p.MAX_QUERY_BODY_BYTES + 4096
MAX_BACKLOG_BYTES = 4 * MAX_MESSAGE_BYTES
"""The limit on data that is waiting for space in the window."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder[p.QueryMessage](p.QueryMessage).decode


class QueryChannel:
    """Splits, paces and reassembles the query messages on a link."""

    def __init__(self, link: Link) -> None:
        self.link = link
        self._backlog: deque[p.QueryChunk] = deque()
        self._backlog_bytes = self._in_flight_bytes = self._unacknowledged_bytes = 0
        self._partial_message = bytearray()

    def send(self, message: p.QueryMessage) -> bool:
        """Queue a message. If the backlog has no room for it, drop it and return False."""
        data = _encode(message)
        if self._backlog_bytes + len(data) > MAX_BACKLOG_BYTES:
            return False
        for start in range(0, len(data), p.MAX_QUERY_CHUNK_BYTES):
            end = start + p.MAX_QUERY_CHUNK_BYTES
            self._backlog.append(p.QueryChunk(data[start:end], final=end >= len(data)))
        self._backlog_bytes += len(data)
        self._fill_window()
        return True

    def receive(self, message: p.QueryChunk | p.QueryAck) -> p.QueryMessage | None:
        """Process a message from the link, and return the query message that it completes.

        Raises:
            LinkError: The peer sent an oversized or malformed message.
        """
        if isinstance(message, p.QueryAck):
            self._in_flight_bytes = max(0, self._in_flight_bytes - message.size)
            self._fill_window()
            return None
        self._acknowledge(len(message.data))
        self._partial_message += message.data
        if len(self._partial_message) > MAX_MESSAGE_BYTES:
            raise LinkError(f"{self.link.peer} sent a query over {MAX_MESSAGE_BYTES} bytes.")
        if not message.final:
            return None
        data, self._partial_message = self._partial_message, bytearray()
        try:
            return _decode(data)
        except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
            raise LinkError(f"{self.link.peer} sent a malformed query.") from error

    def _acknowledge(self, size: int) -> None:
        self._unacknowledged_bytes += size
        is_due = self._unacknowledged_bytes >= p.MAX_QUERY_CHUNK_BYTES
        if is_due and self.link.send(p.QueryAck(self._unacknowledged_bytes)):
            self._unacknowledged_bytes = 0

    def _fill_window(self) -> None:
        while self._backlog:
            size = len(self._backlog[0].data)
            if self._in_flight_bytes + size > WINDOW_BYTES or not self.link.send(self._backlog[0]):
                return
            self._backlog.popleft()
            self._backlog_bytes -= size
            self._in_flight_bytes += size
