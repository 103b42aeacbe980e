"""Receive fleet reports, which other nodes then collect with this node's own report."""

import msgspec
from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.clock import Clock
from ringrift.node.net.access import Access, ApiRoute
from ringrift.wire.decoding import json_decoder
from ringrift.wire.fleet import FleetReport
from ringrift.wire.http.requests import RequestError, decode_body
from ringrift.wire.reports import MAX_FLEET_SOURCES, MAX_REPORT_BYTES, AgedFleetReport, sanitize

MAX_STORED_BYTES = MAX_REPORT_BYTES // 2
"""The limit on all sources together, which leaves room for the rest of a node's report."""


class FleetInbox:
    """The latest unexpired report of each source that reports to this node."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._received: dict[str, tuple[FleetReport, float]] = {}

    def list_reports(self) -> tuple[AgedFleetReport, ...]:
        """Discard expired reports, and return the rest."""
        now = self._clock.now()
        self._received = {
            source: (report, at)
            for source, (report, at) in self._received.items()
            if report.is_current(now - at)
        }
        return tuple(AgedFleetReport(report, now - at) for report, at in self._received.values())

    def store(self, report: FleetReport) -> None:
        """Replace the report of a source. Raises `RequestError` if a limit is exceeded."""
        report = sanitize(report)
        kept = [it.report for it in self.list_reports() if it.report.source != report.source]
        if len(kept) >= MAX_FLEET_SOURCES:
            raise RequestError(
                409, f"This node already has {MAX_FLEET_SOURCES} sources; report to another node"
            )
        if len(msgspec.msgpack.encode([*kept, report])) > MAX_STORED_BYTES:
            raise RequestError(
                413,
                f"The fleet reports on this node would exceed {MAX_STORED_BYTES} bytes; shorten "
                "the report, or send it to another node",
            )
        self._received[report.source] = report, self._clock.now()

    def build_route(self) -> ApiRoute:
        """Build the route for `POST /fleet`."""

        async def fleet(request: Request) -> Response:
            """Publish a `FleetReport` with the instances and problems that a provider check found.

            Every node shows the report's costs and problems until it expires or is replaced.
            Responds with 204, or with 400 for invalid input.
            """
            self.store(decode_body(json_decoder(FleetReport), await request.body(), "fleet report"))
            return Response(status_code=204)

        return ApiRoute("POST", "/fleet", fleet, Access.OPERATOR)
