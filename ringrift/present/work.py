"""Describe work items, their progress and the reasons why they are pending."""

from typing import Final

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.wire import job
from ringrift.wire.views import ProgressView

UNIT_LABELS: Final = {
    job.SAMPLES_UNIT: "samples",
    job.EXPORT_UNIT: "samples loaded",
    job.SHARDS_UNIT: "shards loaded",
}
"""Display names for progress units, whose own values cannot change."""


def format_progress(progress: ProgressView) -> str:
    """Format a job's progress, such as `212 of 256 games · 6.60/s`."""
    unit = UNIT_LABELS.get(progress.unit, progress.unit)
    parts = [f"{progress.done:,} of {progress.total:,} {unit}"]
    if progress.rate:
        parts.append(text.rate(progress.rate))
    if kernels := progress.figures.get("kernels"):
        parts.append(plural(int(kernels), "kernel"))
    if (score := progress.figures.get("score")) is not None:
        parts.append(f"score {text.percent(100 * score)}")
    elif decisions := progress.figures.get("decisions"):
        parts.append(f"{decisions:,.0f} decisions")
    policy, value = progress.figures.get("policy_loss"), progress.figures.get("value_loss")
    if policy is not None and value is not None:
        parts.append(f"loss {text.losses(policy, value)}")
    return " · ".join(parts)


def estimate_remaining_s(progress: ProgressView | None) -> float | None:
    """Estimate the seconds until a job's current phase ends, or return None if unknown."""
    if progress is None or not progress.rate:
        return None
    return max(0, progress.total - progress.done) / progress.rate
