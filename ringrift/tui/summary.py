"""Summarize cluster status as text. The dashboard and the CLI share these functions."""

from collections import Counter
from typing import Final, Literal, NamedTuple

from ringrift.base.format import plural
from ringrift.tui import text
from ringrift.wire import job
from ringrift.wire.fixes import format_fix
from ringrift.wire.text import printable
from ringrift.wire.views import CircuitView, EventView, ProblemView, ProgressView, StatusView

Level = Literal["good", "warn", "bad"]

UNIT_LABELS: Final = {
    job.SAMPLES_UNIT: "samples",
    job.EXPORT_UNIT: "samples loaded",
    job.SHARDS_UNIT: "shards loaded",
}
"""Display names for progress units, whose own values cannot change."""


class Verdict(NamedTuple):
    """One part of the cluster's overall state, such as `▲ 2 problems`."""

    text: str
    level: Level


def find_unsettled_reason(status: StatusView) -> str:
    """Return why the cluster cannot be called healthy even if no problem is listed, or ""."""
    if not status.voter_quorum_ok:
        return "no leader"
    if status.readiness is not None and status.readiness not in ("ready", "stopping"):
        return status.readiness.replace("_", " ")
    return "unknown" if status.health is None or status.health.score is None else ""


def summarize_health(status: StatusView) -> list[Verdict]:
    """Return the cluster's overall state, most severe first. The list is never empty."""
    if status.problems is None:  # Older nodes report only their own health.
        return [_describe_node_health(status.voter_quorum_ok and status.healthy)]
    problems = sum(problem.severity == "problem" for problem in status.problems)
    warnings = len(status.problems) - problems
    verdicts: list[Verdict] = []
    if problems:
        verdicts.append(Verdict(f"▲ {plural(problems, 'problem')}", "bad"))
    elif reason := find_unsettled_reason(status):
        verdicts.append(Verdict(f"○ {reason}", "warn"))
    if warnings:
        verdicts.append(Verdict(f"△ {plural(warnings, 'warning')}", "warn"))
    if verdicts:
        return verdicts
    level = None if status.health is None else status.health.level
    if level != "HEALTHY":
        return [Verdict(f"△ {str(level).lower()}", "warn")]
    return [_describe_node_health(status.healthy)]


def _describe_node_health(healthy: bool | None) -> Verdict:
    if healthy is None:
        return Verdict("○ unknown", "warn")
    return Verdict("● Healthy", "good") if healthy else Verdict("▲ Unhealthy", "bad")


def format_problem(problem: ProblemView) -> list[str]:
    """Format a problem in full, with each suggested command on its own line."""
    symbol = "▲" if problem.severity == "problem" else "△"
    lines = [f"{symbol} {problem.what}, for {text.age(problem.since_s)}"]
    lines.append(f"  cause   {problem.because}")
    if problem.so:
        lines.append(f"  effect  {problem.so}")
    for number, line in enumerate(format_fix(problem)):
        lines.append(f"  {'' if number else 'fix':<8}{line}")
    return [printable(line) for line in lines]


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


def build_display_names(status: StatusView) -> dict[str, str]:
    """Map member IDs to names. Members that share a name also get the end of their ID."""
    given = {node.id: node.name for node in status.nodes}
    given |= {member.id: member.name for member in status.members}
    uses = Counter(given.values())
    names = {
        member: name if uses[name] == 1 else f"{name}-{member.rpartition('-')[2]}"
        for member, name in given.items()
    }
    uses = Counter(names.values())
    return {member: name if uses[name] == 1 else member for member, name in names.items()}


def event_matches(event: EventView, words: str) -> bool:
    """Return whether every word occurs in the event, ignoring case."""
    searched = " ".join((event.name, event.config or "", event.node or "", event.text)).lower()
    return all(word in searched for word in words.lower().split())


def format_tier(circuit: CircuitView) -> str:
    """Format an escalation tier, as in "2 of 4". A closed breaker has none."""
    if circuit.state == "closed":
        return ""
    return text.UNKNOWN if circuit.tier is None else f"{circuit.tier} of {circuit.max_tier}"
