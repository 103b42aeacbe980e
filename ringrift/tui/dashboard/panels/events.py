"""List events, with member IDs and model hashes replaced by the names that other panels use."""

import re
from collections import Counter
from collections.abc import Sequence
from typing import Any, Final

from ringrift.present import text
from ringrift.tui.dashboard.notable import FAULT_EVENTS, NOTABLE_EVENTS
from ringrift.tui.dashboard.queries import Query
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import Content, Span, dim
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.views import EventView

EVENT_TABLE: Final = "events"
_VERDICT_EVENTS: Final = ("MODEL_PROMOTED", "PROMOTION_REJECTED", "CANDIDATE_SKIPPED")
_WORD: Final = re.compile(r"[\w.-]*\w")
_DETAIL: Final = re.compile(r"\w+_\dp|(?<![\w-])[0-9a-f.,]+(?![\w-])")
"""Game configurations, numbers and hashes. Events about different nodes stay apart."""
MAX_REPEAT_GAP_S: Final = 300


def format_event(data: ClusterData, event: EventView) -> Span:
    """Return an event's summary."""
    model = data.models.by_hash.get(str(event.fields.get("model")))
    if model is not None and event.name in _VERDICT_EVENTS:
        outcome = "is champion" if event.name == "MODEL_PROMOTED" else "rejected"
        if model.verdict is not None and model.verdict.decision == "undecided":
            return dim(f"{model.config}: generation {model.generation} {model.verdict.reason}")
        opponent = None if model.verdict is None else model.verdict.against
        match = next((each for each in model.matches if each.opponent == opponent), None)
        if match is not None:
            outcome += f", scored {text.score(match)}"
        is_decided_by_test = model.verdict is not None and model.verdict.checks
        reason = "" if is_decided_by_test else f": {event.fields.get('reason', '')}"
        return Span(f"{model.config}: generation {model.generation} {outcome}{reason}")
    summary = _WORD.sub(lambda word: data.names.get(word[0], word[0]), event.text)
    symbol = NOTABLE_EVENTS.get(event.name)
    if event.name in FAULT_EVENTS:
        return Span(summary, theme.AMBER if symbol is None or symbol.text == "△" else theme.RED)
    return Span(summary, theme.MUTED if symbol is None else theme.PLAIN)


def _count_repeats(events: Sequence[EventView]) -> Counter[int]:
    """Count each burst of similar events, by the sequence number of its newest event."""
    counts = Counter[int]()
    bursts: dict[tuple[str, str], tuple[int, float]] = {}
    for event in reversed(events):
        key = event.name, _DETAIL.sub("", event.text)
        newest, at = bursts.get(key, (event.seq, event.at))
        if at - event.at > MAX_REPEAT_GAP_S:
            newest = event.seq
        bursts[key] = newest, event.at
        counts[newest] += 1
    return counts


def _list_subjects(data: ClusterData, event: EventView) -> dict[str, str]:
    subjects: dict[str, str] = {}
    if isinstance(item := event.fields.get("item"), int):
        subjects["work"] = str(item)
    if (model := event.fields.get("model")) in data.models.by_hash:
        subjects["model"] = str(model)
    if event.node in data.nodes:
        subjects["node"] = event.node
    return subjects


def build_event_table(
    data: ClusterData,
    events: Sequence[EventView],
    title: str,
    note: Content,
    *,
    compact: bool,
    source: Query[Any],
) -> Table[EventView]:
    """List events from the query `source`, newest first.

    The compact form has no headings and fewer columns, and shows repeated events once.
    """
    repeats = data.memoize("repeats", lambda: _count_repeats(events)) if compact else Counter[int]()
    rows = [event for event in reversed(events) if not compact or event.seq in repeats]

    def format_repeats(event: EventView) -> str:
        return f"+{repeats[event.seq] - 1} similar" if repeats[event.seq] > 1 else ""

    def format_time(event: EventView) -> Span:
        if compact:
            return dim(text.recent_time(event.at, data.status.at))
        return dim(text.clock(event.at, data.status.at))

    columns: list[Column[EventView]] = [
        Column("TIME", format_time, sort=lambda event: event.seq),
        Column("", lambda event: NOTABLE_EVENTS.get(event.name, dim("·"))),
        Column("NODE", lambda e: data.get_name(e.node) if e.node else "", drop=1),
        Column("EVENT", lambda e: format_event(data, e), sort=lambda e: e.name, flex=62),
        Column(
            "LOG",
            lambda event: dim("" if event.index is None else f"#{event.index}"),
            sort=lambda event: event.index,
            right=True,
            drop=2,
        ),
    ]
    if compact:
        columns = [columns[0], columns[1], columns[3], Column("", format_repeats)]
    return Table(
        name=EVENT_TABLE,
        title=title,
        columns=columns,
        rows=rows,
        key=lambda event: str(event.seq),
        note=note,
        empty="No events yet" if source in data.results else data.explain_missing(source),
        subjects=lambda event: _list_subjects(data, event),
        search=lambda e: f"{e.name} {e.config or ''} {e.node or ''} {e.text} {_describe(data, e)}",
        is_fault=lambda event: event.name in FAULT_EVENTS,
        headings=not compact,
    )


def _describe(data: ClusterData, event: EventView) -> str:
    """Return the displayed text of an event, if it differs substantially from the node's."""
    return format_event(data, event).text if "model" in event.fields else ""
