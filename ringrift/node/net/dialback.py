"""Request and serve dial-backs, which test whether a node accepts connections at its addresses."""

from collections.abc import Sequence
from contextlib import suppress

import trio

from ringrift.base.clock import Clock
from ringrift.node.net.link import Link, LinkError
from ringrift.node.net.mesh import Dial
from ringrift.node.net.pending import PendingRequests
from ringrift.wire import peer as p
from ringrift.wire.join import Place

DIAL_TIMEOUT_S = 4.0
RESPONSE_TIMEOUT_S = 10.0


class DialBacks:
    """Sends and serves dial-back requests, which test whether a node accepts connections."""

    def __init__(self, dial: Dial, clock: Clock) -> None:
        self._dial = dial
        self._clock = clock
        self.requests = PendingRequests[p.DialBackResult]()
        self._serving: set[str] = set()

    async def request(self, link: Link, addresses: Sequence[Place]) -> p.DialBackResult | None:
        """Ask a peer to connect to this node. Return None if it does not respond."""
        with self.requests.open(link.peer) as pending:
            link.send(p.DialBack(pending.id, tuple(addresses)))
            with self._clock.move_on_after(RESPONSE_TIMEOUT_S):
                await pending.finished.wait()
        return pending.response

    def serve(self, nursery: trio.Nursery, link: Link, request: p.DialBack) -> None:
        """Start dialing the requester, unless its previous request is still running."""
        if link.peer not in self._serving:
            self._serving.add(link.peer)
            nursery.start_soon(self._respond, link, request)

    async def _respond(self, link: Link, request: p.DialBack) -> None:
        reached = False

        async def dial(address: Place, scope: trio.CancelScope) -> None:
            nonlocal reached
            # The dialer checks the certificate, so reaching a different node is a failure.
            with suppress(LinkError):
                stream = await self._dial(link.peer, (address.host, address.port))
                reached = True
                scope.cancel()
                await trio.aclose_forcefully(stream)

        try:
            with self._clock.move_on_after(DIAL_TIMEOUT_S) as scope:
                async with trio.open_nursery() as nursery:
                    for address in request.addresses:
                        nursery.start_soon(dial, address, scope)
        finally:
            self._serving.discard(link.peer)
        link.send(p.DialBackResult(request.request, reached))
