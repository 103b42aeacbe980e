"""Format work items, their progress and the reasons why they are pending."""

from collections.abc import Sequence
from typing import Final

from ringrift.present import text
from ringrift.present.work import (
    describe_status,
    estimate_remaining_s,
    is_blocked,
    sort_wait_reasons,
)
from ringrift.tui.dashboard.state import ClusterData
from ringrift.tui.draw import theme
from ringrift.tui.draw.charts import draw_bar
from ringrift.tui.draw.lines import Content, Line, Span, align, bad, dim, join, strong, warn
from ringrift.wire.job import COMPILING, FETCH_UNIT
from ringrift.wire.views import WorkView

KIND_LABELS: Final = {"selfplay": "self-play"}


def format_kind(item: WorkView) -> str:
    return KIND_LABELS.get(item.kind, item.kind)


def is_compiling(item: WorkView) -> bool:
    return item.progress is not None and item.progress.unit == COMPILING


def get_fraction_done(item: WorkView) -> float | None:
    progress = item.progress
    if progress is None or not progress.total or progress.unit == FETCH_UNIT:
        return None  # Fetched inputs would fill the bar of a job that has not begun.
    return progress.done / progress.total


def format_work_state(item: WorkView, bar_width: int) -> Content:
    """Draw a running item's progress bar, or describe any other state."""
    match item.state:
        case "claimed":
            done = get_fraction_done(item)
            return dim("▶ running") if done is None else draw_bar(done, bar_width)
        case "pending":
            style = theme.WARN if is_blocked(item) else theme.PLAIN
            return Span(f"◌ pending {text.about(item.age_s)}", style)
        case "failed":
            return bad(f"▲ failed {item.attempts} of {item.max_attempts}")
        case "completed":
            return dim("✓ completed")
        case "cancelled":
            return dim("✗ cancelled")


def format_work_status(item: WorkView) -> Span:
    """Describe an item's progress, error or reason for waiting."""
    status = describe_status(item)
    if item.state == "claimed":
        return Span(status, theme.MUTED) if item.progress else dim(f"{status} · {item.summary}")
    if item.state == "pending":
        return Span(status, theme.WARN if is_blocked(item) else theme.PLAIN)
    return bad(status or "no error message") if item.state == "failed" else dim(item.summary)


def format_time_left(item: WorkView) -> Span:
    left_s = estimate_remaining_s(item.progress) if item.state == "claimed" else None
    return dim(text.UNKNOWN) if left_s is None else Span(text.age(left_s))


def list_running_jobs(items: Sequence[WorkView], width: int) -> list[Line]:
    """List running jobs with their progress, in as much detail as fits."""
    bar_width = 10 if width < 70 else 14
    rows: list[list[Content]] = [
        [
            dim(f"#{item.id}"),
            format_kind(item),
            strong(item.config),
            format_work_state(item, bar_width),
            format_work_status(item) if width >= 70 else format_short_status(item),
        ]
        for item in items
    ]
    return align(rows if width >= 56 else [row[1:] for row in rows])


def format_short_status(item: WorkView) -> Span:
    """Return a running job's remaining time or, if that is unknown, its percentage."""
    if is_compiling(item):
        return dim("compiling")
    left_s, done = estimate_remaining_s(item.progress), get_fraction_done(item)
    return dim(
        text.age(left_s) if left_s is not None else "" if done is None else text.percent(100 * done)
    )


def list_wait_reasons(data: ClusterData, bar_width: int = 0) -> list[Line]:
    """Count the pending items by reason, with blocked items first."""
    counts = sort_wait_reasons(data.status)
    largest = max((each.count for each in counts), default=1)
    lines: list[Line] = []
    for each in counts:
        style = theme.WARN if each.reason.blocked else theme.PLAIN
        bar = draw_bar(
            each.count / largest, bar_width, theme.AMBER if each.reason.blocked else theme.GOOD
        )
        count = Span(f"{each.count:>{len(f'{largest:,}') + 1},} ", style)
        lines.append(join(count, bar, " ", Span(each.reason.text, style)))
    return lines


def summarize_queue(data: ClusterData) -> Line:
    """Count the running and pending items."""
    counts = data.status.work_counts
    blocked = any(each.reason.blocked for each in data.status.wait_reasons or ())
    pending = text.count(counts.get("pending", 0))
    return join(
        strong(text.count(counts.get("claimed", 0))),
        dim(" running · "),
        warn(pending) if blocked else strong(pending),
        dim(" pending"),
    )
