"""The Work screen: running jobs on every node, and why each pending item waits."""

from collections import Counter
from collections.abc import Sequence
from typing import Final

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.present.work import estimate_remaining_s, is_blocked
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page
from ringrift.tui.dashboard.panels import work
from ringrift.tui.dashboard.panels.series import HOUR_S, choose_window
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import draw_sparkline
from ringrift.tui.draw.lines import (
    Content,
    Line,
    Span,
    accent,
    align,
    bad,
    beside,
    dim,
    join,
    panel,
    separate,
    split_width,
    stack,
    strong,
    wrap,
)
from ringrift.tui.draw.table import Column, Folding, Table
from ringrift.wire.views import WorkView

HISTORY_S: Final = 6 * HOUR_S
SUMMARY_LINES: Final = 5
PREVIEW_LINES: Final = 4
_STATE_ORDER: Final = {"failed": 0, "claimed": 1, "pending": 2, "completed": 3, "cancelled": 3}
RECENT_FAILURE_S: Final = 3_600
"""A failed item is listed first for this long, or while a problem refers to it."""


def draw(frame: Frame) -> list[Line]:
    gap = frame.gap
    frame.fetch(queries.WORK)
    summary = _draw_summary(frame) if frame.is_tall else []
    view = frame.arrange(_build_table(frame))
    reserved = (len(summary) + gap if summary else 0) + PREVIEW_LINES + gap
    table = frame.draw(view, frame.width, frame.height - reserved)
    item = None if frame.plain else view.current
    preview = [] if item is None else _draw_preview(frame.data, item, frame.width)
    return stack(summary, table, preview, gap=gap)


def _draw_summary(frame: Frame) -> list[Line]:
    data = frame.data
    left, right = split_width(frame.width, 1, 1)
    pending = data.status.work_counts.get("pending", 0)
    unknown = "This node's version does not report reasons." if pending else "Nothing is pending."
    reasons = work.list_wait_reasons(data, left // 4) or [join(dim(unknown))]
    window = choose_window(frame, HISTORY_S)
    rows: list[list[Content]] = []
    for name, unit in (("completed", "/h"), ("running", ""), ("pending", ""), ("failed", "/h")):
        values = window.select(lambda view, name=name: view.work.get(name))
        known = [value for value in values if value is not None]
        if unit:
            total = text.count(round(sum(known) / len(known))) if known else text.UNKNOWN
        else:
            total = text.count(
                data.status.work_counts.get("claimed" if name == "running" else name)
            )
        is_fault = name == "failed" and any(known)
        ramp = (theme.RULE, *[theme.RED] * 40) if name == "failed" else theme.LOAD_RAMP
        chart = draw_sparkline(values, right - 24, ramp=ramp)
        rows.append([dim(name), chart, join((bad if is_fault else strong)(total), dim(unit))])
    return beside(
        (panel("PENDING WORK BY REASON", reasons, left, height=SUMMARY_LINES), left),
        (panel(window.label("HISTORY,"), align(rows), right), right),
    )


def _build_table(frame: Frame) -> Table[WorkView]:
    data = frame.data

    def rank(item: WorkView) -> tuple[int, bool, float]:
        order = _STATE_ORDER[item.state]
        if order == 0 and not is_unresolved(item):
            order = 3
        if order == 3:
            return order, False, item.age_s or 0.0
        return order, item.kind == "selfplay" and not is_blocked(item), item.id

    def is_unresolved(item: WorkView) -> bool:
        return (item.age_s or 0.0) < RECENT_FAILURE_S or str(item.id) in data.worst_problems

    def get_group(item: WorkView) -> str | None:
        if item.state in ("completed", "cancelled"):
            return "finished"
        if item.state == "failed":
            return "failed" if is_unresolved(item) else "finished"
        return f"{item.state} {item.kind} {item.waiting.code if item.waiting else ''}"

    def format_node(item: WorkView) -> Span:
        if item.state == "pending":
            return dim(data.get_name(item.target) if item.target else "any")
        return Span(data.get_name(item.node or item.last_node))

    def get_search_text(item: WorkView) -> str:
        reason = item.waiting.text if item.waiting else ""
        state = "running" if item.state == "claimed" else item.state
        node = data.names.get(item.node or item.last_node or item.target or "", "")
        kind = "selfplay self-play" if item.kind == "selfplay" else item.kind
        return f"#{item.id} {kind} {item.config} {state} {node} {reason} {item.error or ''}"

    job = Column[WorkView]("JOB", lambda item: dim(item.summary), lambda i: i.summary, flex=40)
    failed = data.status.work_counts.get("failed", 0)
    limit = queries.MAX_WORK_PER_STATE
    listed = data.memoize(
        "listed work", lambda: Counter(it.state for it in data.get(queries.WORK) or ())
    )
    return Table(
        name="work",
        title="WORK",
        columns=[
            Column(
                "ID", lambda i: (bad if i.state == "failed" else dim)(f"#{i.id}"), lambda i: i.id
            ),
            Column("KIND", work.format_kind, lambda item: item.kind),
            Column("CONFIG", lambda item: strong(item.config), lambda item: item.config),
            Column(
                "STATE",
                lambda item: work.format_work_state(item, 16),
                lambda item: _STATE_ORDER[item.state] - (work.get_fraction_done(item) or 0) / 2,
            ),
            Column(
                "LEFT",
                work.format_time_left,
                lambda i: estimate_remaining_s(i.progress),
                True,
                drop=2,
            ),
            Column(
                "NODE", format_node, lambda i: data.names.get(i.node or i.last_node or ""), drop=1
            ),
            Column(
                "STATUS",
                work.format_work_status,
                lambda item: item.waiting.text if item.waiting else item.error,
                flex=24,
            ),
            *([job] if frame.is_very_wide else []),
        ],
        rows=data.memoize("work order", lambda: sorted(data.work.values(), key=rank)),
        key=lambda item: f"{item.id}{'' if item.state in ('pending', 'claimed') else ' ended'}",
        note=separate(
            [
                work.summarize_queue(data),
                join(bad(f"{failed}"), dim(" failed")) if failed else "",
                dim(f"listing {limit:,} per state") if limit in listed.values() else "",
            ]
        ),
        empty="The queue is empty",
        subjects=lambda item: {"work": str(item.id)},
        search=get_search_text,
        is_fault=lambda item: item.state == "failed" or is_blocked(item),
        folding=Folding(get_group, _choose_group_size(frame), _summarize_fold),
    )


def _choose_group_size(frame: Frame) -> int:
    """Return the rows to show of each group. A short queue leaves room for more finished items."""
    counts = frame.data.status.work_counts
    open_items = sum(counts.get(state, 0) for state in ("claimed", "pending", "failed"))
    reserved = PREVIEW_LINES + 3 + (SUMMARY_LINES + 2) * frame.gap
    return max(3, frame.height // 8, frame.height - reserved - open_items)


def _summarize_fold(items: Sequence[WorkView]) -> Span:
    first = items[0]
    if first.state == "pending":
        reason = "" if first.waiting is None else f" · {first.waiting.text}"
        return dim(f"+ {len(items):,} more pending {work.format_kind(first)}{reason}")
    if first.state == "claimed":
        nodes = plural(len({item.node for item in items}), "node")
        return dim(f"+ {len(items):,} more running {work.format_kind(first)} · {nodes}")
    only_failed = all(item.state == "failed" for item in items)
    return dim(f"+ {len(items):,} more {'failed' if only_failed else 'finished'}")


def _draw_preview(data: ClusterData, item: WorkView, width: int) -> list[Line]:
    status = work.format_work_status(item)
    attempts = f"attempt {item.attempts} of {item.max_attempts}" if item.attempts else ""
    facts = separate([item.summary, dim(attempts), dim(f"priority {item.priority}")])
    body = [
        facts,
        *([] if status.text == item.summary else wrap(status.text, width - 2, status.style)),
    ]
    if item.error and item.state != "failed":
        body += wrap(item.error, width - 2, theme.AMBER, "last error ")
    title = f"#{item.id} {work.format_kind(item)} {item.config}"
    title += (
        f" on {data.get_name(node)}"
        if (node := item.node or item.last_node) and item.state != "pending"
        else ""
    )
    return panel(title, body, width, join(accent("enter"), dim(" details")), PREVIEW_LINES)


PAGE: Final = Page("work", "Work", draw, actions=("cancel", "retry"), json=("status", "work"))
