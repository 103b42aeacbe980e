"""Match the responses that arrive on peer links to the requests that wait for them."""

import itertools
from collections.abc import Generator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Protocol

import trio


class Response(Protocol):
    """A peer message that names the request it responds to."""

    @property
    def request(self) -> int: ...


@dataclass(slots=True)
class PendingRequest[R: Response]:
    """An outstanding request. If `finished` is set without a `response`, the link has closed."""

    id: int
    peer: str
    finished: trio.Event = field(default_factory=trio.Event)
    response: R | None = None


class PendingRequests[R: Response]:
    """The outstanding requests of one protocol. Callers apply their own timeouts."""

    def __init__(self) -> None:
        self._ids = itertools.count(1)
        self._pending: dict[int, PendingRequest[R]] = {}

    @contextmanager
    def open(self, peer: str) -> Generator[PendingRequest[R]]:
        """Allocate a request ID, and accept its response from `peer` within the context."""
        pending: PendingRequest[R] = PendingRequest(next(self._ids), peer)
        self._pending[pending.id] = pending
        try:
            yield pending
        finally:
            del self._pending[pending.id]

    def on_response(self, peer: str, response: R) -> None:
        """Deliver a response, unless it is late, repeated or comes from the wrong peer."""
        pending = self._pending.get(response.request)
        if pending is not None and pending.peer == peer and not pending.finished.is_set():
            pending.response = response
            pending.finished.set()

    def on_disconnected(self, peer: str) -> None:
        """Fail all outstanding requests to a peer."""
        for pending in self._pending.values():
            if pending.peer == peer:
                pending.finished.set()
