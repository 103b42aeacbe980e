"""State an experiment's results as a table with a verdict for each variant."""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final, Literal

from ringrift.base.format import format_duration
from ringrift.present.table import format_table
from ringrift.present.text import UNKNOWN
from ringrift.stats.comparison import Comparison, Verdict

MAX_CPU_GAP: Final = 0.1
"""The share by which two arms' CPU times may differ before the report says so."""


@dataclass(frozen=True, slots=True)
class VariantResult:
    """A variant's strength against the control.

    Attributes:
        settings: Its value of each setting that differs.
        control_settings: The control's values of those settings.
        elo: The mean lead over the control and its 95% interval, or None if a run failed.
        seed_elos: The lead of each seed.
        cpu_seconds: The mean CPU time of its runs, and likewise `control_cpu_seconds`.
        models: The file of each seed's last model.
        failure: Why there is no result.
    """

    name: str
    description: str
    settings: dict[str, object]
    control_settings: dict[str, object]
    verdict: Verdict | Literal["failed"]
    elo: Comparison | None = None
    seed_elos: tuple[float, ...] = ()
    cpu_seconds: float | None = None
    control_cpu_seconds: float | None = None
    models: tuple[str, ...] = ()
    failure: str | None = None


def format_report(results: Sequence[VariantResult]) -> list[str]:
    """Return the table, followed by each variant's settings and verdict in words."""
    headers = ("VARIANT", "ELO [95%]", "BY SEED", "CPU TIME", "VERDICT")
    lines = ["", *format_table(headers, map(_format_row, results))]
    for result in results:
        lines += ["", f"{result.name}: {result.description}", f"  {_explain(result)}"]
        if warning := _describe_unequal_time(result):
            lines.append(f"  {warning}")
    return lines


def _format_row(result: VariantResult) -> tuple[str, ...]:
    return (
        result.name,
        UNKNOWN if result.elo is None else str(result.elo),
        " ".join(f"{round(elo):+d}" for elo in result.seed_elos) or UNKNOWN,
        UNKNOWN if result.cpu_seconds is None else format_duration(result.cpu_seconds),
        result.verdict,
    )


def _explain(result: VariantResult) -> str:
    if result.elo is None:
        return f"No result, because {result.failure}"
    low = round(result.elo.low)
    high = round(result.elo.high)
    if result.verdict == "better":
        return f"Better than the control, by {low} to {high} Elo."
    if result.verdict == "worse":
        return f"Worse than the control, by {-high} to {-low} Elo."
    return (
        f"No difference shown: it may lose up to {-low} Elo, or gain up to {high}. Raise --seeds "
        "to narrow that."
    )


def _describe_unequal_time(result: VariantResult) -> str | None:
    if not result.cpu_seconds or not result.control_cpu_seconds:
        return None
    gap = result.cpu_seconds / result.control_cpu_seconds - 1
    if abs(gap) <= MAX_CPU_GAP:
        return None
    return (
        f"Its CPU time differs from the control's by {gap:+.0%}, because a run finishes its last "
        "training job. Raise --cpu-minutes to reduce that."
    )
