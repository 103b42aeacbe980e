"""HTTP routes for monitoring a node, downloading snapshots and submitting actions.

Status and model routes return views that `ViewCache` builds in the background and replaces
atomically. Actions are served only where the caller is authenticated: on the Unix socket and the
peer port.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence

import msgspec
import trio
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp

from ringrift.cluster.state.audit import MAX_TEXT
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.cache import ViewCache
from ringrift.node.api.listing import parse_flag
from ringrift.node.api.metrics import serve_metrics
from ringrift.node.api.model_listing import build_models_response, parse_model_query
from ringrift.node.net.access import FILES_PREFIX, LOGS_PATH, Access, ApiRoute
from ringrift.node.net.owner_only import is_stranger
from ringrift.node.runtime.event_bus import EventBus
from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.certificates import Subject
from ringrift.wire.decoding import json_decoder
from ringrift.wire.files import WRONG_LISTENER
from ringrift.wire.http.requests import (
    RequestError,
    RequestGuard,
    decode_body,
    error_response,
    json_response,
    parse_int_parameter,
)
from ringrift.wire.setting_names import rename_settings
from ringrift.wire.views import (
    AuditLineView,
    AuditView,
    EventsView,
    EventView,
    HealthView,
    SettingsView,
    StatusView,
)

KEEP_ALIVE_S = 15.0
"""The interval between keepalive comments on an idle event stream."""
MAX_EVENTS = 1_000
MAX_MATCH_CHARS = 200
MAX_EVENT_NAMES = 60
MAX_STORED_SETTINGS_CHARS = 200


def build_snapshot_route(state: Callable[[], Iterator[bytes]]) -> ApiRoute:
    """Build the route for `GET /snapshot`. `state()` must encode its chunks lazily."""

    async def snapshot(request: Request) -> Response:
        """Download the cluster state as a binary snapshot file, without game or model files."""
        return StreamingResponse(frame_chunks(state()), media_type="application/octet-stream")

    return ApiRoute("GET", "/snapshot", snapshot, Access.SOCKET)


async def frame_chunks(chunks: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Yield each chunk with a 4-byte length prefix, letting other tasks run in between."""
    for chunk in chunks:
        yield len(chunk).to_bytes(4, "big") + chunk
        await trio.lowlevel.checkpoint()


_action_decoder: msgspec.json.Decoder[ActionRequest] = json_decoder(ActionRequest)


EventQuery = Callable[[int, int | None, str, Sequence[str]], Awaitable[tuple[EventView, ...]]]
ActionCallback = Callable[[ActionRequest, str | None], Awaitable[ActionReply]]
"""Commits an action for a member ID, or for the Unix socket's user if the ID is None."""


def build_monitoring_routes(
    views: ViewCache, events: EventBus[EventView], recent: EventQuery
) -> list[ApiRoute]:
    """Build the read-only routes for status, health, models, events and metrics."""
    endpoints = _MonitoringEndpoints(views, events, recent)
    return [
        ApiRoute("GET", "/status", endpoints.status, Access.EXPOSED),
        ApiRoute("GET", "/health", endpoints.health, Access.EXPOSED),
        ApiRoute("GET", "/models", endpoints.models, Access.EXPOSED),
        ApiRoute("GET", "/events", endpoints.stream, Access.LOOPBACK),
        ApiRoute("GET", "/events/recent", endpoints.recent, Access.LOOPBACK),
        ApiRoute("GET", "/metrics", endpoints.metrics, Access.EXPOSED),
    ]


def mark_truncation(result: str) -> str:
    """Trim a truncated audit result to its last complete setting or word, and add an ellipsis.

    The stored text is part of the state digest, so it can only be corrected for display.
    """
    changes, suffix, _ = result.partition(" for the whole cluster")
    if suffix and len(changes) == MAX_STORED_SETTINGS_CHARS:
        return f"{changes.rsplit(', ', 1)[0]}, …{suffix}"
    return f"{result.rsplit(' ', 1)[0]} …" if len(result) >= MAX_TEXT else result


def build_audit_route(state: Callable[[], ClusterState]) -> ApiRoute:
    """Build the route for `GET /audit`."""

    async def audit(request: Request) -> Response:
        """Return the latest audit log entries as an `AuditView`, oldest first.

        `limit` sets the number of entries, from 1 to 1000 (default 100).
        """
        given = request.query_params.getlist("limit")
        limit = parse_int_parameter(given, "limit", default=100, low=1, high=MAX_EVENTS)
        lines = [
            AuditLineView(
                index=index,
                at=line.at_ms / 1000,
                by=line.actor,
                action=rename_settings(line.action),
                result=rename_settings(
                    mark_truncation(line.result)
                    if isinstance(line.result, str)
                    else str(line.result)
                ),
                refused=line.refused,
            )
            for index, line in state().audit.newest(limit)
        ]
        return json_response(AuditView(lines=tuple(lines)))

    return ApiRoute("GET", "/audit", audit, Access.LOOPBACK)


def build_settings_route(view: Callable[[], SettingsView]) -> ApiRoute:
    """Build the route for `GET /settings`."""

    async def settings(request: Request) -> Response:
        """Return the effective cluster settings and their history as a `SettingsView`."""
        return json_response(view())

    return ApiRoute("GET", "/settings", settings, Access.LOOPBACK)


def build_actions_route(act: ActionCallback) -> ApiRoute:
    """Build the route for `POST /actions`."""

    async def actions(request: Request) -> Response:
        """Commit an operator action and return an `ActionReply`.

        The body is a JSON object whose `action` field selects the action. Responds with 400 for
        invalid input, 403 if the caller or this node may not submit the action, 404 for an unknown
        reference, and 409 if the cluster refuses it. After a 503, the action may still be applied;
        check the audit log before retrying.
        """
        action = decode_body(_action_decoder, await request.body(), "action")
        # Only requests on the peer port have a certificate subject.
        subject: Subject | None = getattr(request.state, "subject", None)
        return json_response(await act(action, None if subject is None else subject.node))

    return ApiRoute("POST", "/actions", actions, Access.OPERATOR)


def build_app(routes: Sequence[BaseRoute], max_body_bytes: int, *, local: bool = True) -> ASGIApp:
    """Build an app that is protected by `RequestGuard` and returns errors as `ErrorView`."""
    app = Starlette(
        routes=routes,
        exception_handlers={HTTPException: _handle_http_error, RequestError: _handle_request_error},
    )
    return RequestGuard(app, max_body_bytes, local=local)


class _MonitoringEndpoints:
    def __init__(self, views: ViewCache, events: EventBus[EventView], recent: EventQuery) -> None:
        self._views, self._events, self._recent = views, events, recent

    def _get_status(self) -> StatusView | None:
        """Return the cached status, with its health marked as unknown if it is stale."""
        status = self._views.status
        if status is None or not self._views.is_stale:
            return status
        unknown = HealthView(score=None, level=None, parts=())
        return msgspec.structs.replace(
            status,
            healthy=None,
            reason="the status is no longer being updated",
            readiness="stalled",
            health=unknown,
            resilience=unknown,
        )

    async def status(self, request: Request) -> Response:
        """Return the status of this node and its cluster as a `StatusView`.

        `watch=1` makes the node poll its peers faster for 30 seconds, including for self-play
        progress. A node other than the leader fits ratings only for its clients, and `ratings=0`
        spares it that work: ratings may then be outdated or null, and in a large cluster the rest
        may be 5 seconds old. Responds with 503 while the node is starting.
        """
        needs_ratings = parse_flag(request.query_params, "ratings", default=True)
        if parse_flag(request.query_params, "watch", default=False):
            await self._views.watch()
        if needs_ratings:
            await self._views.watch_ratings()
            await self._views.refresh()
        return json_response(_require_view(self._get_status()))

    async def health(self, request: Request) -> Response:
        """Return this node's health as `{"healthy": ..., "reason": ...}`.

        `healthy` is true, false, or null if unknown. Once the node has started, the HTTP status is
        200 even if it is unhealthy; use `/live` or `/ready` for probes.
        """
        await self._views.refresh()
        status = _require_view(self._get_status())
        body = {"healthy": status.healthy, "reason": "" if is_stranger(request) else status.reason}
        return json_response(body)

    async def models(self, request: Request) -> Response:
        """Return models, ratings and promotion verdicts as a `ModelsView`.

        Without parameters it returns every model, which can take several megabytes. `config`
        selects one game configuration, and `model` a hash prefix. `limit` keeps the newest models
        of each game configuration, and `before` those before a generation: to get the next page,
        pass the oldest generation received. `current=1` adds the champions and self-play models.
        `details=0` omits panels, certificates and verdict checks. Responds with 304 if
        `If-None-Match` matches the current `ETag`.
        """
        query = parse_model_query(request.query_params)
        await self._views.watch_ratings()
        models = _require_view(self._views.models)
        tag = self._views.models_tag
        if request.headers.get("if-none-match") == tag:
            return Response(status_code=304, headers={"etag": tag})
        response = await build_models_response(models, query, (self._views.status or models).at)
        response.headers["etag"] = tag
        return response

    async def recent(self, request: Request) -> Response:
        """Return recorded events as an `EventsView`, oldest first.

        `limit` sets the number of events, from 1 to 1000 (default 100). `after` selects the first
        events after that sequence number instead of the latest events. `match` keeps only events
        that contain all of its words, ignoring case. `names` keeps only events with one of up to 60
        comma-separated names, such as `MODEL_PROMOTED,PROBLEM_BEGAN`.
        """
        query = request.query_params
        limit = parse_int_parameter(
            query.getlist("limit"), "limit", default=100, low=1, high=MAX_EVENTS
        )
        after = parse_int_parameter(
            query.getlist("after"), "after", default=None, low=0, high=2**53
        )
        search = query.get("match", "")[:MAX_MATCH_CHARS]
        names = [name.strip() for name in ",".join(query.getlist("names")).split(",") if name]
        if len(names) > MAX_EVENT_NAMES:
            raise RequestError(400, f"names must list at most {MAX_EVENT_NAMES} event names")
        return json_response(EventsView(events=await self._recent(limit, after, search, names)))

    async def stream(self, request: Request) -> Response:
        """Stream new events as server-sent events, with one `EventView` per `data:` line.

        An idle stream sends a keepalive comment every 15 seconds.
        """
        return StreamingResponse(
            _encode_event_stream(self._events),
            media_type="text/event-stream",
            headers={"cache-control": "no-store"},
        )

    async def metrics(self, request: Request) -> Response:
        """Return metrics in the Prometheus text format. Unknown values are omitted."""
        await self._views.watch_ratings()
        await self._views.refresh()
        return await serve_metrics(request, self._get_status(), self._views.models)


async def _encode_event_stream(events: EventBus[EventView]) -> AsyncIterator[bytes]:
    with events.subscribe() as subscription:
        yield b": ringrift events\n\n"
        while True:
            event: EventView | None = None
            with trio.move_on_after(KEEP_ALIVE_S):
                event = await anext(subscription)
            if event is None:
                yield b": alive\n\n"
            else:
                yield b"id: %d\ndata: %s\n\n" % (event.seq, msgspec.json.encode(event))


def _require_view[T](cached: T | None) -> T:
    if cached is None:
        raise RequestError(503, "The node is starting; try again shortly")
    return cached


async def _handle_request_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, RequestError)
    return error_response(error.status, str(error), error.code)


async def _handle_http_error(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    target = f"{request.method} {request.url.path[:100]}"
    hint = (
        "send actions to POST /actions on the peer port or on the Unix socket in the node's data "
        "directory"
    )
    served: Sequence[BaseRoute] = request.app.routes
    paths = [it.path for it in served if isinstance(it, Route) and "GET" in (it.methods or ())]
    messages = {
        404: f"{target} does not exist; available routes: {' '.join(dict.fromkeys(paths))}",
        405: f"{target} is not allowed; {hint}",
    }
    if request.method == "POST" and error.status_code == 404:
        messages[404] = f"{target} is not available on this port; {hint}"
    if request.url.path == LOGS_PATH and error.status_code == 404:
        messages[404] = (
            f"{target} is not available on this port; read logs on the Unix socket in the node's "
            "data directory, or on the peer port as an operator"
        )
    is_served = any(path.startswith(FILES_PREFIX) for path in paths)
    if request.url.path.startswith(FILES_PREFIX) and error.status_code == 404 and not is_served:
        return error_response(
            404,
            "Models and games cannot be downloaded on this port; use the Unix socket in the node's "
            "data directory (omit --url), or the peer port as an operator",
            WRONG_LISTENER,
        )
    return error_response(error.status_code, messages.get(error.status_code, str(error.detail)))
