"""Serve the node logs and job logs of every node, and copy events to the node log."""

import logging
from contextlib import suppress
from functools import partial
from typing import Annotated, Final

import msgspec
import structlog
from starlette.requests import Request
from starlette.responses import Response

from ringrift.base.format import format_duration
from ringrift.node.api.references import resolve_member
from ringrift.node.context import NodeContext
from ringrift.node.net.access import Access, ApiRoute
from ringrift.node.runtime.job_log_files import JobLogFiles
from ringrift.node.runtime.log_reader import START, Position, format_cursor, parse_cursor, read_log
from ringrift.node.runtime.loops import Loop, LoopReporter
from ringrift.node.service import Service
from ringrift.node.worker.workspace import OFFLINE_ITEM, list_claim_directories
from ringrift.settings.logs.records import MAX_SOURCE_CHARS, clip_line
from ringrift.wire.decoding import json_decoder
from ringrift.wire.events import event_level
from ringrift.wire.http.requests import (
    RequestError,
    decode_body,
    json_response,
    parse_int_parameter,
)
from ringrift.wire.logs import (
    DEFAULT_LOG_LINES,
    LOG_LEVELS,
    MAX_JOB_ID,
    MAX_LOG_LINES,
    LogLevel,
    LogLineView,
    LogsView,
)
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.views import EventView

TOPIC: Final = "logs"
OLD_EVENT_S: Final = 30.0
"""Smaller ages can result from replication delay or clock skew."""

event_log: structlog.stdlib.BoundLogger = structlog.get_logger("event")


class LogQuery(msgspec.Struct, frozen=True):
    """A request for lines from one node's files. `after` is a `Position`."""

    job: Annotated[int, msgspec.Meta(ge=0, le=MAX_JOB_ID)] | None
    limit: Annotated[int, msgspec.Meta(ge=1, le=MAX_LOG_LINES)]
    level: LogLevel
    after: str | None = None


class LogReply(msgspec.Struct, frozen=True):
    """The response to a `LogQuery`. `is_complete` means that no running job can add lines."""

    lines: Annotated[tuple[LogLineView, ...], msgspec.Meta(max_length=MAX_LOG_LINES)]
    end: str
    is_complete: bool


class LogService(Service):
    """The `/logs` route, the query handler behind it, and the loop that logs events."""

    def __init__(self, node: NodeContext) -> None:
        self._node = node
        self._me = node.me
        node.queries.register(TOPIC, self._handle_query)
        super().__init__(
            [Loop("event-log", "event logging", self._log_events)],
            [ApiRoute("GET", "/logs", self.logs, Access.OPERATOR)],
        )

    async def logs(self, request: Request) -> Response:
        """Return lines of a node log or job log as a `LogsView`, oldest first.

        `node` is the ID or name of any node. `job` selects a work item's log, by default from the
        node of its latest attempt; job 0 is offline self-play. `limit` sets the number of lines,
        from 1 to 1000 (default 200), and `level` the lowest severity. `after` continues from the
        `cursor` of an earlier response instead of returning the last lines. Responds with 404 for
        an unknown node or a job without a log, and with 501, 502 or 504 if the node is too old,
        unreachable or slow.
        """
        query = _parse_query(request)
        positions = _parse_positions(request)
        # Check before reading, because a job's last lines are written before its item ends.
        has_ended = self._has_ended(query.job)
        if (given := request.query_params.get("node")) is not None:
            node = given if given == self._me else resolve_member(self._node.state(), given)
        else:
            previous = next(reversed(positions), None)
            node = self._find_job_node(query.job) or previous or self._me
            if previous is not None and previous != node:
                # The loss of the previous node is often the reason for the new attempt.
                with suppress(RequestError):
                    rest = await self._query(previous, query, positions[previous])
                    if rest.lines:
                        return _build_response(previous, query, rest, positions, has_ended=False)
        reply = await self._query(node, query, positions.get(node, START) if positions else None)
        if query.job and not positions and Position.parse(reply.end) == START:
            self._require_live_item(query.job, node)
        return _build_response(node, query, reply, positions, has_ended=has_ended)

    def _has_ended(self, job: int | None) -> bool:
        if job is None or job == OFFLINE_ITEM:
            return False
        state = self._node.state()
        item = state.work.rows.get(job)
        # An ID is the log index that queued the item, which a starting node may not have applied.
        return job <= state.index if item is None else not item.live

    def _require_live_item(self, job: int, node: str) -> None:
        """Raise `RequestError` unless a work item that has no log on `node` may still get one."""
        item = self._node.state().work.rows.get(job)
        if item is None:
            raise RequestError(404, f"Unknown work item #{job}; see `ringrift work list`")
        if not item.live:
            raise RequestError(
                404, f"Work item #{job} has no log on {node}: it never ran there, or it is too old"
            )

    def _find_job_node(self, job: int | None) -> str | None:
        """Return the node of a work item's latest attempt, or None if it is unknown."""
        if job is None or job == OFFLINE_ITEM:
            return None
        item = self._node.state().work.rows.get(job)
        if item is not None and item.claim is not None:
            return item.claim.node
        # The history of a node that joined later does not have the claim.
        last_failure = item.excluded[-1] if item is not None and item.excluded else None
        return self._node.recorder.last_nodes.get(job, last_failure)

    async def _query(self, node: str, query: LogQuery, after: Position | None) -> LogReply:
        query = msgspec.structs.replace(query, after=None if after is None else str(after))
        if node == self._me:
            return await self._node.blocking(partial(self._read_files, query))
        body = await self._node.queries.request(node, TOPIC, msgspec.json.encode(query))
        return await self._node.blocking(partial(_decode_reply, node, body))

    async def _handle_query(self, body: bytes) -> bytes:
        query = decode_body(json_decoder(LogQuery), body, "log query")
        return msgspec.json.encode(await self._node.blocking(partial(self._read_files, query)))

    def _read_files(self, query: LogQuery) -> LogReply:
        paths = self._node.paths
        path = paths.logs if query.job is None else JobLogFiles(paths.job_logs).path(query.job)
        try:
            after = None if query.after is None else Position.parse(query.after)
        except ValueError as error:
            raise RequestError(400, f"Invalid log query: {error}") from error
        try:
            is_running = query.job is None or any(
                claim.item == query.job for claim in list_claim_directories(paths.work)
            )
            page = read_log(path, query.limit, after, query.level)
        except OSError as error:
            raise RequestError(
                500, f"Cannot read {path} on {self._me}: {error.strerror}"
            ) from error
        return LogReply(tuple(page.lines), str(page.end), not is_running and not page.has_more)

    async def _log_events(self, reporter: LoopReporter) -> None:
        with self._node.recorder.recorded.subscribe() as events:
            reporter.ready("waiting for events")
            async for event in events:
                level = event_level(event.name, event.fields)
                if level == "debug" and event.node == self._me:
                    level = "info"  # This node's own work is not routine in its log.
                number = logging.getLevelNamesMapping()[level.upper()]
                if event_log.isEnabledFor(number):  # Most events of a large cluster are not.
                    text = describe_event(event, self._node.clock.wall_ms() / 1000)
                    event_log.log(number, text, type=event.name)
                reporter.report({"dropped": events.dropped})


def describe_event(event: EventView, now: float) -> str:
    """Add an old event's age, because a node that catches up logs it with the current time."""
    if not event.at:  # The first entry of a Raft log has no timestamp.
        return event.text
    age_s = now - event.at
    return event.text if age_s < OLD_EVENT_S else f"{format_duration(age_s)} ago: {event.text}"


def _parse_query(request: Request) -> LogQuery:
    parameters = request.query_params
    level = parameters.get("level", "debug")
    if level not in LOG_LEVELS:
        raise RequestError(
            400, f"Invalid level {level[:20]!r}: expected one of {', '.join(LOG_LEVELS)}"
        )
    return LogQuery(
        job=parse_int_parameter(
            parameters.getlist("job"), "job", default=None, low=0, high=MAX_JOB_ID
        ),
        limit=parse_int_parameter(
            parameters.getlist("limit"),
            "limit",
            default=DEFAULT_LOG_LINES,
            low=1,
            high=MAX_LOG_LINES,
        ),
        level=level,
    )


def _parse_positions(request: Request) -> dict[str, Position]:
    cursor = request.query_params.get("after")
    try:
        return {} if cursor is None else parse_cursor(cursor)
    except ValueError as error:
        raise RequestError(
            400, "Invalid after: expected the cursor of an earlier response"
        ) from error


def _build_response(
    node: str, query: LogQuery, reply: LogReply, positions: dict[str, Position], *, has_ended: bool
) -> Response:
    view = LogsView(
        node=node,
        job=query.job,
        lines=reply.lines,
        cursor=format_cursor(positions, node, Position.parse(reply.end)),
        finished=has_ended and reply.is_complete,
    )
    return json_response(view)


def _decode_reply(node: str, body: bytes) -> LogReply:
    """Decode another node's reply, without relying on its redaction or escaping."""
    try:
        reply = json_decoder(LogReply).decode(body)
        Position.parse(reply.end)
    except (ValueError, RecursionError, msgspec.DecodeError) as error:
        raise RequestError(502, f"Node {node} returned an invalid log response") from error
    lines = tuple(
        msgspec.structs.replace(
            line,
            source=clip_line(line.source)[:MAX_SOURCE_CHARS],
            text=clip_line(REDACTOR.redact(line.text)),
        )
        for line in reply.lines
    )
    return msgspec.structs.replace(reply, lines=lines)
