"""HTTP routes for the work queue, one work item, one node and the caller's permissions."""

from collections.abc import Awaitable, Callable, Sequence

import trio
from msgspec.structs import asdict, replace
from starlette.requests import Request
from starlette.responses import Response

from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import WORK_STATES, WorkState
from ringrift.node.api.cache import ViewCache
from ringrift.node.api.listing import MAX_PAGE_ITEMS, build_list_response, parse_limit
from ringrift.node.api.references import resolve_member
from ringrift.node.api.work_views import build_work_detail, build_work_view, list_work_items
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.node.health.queue.waiting import QueueExplainer
from ringrift.node.net.access import Access, ApiRoute, describe_access
from ringrift.node.net.queries import NodeQueries
from ringrift.wire.certificates import Subject
from ringrift.wire.details import AttemptView, NodeDetailView
from ringrift.wire.http.requests import (
    RequestError,
    json_response,
    parse_int_parameter,
    parse_unsigned,
)
from ringrift.wire.reports import DETAILS_TOPIC, NodeDetails, ReportError, decode_report
from ringrift.wire.views import StatusView

DETAILS_TIMEOUT_S = 3.0
"""Time to wait for another node, after which the response has only this node's view of it."""

AttemptQuery = Callable[[int], Awaitable[Sequence[AttemptView]]]


def build_detail_routes(
    views: ViewCache, queries: NodeQueries, list_attempts: AttemptQuery
) -> list[ApiRoute]:
    """Build the read-only routes for work items and nodes."""
    endpoints = _DetailEndpoints(views, queries, list_attempts)
    return [
        ApiRoute("GET", "/work", endpoints.work, Access.LOOPBACK),
        ApiRoute("GET", "/work/{id}", endpoints.work_item, Access.LOOPBACK),
        ApiRoute("GET", "/nodes/{id}", endpoints.node, Access.LOOPBACK),
    ]


def build_access_route(state: Callable[[], ClusterState]) -> ApiRoute:
    """Build the route for `GET /access`."""

    async def access(request: Request) -> Response:
        """Return the caller's role and permissions on this connection as an `AccessView`."""
        subject: Subject | None = getattr(request.state, "subject", None)
        served: Sequence[ApiRoute] = request.app.routes
        privileged = any(route.access is Access.OPERATOR for route in served)
        return json_response(describe_access(state(), subject, privileged=privileged))

    return ApiRoute("GET", "/access", access, Access.LOOPBACK)


class _DetailEndpoints:
    def __init__(self, views: ViewCache, queries: NodeQueries, list_attempts: AttemptQuery) -> None:
        self._views, self._queries, self._list_attempts = views, queries, list_attempts

    async def _observe(self) -> tuple[StatusView, Observation]:
        await self._views.watch()
        status, observed = self._views.status, self._views.observed
        if status is None or observed is None:
            raise RequestError(503, "The node is starting; try again shortly")
        return status, observed

    async def work(self, request: Request) -> Response:
        """Return the work items in the cluster state as a `WorkListView`.

        `state` selects the items in one state, such as `failed`. `limit` keeps the first items of
        each state, after skipping `offset` of them. Responds with 503 while the node is starting.
        """
        parameters = request.query_params
        wanted = parameters.get("state")
        states: list[WorkState] = [name for name in WORK_STATES if wanted in (None, name)]
        if not states:
            expected = ", ".join(WORK_STATES)
            raise RequestError(
                400, f"Unknown state {str(wanted)[:40]!r}; expected one of {expected}"
            )
        limit = parse_limit(parameters)
        offset = parse_int_parameter(
            parameters.getlist("offset"), "offset", default=0, low=0, high=MAX_PAGE_ITEMS
        )
        _, observed = await self._observe()
        state = self._views.replica.state
        waiting = QueueExplainer(state, observed, RunningWork.from_state(state)).explain_pending()
        await trio.lowlevel.checkpoint()  # In a large cluster, either step takes 10 ms or more.
        # Rows are immutable, so entries that are applied during the response cannot affect it.
        items = list_work_items(state, states, offset, limit)
        views = (build_work_view(item, observed, waiting) for item in items)
        return await build_list_response({"at": observed.now_ms / 1000}, "items", views)

    async def work_item(self, request: Request) -> Response:
        """Return a work item, its attempts and the nodes that could run it as a `WorkDetailView`.

        Responds with 400 for an invalid ID, and 404 for an unknown or archived item.
        """
        given: str = request.path_params["id"]
        item_id = parse_unsigned(given.removeprefix("#"))
        if item_id is None:
            raise RequestError(400, f"Invalid work item ID {given[:40]!r}: expected a number")
        attempts = await self._list_attempts(item_id)
        _, observed = await self._observe()
        state = self._views.replica.state
        item = state.work.rows.get(item_id)
        if item is None:
            problem = "has finished and was archived" if attempts else "does not exist"
            raise RequestError(404, f"Work item #{item_id} {problem}; see `ringrift work list`")
        return json_response(build_work_detail(state, observed, item, attempts))

    async def node(self, request: Request) -> Response:
        """Return the node with the given ID or name as a `NodeDetailView`.

        Responds with 404 for an unknown node. If the node cannot be queried, the response has what
        this node knows about it, and `error` gives the reason.
        """
        status, observed = await self._observe()
        state = self._views.replica.state
        node = resolve_member(state, request.path_params["id"][:100])
        view = next((each for each in status.nodes if each.id == node), None)
        if view is None:
            message = f"{node} is not a current node of the cluster; see `ringrift members`"
            raise RequestError(404, message)
        work = tuple(build_work_view(item, observed, {}) for item in state.work.claimed_by(node))
        detail = NodeDetailView(at=status.at, node=view, work=work)
        try:
            details = await self._query_details(node)
        except RequestError as error:
            return json_response(replace(detail, error=str(error)))
        return json_response(replace(detail, **asdict(details)))

    async def _query_details(self, node: str) -> NodeDetails:
        with self._views.clock.move_on_after(DETAILS_TIMEOUT_S):
            response = await self._queries.request(node, DETAILS_TOPIC, b"")
            try:
                details = decode_report(response, NodeDetails)
            except ReportError as error:
                raise RequestError(502, f"Node {node} sent an invalid report: {error}") from error
            # Advice contains commands to run, which must not come from another node.
            return replace(details, loops=tuple(replace(it, advice=None) for it in details.loops))
        raise RequestError(504, f"Node {node} did not respond within {DETAILS_TIMEOUT_S:g} s")
