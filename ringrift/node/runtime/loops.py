"""Supervise a node's background loops: ordered startup, restart with backoff, and health.

Each loop runs until cancelled and reports readiness, iterations and metrics to a `LoopReporter`.
`/status` is derived from these reports. A failed loop restarts with exponential backoff, and is
still retried after it is marked as crash-looping. If an essential loop fails, the process exits.
"""

import random
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import cast

import structlog
import trio
from msgspec.structs import replace

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.clock import Clock
from ringrift.settings.schema import NodeSettings
from ringrift.wire.problems.kinds import LOOP_FAILS
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.reports import sanitize_problem
from ringrift.wire.views import Advice, LoopState, LoopView, MetricValue, ProblemView

STABLE_AFTER_S = 300.0
"""The uptime after which the consecutive failure count of a loop or node resets."""
LAG_SAMPLES = 600
ALARM_INTERVAL_S = 10.0
IDLE_LAG_INTERVAL_S = 2.0
"""The time between lag measurements on an idle node, where a brief stall delays no work."""


class Wakeup:
    """An auto-resetting event. Notifications sent while no task is waiting are coalesced.

    Args:
        min_timeout_s: Returns the current lower bound on the timeout of `wait`.
    """

    def __init__(self, min_timeout_s: Callable[[], float] = lambda: 0.0) -> None:
        self._event = trio.Event()
        self._min_timeout_s = min_timeout_s

    def notify(self) -> None:
        """Wake the waiting task, or make the next `wait` return immediately."""
        self._event.set()

    async def wait(self, timeout_s: float) -> None:
        """Wait up to `timeout_s` for a notification, unless one is already pending."""
        with trio.move_on_after(max(timeout_s, self._min_timeout_s())):
            await self._event.wait()
        self._event = trio.Event()


Body = Callable[["LoopReporter"], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Loop:
    """A supervised background loop.

    Attributes:
        name: The stable name in `/status` and in metrics.
        display_name: The name shown to operators: a short noun phrase that fits into a sentence.
        body: The async function to run.
        interval_s: The maximum time between iterations, or None for an event-driven loop.
        essential: Whether a failure exits the process, which the sentinel then restarts.
    """

    name: str
    display_name: str
    body: Body
    interval_s: float | None = None
    essential: bool = False


@dataclass(slots=True)
class LoopRecord:
    """A loop's status and counters. Timestamps are monotonic seconds, or None if not yet set."""

    state: LoopState = "starting"
    reason: str = "starting"
    healthy: bool = True
    problem: ProblemView | None = None
    runs: int = 0
    failures: int = 0
    consecutive_failures: int = 0
    restarts: int = 0
    started_at: float | None = None
    last_run_at: float | None = None
    retry_at: float | None = None
    metrics: dict[str, MetricValue] = field(default_factory=dict[str, MetricValue])


class LoopReporter:
    """The handle through which a background loop reports its status."""

    def __init__(self, record: LoopRecord, clock: Clock, on_ready: Callable[[], None]) -> None:
        self._record = record
        self._clock = clock
        self._on_ready = on_ready

    def ready(self, reason: str = "running") -> None:
        """Mark the loop as running, which allows the next loop to start."""
        self._record.state = "running"
        self._record.reason = reason
        self._on_ready()

    def report(
        self,
        metrics: Mapping[str, MetricValue] | None = None,
        reason: str = "",
        *,
        healthy: bool = True,
        problem: ProblemView | None = None,
    ) -> None:
        """Record a completed iteration.

        Args:
            metrics: Values to merge into the loop's metrics.
            reason: A short status message. Defaults to the cause of `problem`.
            healthy: False if the loop is running but its task is failing.
            problem: The cause and fix of a failure, for every node to show. Implies unhealthy.
        """
        record = self._record
        record.healthy = healthy and problem is None
        record.problem = problem
        record.runs += 1
        record.last_run_at = self._clock.now()
        if metrics is not None:
            record.metrics.update(metrics)
        self.ready(reason or (problem.because if problem else "running"))


@dataclass(frozen=True, slots=True)
class RestartPolicy:
    """Exponential backoff from `first_s` to `max_s`, randomized by the fraction `jitter`."""

    first_s: float = 1.0
    factor: float = 1.5
    max_s: float = 300.0
    jitter: float = 0.1
    crash_loop_failures: int = 5

    @staticmethod
    def from_settings(settings: NodeSettings) -> RestartPolicy:
        """Build the policy from the `[node]` settings."""
        return RestartPolicy(
            first_s=settings.restart_backoff_s,
            factor=settings.restart_backoff_factor,
            max_s=settings.restart_backoff_max_s,
            crash_loop_failures=settings.crash_loop_failures,
        )

    def delay_s(self, failures: int, rng: random.Random) -> float:
        """Return the delay after `failures` consecutive failures (at least 1)."""
        base_s = compute_backoff_s(failures, self.first_s, self.max_s, self.factor)
        return base_s * (1 + self.jitter * (2 * rng.random() - 1))


def next_failure_count(record: LoopRecord, now: float) -> int:
    """Return the consecutive failure count for a loop that fails at `now`."""
    started = record.started_at
    was_stable = record.runs > 0 and started is not None and now - started >= STABLE_AFTER_S
    return 1 if was_stable else record.consecutive_failures + 1


def check_loop_health(loop: Loop, record: LoopRecord, now: float) -> tuple[bool | None, str]:
    """Return whether a loop is healthy (None if it is starting or stopped) and the reason."""
    if record.state in ("starting", "stopped"):
        return None, record.reason
    if record.state in ("backing-off", "crash-looping"):
        wait = 0.0 if record.retry_at is None else max(0.0, record.retry_at - now)
        return False, f"{record.reason}; retrying in {wait:.0f} s"
    since = record.last_run_at if record.last_run_at is not None else record.started_at
    if loop.interval_s is not None and since is not None:
        allowed = 3 * loop.interval_s + 5
        if now - since > allowed:
            return (
                False,
                f"stalled for {now - since:.0f} s; expected to run every {loop.interval_s:g} s",
            )
    return record.healthy, record.reason


def build_loop_view(loop: Loop, record: LoopRecord, now: float) -> LoopView:
    """Build a loop's entry in `/status`.

    Text is redacted here because loops report far more often than views are built.
    """
    healthy, reason = check_loop_health(loop, record, now)
    return LoopView(
        name=loop.name,
        state=record.state,
        healthy=healthy,
        reason=REDACTOR.redact(reason),
        interval_s=loop.interval_s,
        last_run_age_s=None if record.last_run_at is None else now - record.last_run_at,
        runs=record.runs,
        failures=record.failures,
        restarts=record.restarts,
        figures={
            name: REDACTOR.redact(value) if isinstance(value, str) else value
            for name, value in record.metrics.items()
        },
        advice=None if record.problem is None else _build_advice(record.problem),
        display_name=loop.display_name,
    )


def _build_advice(problem: ProblemView) -> Advice:
    return Advice(problem.kind, problem.what, problem.fix, problem.so, problem.severity)


def describe_failure(loop: LoopView, problem: ProblemView | None) -> ProblemView:
    """Return the problem of an unhealthy loop, as the node reports it to its peers."""
    problem = problem or LOOP_FAILS.build(loop.reason, name=loop.label)
    return sanitize_problem(replace(problem, loops=(loop.name,), since_s=loop.since_s))


class LagWatchdog:
    """A background loop that measures event loop lag by how much each sleep overruns.

    Every lag above `alarm_ms` is counted. `on_block(lag_ms)` is called at most once per
    `ALARM_INTERVAL_S`, so that an overloaded node does not flood the event history.
    """

    def __init__(
        self,
        clock: Clock,
        interval_s: float,
        alarm_ms: float,
        on_block: Callable[[float], None],
        is_idle: Callable[[], bool] = lambda: False,
    ) -> None:
        self._is_idle = is_idle
        self._clock = clock
        self._interval_s = interval_s
        self._alarm_ms = alarm_ms
        self._on_block = on_block
        self._lags: deque[float] = deque(maxlen=LAG_SAMPLES)
        self._blocks = 0
        self._reported_at: float | None = None

    @property
    def lag_ms(self) -> float | None:
        """The 99th percentile of recent lag in milliseconds, or None before the first sample."""
        if not self._lags:
            return None
        return sorted(self._lags)[int(0.99 * (len(self._lags) - 1))]

    async def run(self, reporter: LoopReporter) -> None:
        """Measure event loop lag until cancelled."""
        while True:
            before = self._clock.now()
            interval_s = max(self._interval_s, IDLE_LAG_INTERVAL_S if self._is_idle() else 0.0)
            await self._clock.sleep(interval_s)
            self._record_lag(1000 * max(0.0, self._clock.now() - before - interval_s))
            reporter.report(
                {
                    "lag_ms_p99": self.lag_ms,
                    "lag_ms_max": max(self._lags),
                    "blocks": self._blocks,
                }
            )

    def _record_lag(self, lag_ms: float) -> None:
        self._lags.append(lag_ms)
        if lag_ms <= self._alarm_ms:
            return
        self._blocks += 1
        now = self._clock.now()
        if self._reported_at is None or now - self._reported_at >= ALARM_INTERVAL_S:
            self._reported_at = now
            self._on_block(lag_ms)


log: structlog.stdlib.BoundLogger = structlog.get_logger("supervisor")


class EssentialLoopError(RuntimeError):
    """An essential background loop failed, so the process must restart."""


class Supervisor:
    """A supervisor that runs background loops and tracks their health.

    Loops start in order, each after the previous loop is ready. `on_failure(loop, reason)` is
    called for every failure.
    """

    def __init__(
        self,
        *,
        clock: Clock,
        rng: random.Random,
        policy: RestartPolicy,
        on_failure: Callable[[str, str], None],
    ) -> None:
        self._loops: list[Loop] = []
        self._clock = clock
        self._rng = rng
        self._policy = policy
        self._on_failure = on_failure
        self._records: dict[str, LoopRecord] = {}
        self._health_since = dict[str, tuple[bool | None, float]]()
        self._retry_requested = trio.Event()

    def add(self, loops: Sequence[Loop]) -> None:
        """Append loops to the start order. Call it before `run`."""
        for loop in loops:
            assert loop.name not in self._records, f"two loops have the same name: {loop.name}"
            self._loops.append(loop)
            self._records[loop.name] = LoopRecord()

    def views(self) -> tuple[LoopView, ...]:
        """Return the status of every loop, in startup order."""
        now = self._clock.now()
        return tuple(self._build_view(loop, now) for loop in self._loops)

    def list_unhealthy(self) -> list[str]:
        """Return the names of the unhealthy loops. This is much cheaper than `views`."""
        now = self._clock.now()
        return [
            loop.name
            for loop in self._loops
            if check_loop_health(loop, self._records[loop.name], now)[0] is False
        ]

    def list_problems(self, failing: Sequence[LoopView]) -> tuple[ProblemView, ...]:
        """Return the problems of the unhealthy loops among `views`, most severe first."""
        problems = [describe_failure(loop, self._records[loop.name].problem) for loop in failing]
        return tuple(sorted(problems, key=lambda problem: problem.severity != "problem"))

    def _build_view(self, loop: Loop, now: float) -> LoopView:
        view = build_loop_view(loop, self._records[loop.name], now)
        healthy, since = self._health_since.get(loop.name, (view.healthy, now))
        since = since if healthy is view.healthy else now
        self._health_since[loop.name] = view.healthy, since
        return replace(view, since_s=now - since)

    def retry(self) -> None:
        """Immediately restart all loops that are backing off."""
        self._retry_requested.set()
        self._retry_requested = trio.Event()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Start the loops and supervise them until cancelled. Raises `EssentialLoopError`."""
        async with trio.open_nursery() as nursery:
            for loop in self._loops:
                await nursery.start(self._supervise, loop, name=loop.name)
            task_status.started()

    async def _supervise(
        self, loop: Loop, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        record = self._records[loop.name]
        reported = False

        def mark_ready() -> None:
            nonlocal reported
            if not reported:
                reported = True
                task_status.started()

        while True:
            record.started_at = self._clock.now()
            try:
                await loop.body(LoopReporter(record, self._clock, mark_ready))
            except Exception as error:  # noqa: BLE001 - every failure is logged and reported
                backoff_s = self._record_failure(loop, record, error)
            else:
                record.state, record.reason = "stopped", "finished"
                mark_ready()
                return
            # A failing loop must not prevent the later loops from starting.
            mark_ready()
            with self._clock.move_on_after(backoff_s):
                await self._retry_requested.wait()
            record.restarts += 1
            record.state, record.reason = "starting", "restarting"

    def _record_failure(self, loop: Loop, record: LoopRecord, error: Exception) -> float:
        """Record a failure and return the delay before the restart."""
        now = self._clock.now()
        reason = summarize_exception(error)
        record.consecutive_failures = next_failure_count(record, now)
        record.failures += 1
        backoff_s = self._policy.delay_s(record.consecutive_failures, self._rng)
        crash_loop = record.consecutive_failures >= self._policy.crash_loop_failures
        record.state = "crash-looping" if crash_loop else "backing-off"
        record.reason = reason
        record.problem = None
        record.retry_at = now + backoff_s
        log.error("loop failed", loop=loop.name, reason=reason, exc_info=error)
        self._on_failure(loop.name, reason)
        if loop.essential:
            raise EssentialLoopError(f"{loop.name}: {reason}") from error
        return backoff_s


def summarize_exception(error: BaseException) -> str:
    """Format an exception as one redacted line. For a group, show the first and count the rest."""
    if isinstance(error, BaseExceptionGroup):
        group = cast("BaseExceptionGroup[BaseException]", error)
        first, *others = group.exceptions
        return summarize_exception(first) + (f" (and {len(others)} more)" if others else "")
    text = " ".join(REDACTOR.redact(str(error)).split())
    return f"{type(error).__name__}: {text}"[:500] if text else type(error).__name__
