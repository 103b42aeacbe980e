"""Finish in-flight requests and transfer leadership before a node exits."""

from collections.abc import Sequence
from collections.abc import Set as AbstractSet
from contextlib import suppress

import trio
from starlette.routing import Route
from starlette.types import ASGIApp, Receive, Scope, Send

from ringrift.base.clock import Clock
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.replica import NotLeaderError, Replica
from ringrift.node.raft.voter import Voter

REQUEST_TIMEOUT_S = 5.0
TRANSFER_TIMEOUT_S = 3.0
POLL_INTERVAL_S = 0.02
FLUSH_POLLS = 10
"""The number of short sleeps that let queued peer messages be sent before shutdown.

A single longer sleep could elapse before any message is sent.
"""
ENDLESS_ROUTES = ("/events",)


class RequestTracker:
    """Track HTTP requests until their responses have been sent."""

    def __init__(self) -> None:
        self._pending: set[trio.Event] = set()

    def track(self, routes: Sequence[Route]) -> None:
        """Modify the routes in place so that `drain` waits for their requests."""
        for route in routes:
            if route.path not in ENDLESS_ROUTES:
                route.app = self._wrap(route.app)

    async def drain(self) -> None:
        """Wait until no request is in flight, or for `REQUEST_TIMEOUT_S`."""
        with trio.move_on_after(REQUEST_TIMEOUT_S):
            while self._pending:
                await next(iter(self._pending)).wait()

    def _wrap(self, app: ASGIApp) -> ASGIApp:
        async def tracked(scope: Scope, receive: Receive, send: Send) -> None:
            finished = trio.Event()
            self._pending.add(finished)
            try:
                await app(scope, receive, send)
            finally:
                self._pending.remove(finished)
                finished.set()

        return tracked


async def step_down(replica: Replica, linked: AbstractSet[str], clock: Clock) -> None:
    """If this node is the leader, transfer leadership and let peers receive their last replies."""
    if not isinstance(replica, Voter) or replica.leader_id != replica.node_id or not linked:
        return
    term = replica.term
    with trio.move_on_after(TRANSFER_TIMEOUT_S), suppress(NotLeaderError, ChangeRefusedError):
        for successor in sorted(linked & set(replica.voters)):
            if await replica.transfer_leadership(successor):
                # The successor may need this node's vote to commit its first entry.
                await _wait_for_term_after(replica, term)
                break
    for _ in range(FLUSH_POLLS):
        await clock.sleep(POLL_INTERVAL_S)


async def _wait_for_term_after(voter: Voter, term: int) -> None:
    while voter.state.term <= term:
        await voter.feed(voter.applied_index).wait_for_entries()
