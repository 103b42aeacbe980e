"""Views of problems, health scores, background loops and circuit breakers."""

from typing import Literal

from ringrift.wire.actions import ActionRequest
from ringrift.wire.views.base import MetricValue, View

LoopState = Literal["starting", "running", "backing-off", "crash-looping", "stopped"]

Severity = Literal["problem", "warning"]

Subject = Literal["cluster", "node", "config", "work"]

CircuitState = Literal["closed", "open", "half open"]


class FixStep(View, frozen=True):
    """One step of a suggested fix.

    Attributes:
        text: The instruction.
        command: The arguments after `ringrift`, without `--data` or `--url`. May be empty.
        node: The node on whose machine the command must run, or None for any machine.
        voter: Whether only a voter accepts the command.
        shell: The complete command line, ready to paste.
        host: The machine to run `shell` on, or empty for the operator's own.
    """

    text: str
    command: tuple[str, ...] = ()
    node: str | None = None
    voter: bool = False
    shell: str = ""
    host: str = ""


class Advice(View, frozen=True):
    """The fields of the `ProblemView` that a failing background loop reports.

    Attributes:
        kind: A stable problem code, such as `backup_failed`.
        what: A short title that stays the same while the failure lasts.
        fix: The steps to run on the failing node.
        so: The consequence.
        severity: The severity to report.
    """

    kind: str
    what: str
    fix: tuple[FixStep, ...]
    so: str = ""
    severity: Severity = "warning"


class LoopView(View, frozen=True):
    """A supervised background loop or controller on this node.

    Attributes:
        name: The loop's stable name, which metrics also use.
        state: The loop's lifecycle state.
        healthy: Whether it is healthy, or None if unknown.
        reason: The loop's latest status or error message.
        interval_s: Seconds between runs, if it is periodic.
        last_run_age_s: Seconds since its last run.
        runs: The number of runs.
        failures: The number of failures.
        restarts: The number of restarts.
        figures: Loop-specific metrics.
        since_s: Seconds since its health last changed.
        advice: A suggested fix for its current failure.
        display_name: The name for operators, such as `peer port`.
    """

    name: str
    state: LoopState
    healthy: bool | None
    reason: str
    interval_s: float | None
    last_run_age_s: float | None
    runs: int
    failures: int
    restarts: int
    figures: dict[str, MetricValue] = {}
    since_s: float | None = None
    advice: Advice | None = None
    display_name: str | None = None

    @property
    def label(self) -> str:
        """The name to show to an operator."""
        return self.display_name or self.name


class CircuitView(View, frozen=True):
    """A circuit breaker, which suspends a failing operation.

    Attributes:
        name: The protected operation.
        state: The breaker's state. A half-open breaker allows one attempt.
        failures: The number of consecutive failures.
        since_s: Seconds since failures began or, if it is closed, since the last success.
        retry_in_s: Seconds until the next attempt.
        reason: The latest error message.
        tier: The escalation tier, from 1. Each tier allows a longer delay between attempts. None
            if the breaker is closed.
        max_tier: The last tier of this breaker.
    """

    name: str
    state: CircuitState
    failures: int
    since_s: float
    retry_in_s: float | None
    reason: str
    tier: int | None = None
    max_tier: int | None = None


class ProblemView(View, frozen=True):
    """A detected problem, with its cause and a suggested fix.

    Attributes:
        kind: A stable [problem code](problems.md).
        severity: `problem`, or the less severe `warning`.
        what: A short title.
        because: The cause.
        so: The consequence.
        subject: The type of object affected.
        about: The affected node, background loop, work item or game configuration.
        since_s: The problem's duration in seconds.
        remedy: An action that resolves it, if there is one.
        fix: The steps that resolve it.
        loops: The background loops that report it.
        key: What identifies it among problems of its kind, if that is not `about`.
    """

    kind: str
    severity: Severity
    what: str
    because: str
    so: str = ""
    subject: Subject = "cluster"
    about: str = ""
    since_s: float | None = None
    remedy: ActionRequest | None = None
    fix: tuple[FixStep, ...] = ()
    loops: tuple[str, ...] = ()
    key: str = ""


class ScoreComponentView(View, frozen=True):
    """One component of a health or resilience score.

    Attributes:
        name: The component's name.
        weight: The component's weight in the score.
        value: The component's value from 0 to 1, or None if unknown.
        reason: An explanation of the value.
    """

    name: str
    weight: float
    value: float | None
    reason: str


class HealthView(View, frozen=True):
    """A health or resilience score.

    Attributes:
        score: From 0 (worst) to 1 (best), or None if unknown.
        level: `HEALTHY`, `WARNING`, `DEGRADED` or `CRITICAL`.
        parts: The score's components.
    """

    score: float | None
    level: str | None
    parts: tuple[ScoreComponentView, ...]

    @property
    def is_capped(self) -> bool:
        """Whether a problem or a lost quorum holds the score below the sum of its components."""
        total = sum(part.weight * (part.value or 0.0) for part in self.parts)
        return self.score is not None and round(100 * self.score) < round(100 * total)
