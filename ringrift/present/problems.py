"""Describe the health of a cluster, its problems and its circuit breakers."""

from typing import Literal, NamedTuple

from ringrift.base.format import plural
from ringrift.present import text
from ringrift.present.nodes import has_never_started
from ringrift.wire.fixes import format_fix
from ringrift.wire.text import printable
from ringrift.wire.views import CircuitView, ConfigView, ProblemView, StatusView

Level = Literal["good", "note", "warn", "bad"]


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
    """Return the cluster's overall state, most severe first. The list is never empty.

    A cluster that is paused or lacks a member is not called healthy, although nothing has failed.
    """
    verdicts = _assess_problems(status)
    if states := _list_incomplete_states(status):
        verdicts = [it for it in verdicts if it.level != "good"] + states
    if 0 < (paused := count_paused(status)) < len(list_trained_configs(status)):
        verdicts.append(Verdict(f"‖ {paused} paused", "note"))
    if status.standalone:
        verdicts.append(Verdict("○ standalone", "note"))
    return verdicts


def list_trained_configs(status: StatusView) -> list[ConfigView]:
    """Return the game configurations in `pipeline.configs`, whether or not they are paused."""
    return [config for config in status.configs if not config.removed]


def count_paused(status: StatusView) -> int:
    return sum(config.mode == "paused" for config in list_trained_configs(status))


def is_paused(status: StatusView) -> bool:
    """Return whether every game configuration is paused."""
    return 0 < count_paused(status) == len(list_trained_configs(status))


def _list_incomplete_states(status: StatusView) -> list[Verdict]:
    states = [Verdict("‖ Paused", "warn")] if is_paused(status) else []
    if unstarted := sum(map(has_never_started, status.nodes)):
        states.append(Verdict(f"○ {unstarted} never started", "warn"))
    return states


def _assess_problems(status: StatusView) -> list[Verdict]:
    severities = [problem.severity for problem in status.problems or ()]
    problems = severities.count("problem")
    warnings = len(severities) - problems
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


def format_tier(circuit: CircuitView) -> str:
    """Format an escalation tier, as in "2 of 4". A closed breaker has none."""
    if circuit.state == "closed":
        return ""
    return text.UNKNOWN if circuit.tier is None else f"{circuit.tier} of {circuit.max_tier}"


def format_retry(circuit: CircuitView) -> str:
    """Format the time of the next attempt, as in "in 4 min". A closed breaker has none."""
    if circuit.state == "closed":
        return ""
    return f"in {text.age(circuit.retry_in_s)}" if circuit.retry_in_s else "now"
