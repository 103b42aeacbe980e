"""Describe work items, their progress and the reasons why they are pending."""

from typing import Final

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.wire.job import format_unit
from ringrift.wire.views import ProgressView, StageView, StatusView, WaitCountView, WorkView

_NO_PROGRESS: Final = "no progress reported"
_STAGE_LABELS: Final = {
    "SELFPLAY": "self-play",
    "SYNC": "fetching inputs",
    "NPZ_EXPORT": "loading samples",
}
"""Display names for pipeline stages, whose API names cannot change."""
_UNUSED_STAGE: Final = "NPZ_COMBINATION"
"""A stage that never runs. The API lists it for clients of the previous system."""


def list_stages(status: StatusView) -> list[tuple[str, StageView]]:
    """Return the cluster's pipeline stages with their display names."""
    return [
        (_STAGE_LABELS.get(stage.name, stage.name.lower()), stage)
        for stage in status.stages
        if stage.name != _UNUSED_STAGE
    ]


def format_progress(progress: ProgressView) -> str:
    """Format a job's progress, such as `212 of 256 games · 6.60/s`."""
    unit = format_unit(progress.unit)
    parts = [f"{progress.done:,} of {progress.total:,} {unit}"]
    if progress.rate:
        parts.append(text.rate(progress.rate))
    if kernels := progress.figures.get("kernels"):
        parts.append(plural(int(kernels), "kernel"))
    if (score := progress.figures.get("score")) is not None:
        parts.append(f"score {text.percent(100 * score)}")
    elif decisions := progress.figures.get("decisions"):
        parts.append(f"{decisions:,.0f} decisions")
    policy = progress.figures.get("policy_loss")
    value = progress.figures.get("value_loss")
    if policy is not None and value is not None:
        parts.append(f"training loss {text.losses(policy, value)}")
    return " · ".join(parts)


def estimate_remaining_s(progress: ProgressView | None) -> float | None:
    """Estimate the seconds until a job's current phase ends, or return None if unknown."""
    if progress is None or not progress.rate:
        return None
    return max(0, progress.total - progress.done) / progress.rate


def format_short_progress(item: WorkView) -> str:
    """Format a running item's progress without its rate and metrics, such as `212/256 games`."""
    if (progress := item.progress) is None:
        return _NO_PROGRESS
    return f"{progress.done:,}/{progress.total:,} {format_unit(progress.unit)}"


def is_blocked(item: WorkView) -> bool:
    """Return whether a pending item cannot run until something is fixed."""
    return item.waiting is not None and item.waiting.blocked


def describe_status(item: WorkView) -> str:
    """Describe an item's progress, its reason for waiting or, once it has ended, any error."""
    if item.state == "claimed":
        return _NO_PROGRESS if item.progress is None else format_progress(item.progress)
    if item.state != "pending":
        return item.error or ""
    if (reason := item.waiting) is None:
        return "reason unknown"
    return f"{reason.text}: {reason.detail}" if reason.detail else reason.text


def sort_wait_reasons(status: StatusView) -> list[WaitCountView]:
    """Return the groups of pending items, with the blocked ones first."""
    return sorted(status.wait_reasons or (), key=lambda group: not group.reason.blocked)
