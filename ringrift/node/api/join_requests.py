"""List and find the join requests that the voters hold.

Only voters are consulted, because a hostile non-voter could attach its own token to a real code.
"""

from collections.abc import Awaitable, Callable, Mapping, Sequence

import trio

from ringrift.base.clock import Clock
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.net.pairing import JoinTicket
from ringrift.wire.decoding import json_decoder
from ringrift.wire.http.requests import RequestError, decode_body
from ringrift.wire.views import JoinRequestView

LOOKUP_TIMEOUT_S = 2.0

SendQuery = Callable[[str, str, bytes], Awaitable[bytes]]
"""Sends a topic and a body to a node, as `NodeQueries.request` does."""


def list_join_requests(
    voters: Sequence[str], reports: Mapping[str, ReceivedReport]
) -> tuple[JoinRequestView, ...]:
    """Return the requests in the voters' current reports, oldest first."""
    current = [it for node, it in reports.items() if node in voters and not it.is_stale]
    requests = (request for each in current for request in each.report.join_requests)
    return tuple(sorted(requests, key=lambda request: request.expires_in_s))


async def query_join_request(
    code: str, topic: str, voters: Sequence[str], send: SendQuery, clock: Clock
) -> JoinTicket:
    """Query every voter, and return the ticket of the request's holder. Raises `RequestError`."""
    responses: list[bytes] = []

    async def query(voter: str) -> None:
        try:
            responses.append(await send(voter, topic, code.encode()))
        except RequestError:
            return  # Another voter may hold it.
        nursery.cancel_scope.cancel()

    with clock.move_on_after(LOOKUP_TIMEOUT_S):
        async with trio.open_nursery() as nursery:
            for voter in voters:
                nursery.start_soon(query, voter)
    if not responses:
        raise RequestError(
            404,
            f"No reachable voter has a join request with the code {code}. It may have expired, or "
            "the machine has contacted another cluster. `ringrift admit` lists the requests",
            "join_request_unknown",
        )
    return decode_body(json_decoder(JoinTicket), responses[0], "response from a voter")
