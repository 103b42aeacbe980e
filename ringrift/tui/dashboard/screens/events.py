"""The Events and logs screen: incidents, events, and the log around the selected event."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

from ringrift.present import text
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page, toggle_alternate
from ringrift.tui.dashboard.panels.events import EVENT_TABLE, build_event_table
from ringrift.tui.dashboard.panels.logs import draw_log_tail
from ringrift.tui.dashboard.panels.problems import format_problem_title
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw.lines import Line, Span, accent, dim, good, join, separate, stack
from ringrift.tui.draw.table import Column, Table, TableState
from ringrift.wire.views import EventView

LOG_MARGIN_S: Final = 2.0
"""The log panel ends this long after the selected event."""


@dataclass(frozen=True, slots=True)
class Incident:
    """A current or resolved problem. `problem` is the key of a current problem."""

    title: Line
    began_at: float
    duration_s: float
    cause: str
    key: str
    problem: str = ""


def draw(frame: Frame) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    notable = frame.fetch(queries.NOTABLE) or ()
    view = frame.arrange(_build_event_table(frame))
    incidents, top = _list_incidents(data, notable), list[Line]()
    if incidents:
        top = frame.draw(
            frame.arrange(_build_incident_table(incidents, data.status.at)),
            width,
            frame.height // 5,
        )
    height = frame.height - (len(top) + gap if top else 0)
    lines = stack(top, frame.draw(view, width, height - height // 3 - gap), gap=gap)
    if frame.plain:
        return lines
    event = view.current
    node = event.node if event is not None and event.node in data.nodes else data.status.node_id
    frame.subjects["node"] = node or ""
    title, until = f"LOG OF {data.get_name(node)}", None
    if event is not None and view.state.cursor is not None:
        title = f"{title} UNTIL {text.clock(event.at, data.status.at)}"
        until = event.at + LOG_MARGIN_S
    size = width, frame.height - len(lines) - gap
    return stack(lines, draw_log_tail(frame, queries.query_log(node), title, size, until), gap=gap)


def _build_event_table(frame: Frame) -> Table[EventView]:
    """List notable or all events. A filter also searches the node's whole history."""
    data, show_all = frame.data, frame.state.alternate or frame.plain
    source = queries.EVENTS if show_all else queries.NOTABLE
    events = frame.fetch(source) or ()
    scope = join(accent("[all]" if show_all else "[notable]"))
    typed = frame.state.tables.get(EVENT_TABLE, TableState()).filter.split()
    if words := " ".join(word for word in typed if not word.startswith("!")):
        query = queries.query_event_search(words)
        found = frame.fetch(query)
        merged = {event.seq: event for event in (*events, *(found or ()))}
        events = [merged[seq] for seq in sorted(merged)]
        if found is None:
            scope = join(dim("search failed" if query in data.errors else "searching history…"))
        elif len(found) == queries.MAX_EVENTS:
            scope = join(dim(f"latest {len(found)} matches"))
        else:
            scope = join(dim("whole history"))
    return build_event_table(data, events, "EVENTS", scope, compact=False, source=source)


def _list_incidents(data: ClusterData, events: Sequence[EventView]) -> list[Incident]:
    """Return the current problems, then the resolved ones, newest first."""
    causes: dict[object, str] = {}
    resolved: list[Incident] = []
    for event in events:
        what = event.fields.get("what")
        if event.name == "PROBLEM_BEGAN":
            causes[what] = str(event.fields.get("because", ""))
        elif event.name == "PROBLEM_ENDED":
            seconds = float(event.fields.get("seconds") or 0)
            title = join(good("↺ "), str(what))
            cause = causes.pop(what, "")
            resolved.append(Incident(title, event.at - seconds, seconds, cause, str(event.seq)))
    current = [
        Incident(
            join(format_problem_title(problem)),
            data.status.at - (problem.since_s or 0),
            problem.since_s or 0,
            problem.because,
            key,
            key,
        )
        for key, problem in data.problems.items()
    ]
    return current + resolved[::-1]


def _build_incident_table(incidents: Sequence[Incident], now: float) -> Table[Incident]:
    current = sum(bool(incident.problem) for incident in incidents)
    return Table(
        name="incidents",
        title="INCIDENTS",
        columns=[
            Column("BEGAN", lambda i: dim(text.recent_time(i.began_at, now)), lambda i: i.began_at),
            Column("DURATION", lambda i: text.age(i.duration_s), lambda i: i.duration_s, True),
            Column("PROBLEM", lambda incident: incident.title),
            Column("CAUSE", lambda i: (Span if i.problem else dim)(i.cause), flex=20),
        ],
        rows=incidents,
        key=lambda incident: incident.key,
        note=separate([dim(f"{current} open"), dim(f"{len(incidents) - current} resolved")]),
        subjects=lambda incident: {"problem": incident.problem} if incident.problem else {},
        is_fault=lambda incident: bool(incident.problem),
    )


PAGE: Final = Page(
    "events", "Events", draw, keys=(toggle_alternate("v", "all/notable"),), json=("recent_events",)
)
