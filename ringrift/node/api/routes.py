"""Serves a node over HTTP: status, health, models, events, metrics, the whole state, and actions.

Routes for looking show the newest pictures, which `ViewCache` builds off the requests and swaps in
one assignment; they compute nothing themselves. Acting is routed where people are known: on the
Unix socket and at the peers' port.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from typing import TypeVar

import msgspec
import trio
from prometheus_client import generate_latest
from starlette.applications import Starlette
from starlette.exceptions import HTTPException
from starlette.requests import Request
from starlette.responses import Response, StreamingResponse
from starlette.routing import BaseRoute, Route
from starlette.types import ASGIApp

from ringrift.engine.config import CONFIGS
from ringrift.node.api.cache import ViewCache
from ringrift.node.api.metrics import StatusCollector
from ringrift.node.net.access import (
    RequestError,
    RequestGuard,
    decode_body,
    error_response,
    json_response,
    parse_int_parameter,
)
from ringrift.node.net.certificates import Subject
from ringrift.node.runtime.reporting import EventBus
from ringrift.node.state.charter import MAX_TEXT
from ringrift.node.state.state import ClusterState
from ringrift.wire.actions import ActionReply, ActionRequest
from ringrift.wire.decoding import json_decoder
from ringrift.wire.views import (
    AuditLineView,
    AuditView,
    DayView,
    EventsView,
    EventView,
    HealthView,
    ModelsView,
    SettingsView,
    StatusView,
)

KEEP_ALIVE_S = 15.0
"""Pause after which a silent event stream says that it is still open."""
MAX_EVENTS = 1_000
MAX_MATCH_CHARS = 200
MAX_STORED_SETTINGS_CHARS = 200


def snapshot_route(state: Callable[[], Iterator[bytes]]) -> Route:
    """Hands out the whole state, which `state()` gives in chunks as they are taken, as the file
    that `lifecycle.backup` reads."""

    async def snapshot(request: Request) -> Response:
        return StreamingResponse(frame_chunks(state()), media_type="application/octet-stream")

    return Route("/snapshot", snapshot, methods=["GET"])


async def frame_chunks(chunks: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Each chunk behind its length in 4 bytes; one is encoded when the one before was taken."""
    for chunk in chunks:
        yield len(chunk).to_bytes(4, "big") + chunk
        await trio.lowlevel.checkpoint()


_action_decoder: msgspec.json.Decoder[ActionRequest] = json_decoder(ActionRequest)


T = TypeVar("T")
EventQuery = Callable[[int, int | None, str], Awaitable[tuple[EventView, ...]]]
ActionCallback = Callable[[ActionRequest, str | None], Awaitable[ActionReply]]
"""Has an action decided for a member, by id; for None it is whoever may open the socket."""


def monitoring_routes(
    shown: ViewCache, events: EventBus[EventView], recent: EventQuery
) -> list[Route]:
    looking = _Looking(shown, events, recent)
    return [
        Route("/status", looking.status, methods=["GET"]),
        Route("/health", looking.health, methods=["GET"]),
        Route("/models", looking.models, methods=["GET"]),
        Route("/events", looking.stream, methods=["GET"]),
        Route("/events/recent", looking.recent, methods=["GET"]),
        Route("/metrics", looking.metrics, methods=["GET"]),
    ]


def mark_truncation(result: str) -> str:
    """End an audit result that the state truncated at a whole setting or word, with an ellipsis.

    The stored text is part of the state digest, so it can only be corrected for display.
    """
    changes, suffix, _ = result.partition(" for the whole cluster")
    if suffix and len(changes) == MAX_STORED_SETTINGS_CHARS:
        return f"{changes.rsplit(', ', 1)[0]}, …{suffix}"
    return f"{result.rsplit(' ', 1)[0]} …" if len(result) >= MAX_TEXT else result


def audit_route(state: Callable[[], ClusterState]) -> Route:
    """Shows what operators did."""

    async def audit(request: Request) -> Response:
        given = request.query_params.getlist("limit")
        limit = parse_int_parameter(given, "limit", default=100, low=1, high=MAX_EVENTS)
        lines = [
            AuditLineView(
                index=index,
                at=line.at_ms / 1000,
                by=line.actor,
                action=line.action,
                result=mark_truncation(line.result)
                if isinstance(line.result, str)
                else str(line.result),
                refused=line.refused,
            )
            for index, line in state().audit.newest(limit)
        ]
        return json_response(AuditView(lines=tuple(lines)))

    return Route("/audit", audit, methods=["GET"])


def settings_route(view: Callable[[], SettingsView]) -> Route:
    """Shows by which settings the cluster goes."""

    async def settings(request: Request) -> Response:
        return json_response(view())

    return Route("/settings", settings, methods=["GET"])


def day_route(view: Callable[[], Awaitable[DayView]]) -> Route:
    """Shows the last 24 hours."""

    async def day(request: Request) -> Response:
        return json_response(await view())

    return Route("/day", day, methods=["GET"])


def actions_route(act: ActionCallback) -> Route:
    """Where actions go; whoever composes it makes sure that only those get there who may act."""

    async def actions(request: Request) -> Response:
        wanted = decode_body(_action_decoder, await request.body(), "action")
        # Only the peers' port knows certificates, and puts their subjects here.
        subject: Subject | None = getattr(request.state, "subject", None)
        return json_response(await act(wanted, None if subject is None else subject.node))

    return Route("/actions", actions, methods=["POST"])


def build_app(routes: Sequence[BaseRoute], max_body_bytes: int, *, local: bool = True) -> ASGIApp:
    """Return an app of these routes behind the `RequestGuard`; its every error is an `ErrorView`."""
    app = Starlette(
        routes=routes, exception_handlers={HTTPException: _refuse_http, RequestError: _refuse}
    )
    return RequestGuard(app, max_body_bytes, local=local)


class _Looking:
    def __init__(self, shown: ViewCache, events: EventBus[EventView], recent: EventQuery) -> None:
        self._shown, self._events, self._recent = shown, events, recent

    def _status(self) -> StatusView | None:
        """Return the cached status, with its health marked as unknown if it is stale."""
        status = self._shown.status
        if status is None or not self._shown.is_stale:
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
        return json_response(_ready(self._status()))

    async def health(self, request: Request) -> Response:
        status = _ready(self._status())
        body = {"healthy": status.healthy, "reason": status.reason}
        return json_response(body)

    async def models(self, request: Request) -> Response:
        models = _ready(self._shown.models)
        # Thousands of networks are megabytes: who has this picture need not have it again.
        tag = self._shown.models_tag
        if request.headers.get("if-none-match") == tag:
            return Response(status_code=304, headers={"etag": tag})
        answer = self._models(models, request)
        answer.headers["etag"] = tag
        return answer

    def _models(self, models: ModelsView, request: Request) -> Response:
        wanted = request.query_params.get("config")
        if wanted is None:
            return json_response(models)
        if wanted not in {config.name for config in CONFIGS}:
            known = ", ".join(config.name for config in CONFIGS)
            raise RequestError(400, f"config {wanted[:40]!r} does not exist; there are {known}")
        only = tuple(model for model in models.models if model.config == wanted)
        baselines = {name: r for name, r in models.baselines.items() if name == wanted}
        return json_response(msgspec.structs.replace(models, models=only, baselines=baselines))

    async def recent(self, request: Request) -> Response:
        query = request.query_params
        limit = parse_int_parameter(
            query.getlist("limit"), "limit", default=100, low=1, high=MAX_EVENTS
        )
        after = parse_int_parameter(
            query.getlist("after"), "after", default=None, low=0, high=2**53
        )
        wanted = query.get("match", "")[:MAX_MATCH_CHARS]
        return json_response(EventsView(events=await self._recent(limit, after, wanted)))

    async def stream(self, request: Request) -> Response:
        # Asked for before the answer starts: what happens from now on is not missed.
        return StreamingResponse(
            _server_sent(self._events),
            media_type="text/event-stream",
            headers={"cache-control": "no-store"},
        )

    async def metrics(self, request: Request) -> Response:
        samples = generate_latest(StatusCollector(self._status()))
        return Response(samples, media_type="text/plain; version=0.0.4; charset=utf-8")


async def _server_sent(events: EventBus[EventView]) -> AsyncIterator[bytes]:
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


def _ready(picture: T | None) -> T:
    if picture is None:
        raise RequestError(503, "the node is starting; ask again in a moment")
    return picture


async def _refuse(request: Request, error: Exception) -> Response:
    assert isinstance(error, RequestError)
    return error_response(error.status, str(error), error.code)


async def _refuse_http(request: Request, error: Exception) -> Response:
    assert isinstance(error, HTTPException)
    place = f"{request.method} {request.url.path[:100]}"
    where = (
        "actions go to POST /actions on the Unix socket in the node's data directory, or at the "
        "peers' port"
    )
    sentences = {
        404: f"{place} does not exist; there are /status /health /models /events /day "
        "/settings /audit /metrics /live /ready",
        405: f"{place} is not possible here; {where}",
    }
    if request.method == "POST" and error.status_code == 404:
        sentences[404] = f"this port only answers questions; {where}"
    return error_response(error.status_code, sentences.get(error.status_code, str(error.detail)))
