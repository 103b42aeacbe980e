"""Follow the events across restarts and failovers, without gaps or repeats."""

import time
from collections.abc import Iterable, Iterator
from typing import Final

from ringrift.client import Address, Client, ClientError, NotRunningError
from ringrift.registry.connection import Warn
from ringrift.registry.connection.failover import NodeConnection
from ringrift.wire.views import EventView

RECONNECT_INTERVAL_S: Final = 1.0
MAX_CATCH_UP_EVENTS: Final = 1_000
"""The most events that a node returns in one response."""


class _Position:
    """The last event seen. Sequence numbers are per node, but all nodes share the log indexes."""

    def __init__(self, address: Address) -> None:
        self.address = address
        self.seq = -1
        self._at = 0.0
        self._index = 0
        self._texts_at_index: set[str] = set()

    def advance(self, events: Iterable[EventView]) -> Iterator[EventView]:
        """Yield the events that have not been seen, on this node or an earlier one."""
        for event in events:
            if event.seq <= self.seq:
                continue
            self.seq = event.seq
            if event.index is None or self._record_index(event.index, event.text):
                self._at = event.at
                yield event

    def move_to(self, client: Client) -> Iterator[EventView]:
        """Continue on another node, and yield the events that were missed meanwhile."""
        recent = client.recent_events(MAX_CATCH_UP_EVENTS)
        self.address = client.address
        self.seq = -1
        at = self._at
        yield from self.advance(
            event for event in recent if event.at > at or (event.index and self._index)
        )
        self.seq = recent[-1].seq if recent else -1

    def _record_index(self, index: int, text: str) -> bool:
        """Record an event of the Raft log, and return whether it is new."""
        if index > self._index:
            self._index = index
            self._texts_at_index.clear()
        is_new = index == self._index and text not in self._texts_at_index
        if is_new:
            self._texts_at_index.add(text)
        return is_new


def follow_events(
    connection: NodeConnection, limit: int, warn: Warn, match: str = ""
) -> Iterator[EventView]:
    """Yield the last `limit` events that contain `match`, then all new events.

    Each outage causes one warning. Raises `ClientError` for a failure that waiting cannot fix.
    """
    client = connection.connect()
    position = _Position(client.address)
    yield from position.advance(client.recent_events(limit, match=match))
    has_warned = False
    while True:
        try:
            client = connection.connect()
            if client.address != position.address:
                yield from position.move_to(client)
            for event in client.events():
                has_warned = False
                if event.seq > position.seq + 1:  # Fetch the events missed while disconnected.
                    missed = client.recent_events(MAX_CATCH_UP_EVENTS, max(position.seq, 0))
                    yield from position.advance(each for each in missed if each.seq < event.seq)
                yield from position.advance([event])
        except ClientError as error:
            if not connection.disconnect_after(error) and not isinstance(error, NotRunningError):
                raise
            if not has_warned:
                warn(f"{error} Waiting to reconnect.")
            has_warned = True
        time.sleep(RECONNECT_INTERVAL_S)
