"""The detail page of one work item: its status, where it can run, its attempts and its log."""

from typing import Final

from ringrift.present import text
from ringrift.present.work import is_blocked
from ringrift.tui.dashboard import queries
from ringrift.tui.dashboard.page import Frame, Page
from ringrift.tui.dashboard.panels import work
from ringrift.tui.dashboard.panels.logs import draw_log_tail
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.lines import (
    Line,
    Span,
    accent,
    align,
    bad,
    beside,
    dim,
    good,
    join,
    panel,
    split_width,
    spread,
    stack,
    strong,
    warn,
    wrap,
)
from ringrift.tui.draw.table import Column, Table
from ringrift.wire.details import AttemptView, PlacementView, WorkDetailView
from ringrift.wire.views import WorkView

_RESULTS: Final = {"pass": good("✓"), "wait": warn("◌"), "fail": bad("✗"), "skipped": dim("·")}
_PROSPECTS: Final = {
    "now": good("now"),
    "later": strong("later"),
    "never": dim("never"),
    "unknown": dim(text.UNKNOWN),
}


def draw(frame: Frame) -> list[Line]:
    data, width, gap, number = frame.data, frame.width, frame.gap, frame.route.argument
    frame.subjects["work"] = number
    query = queries.query_work_item(int(number))
    detail = frame.fetch(query)
    item = data.work.get(number) if detail is None else detail.item
    if item is None:
        message = wrap(data.explain_missing(query), width - 1, theme.DIM, " ")
        return stack([join(dim(" Work › "), strong(f"#{number}"))], message, gap=gap)
    title = join(dim(" Work › "), strong(f"#{item.id} {work.format_kind(item)} {item.config}"))
    title += join("  ", work.format_work_state(item, 16))
    heading = [spread(title, dim(f"{item.summary} "), width)]
    lines = stack(heading, _draw_status(data, item, width), gap=gap)
    if detail is not None:
        height = frame.height - len(lines) - gap
        lines = stack(lines, _draw_details(frame, detail, height), gap=gap)
    if item.attempts or item.node or item.last_node:
        size = width, frame.height - len(lines) - gap
        log = draw_log_tail(frame, queries.query_log(job=item.id), "JOB LOG", size)
        lines = stack(lines, log, gap=gap)
    return lines


def _draw_status(data: ClusterData, item: WorkView, width: int) -> list[Line]:
    """State the item's progress, error or reason for waiting, after a badge."""
    level = "bad" if item.state == "failed" else "warn" if is_blocked(item) else "good"
    badge = {"claimed": "RUNNING", "pending": "BLOCKED" if is_blocked(item) else "PENDING"}
    label = f" {badge.get(item.state, item.state.upper())} "
    message, node = work.format_work_status(item).text, item.node or item.last_node
    if item.state in ("completed", "cancelled"):
        message = f"{text.age(item.age_s)} ago"
    if node is not None and item.state != "pending":
        message = f"On {data.get_name(node)}: {message}"
    lines = wrap(message, width - 1, theme.STRONG, " " * (len(label) + 3))[:3]
    lines[0] = join(" ", Span(label, theme.BADGES[level]), "  ", lines[0][1])
    return lines


def _draw_details(frame: Frame, detail: WorkDetailView, height: int) -> list[Line]:
    data, width, gap = frame.data, frame.width, frame.gap
    placement: list[Line] = []
    if detail.placement:
        view = frame.arrange(_build_placement_table(data, detail.placement))
        placement = frame.draw(view, width, height // 3 if detail.attempts else height - 6)
    limit = max(4, (height - len(placement)) // (3 if detail.attempts else 1) - gap)
    left, right = split_width(width, 0.58, 0.42) if frame.is_wide else (width, width)
    rows = [[dim(name.replace("_", " ")), value] for name, value in detail.parameters.items()]
    parameters = panel("PARAMETERS", align(rows), right, f"priority {detail.item.priority}", limit)
    attempts = frame.draw(frame.arrange(_build_attempt_table(data, detail)), left, limit)
    if frame.is_wide:
        return stack(placement, beside((attempts, left), (parameters, right)), gap=gap)
    return stack(placement, attempts, [] if detail.attempts else parameters, gap=gap)


def _build_placement_table(
    data: ClusterData, rows: tuple[PlacementView, ...]
) -> Table[PlacementView]:
    def get_style(row: PlacementView) -> str:
        return {"now": theme.STRONG, "later": theme.PLAIN}.get(row.prospect, theme.DIM)

    def build_check_column(name: str) -> Column[PlacementView]:
        return Column(name.upper(), lambda row: _RESULTS[row.checks.get(name, "skipped")], drop=1)

    return Table(
        name="placement",
        title="PLACEMENT",
        columns=[
            Column("NODE", lambda row: Span(data.get_name(row.node), get_style(row))),
            *map(build_check_column, rows[0].checks),
            Column("CAN RUN", lambda row: _PROSPECTS[row.prospect]),
            Column("OBSTACLE", lambda row: Span(row.reason, get_style(row)), flex=30),
        ],
        rows=rows,
        key=lambda row: row.node,
        note="checks run from left to right",
        subjects=lambda row: {"node": row.node},
        search=lambda row: f"{data.get_name(row.node)} {row.prospect} {row.reason}",
    )


def _format_outcome(attempt: AttemptView) -> Line:
    style = {"running": accent, "completed": good, "failed": bad, "released": dim}[attempt.outcome]
    return join(style(attempt.outcome), f": {attempt.reason}" if attempt.reason else "")


def _build_attempt_table(data: ClusterData, detail: WorkDetailView) -> Table[AttemptView]:
    return Table(
        name="attempts",
        title="ATTEMPTS",
        columns=[
            Column(
                "STARTED",
                lambda a: text.clock(a.started_at, data.status.at),
                lambda a: a.started_at,
            ),
            Column("NODE", lambda attempt: data.get_name(attempt.node)),
            Column("DURATION", lambda a: text.age(a.duration_s), lambda a: a.duration_s, True),
            Column("OUTCOME", _format_outcome, flex=16),
        ],
        rows=detail.attempts,
        key=lambda attempt: f"{attempt.started_at} {attempt.node}",
        note=f"{detail.item.attempts} of {detail.item.max_attempts} used",
        empty="None recorded on this node" if detail.item.attempts else "None yet",
        subjects=lambda attempt: {"node": attempt.node},
        follow=True,
    )


PAGE: Final = Page("work-item", "Work item", draw, actions=("cancel", "retry"), parent="work")
