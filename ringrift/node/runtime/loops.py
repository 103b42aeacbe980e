"""Supervises the loops of a node: ordered start, restart with backoff, and a health for each.

The body of a loop runs until it is cancelled and reports through its `Pulse`: that it is ready,
that it did one round, and its newest figures. What `/status` shows of a loop is computed from that
record by pure functions. A loop that fails is started again after a pause that grows; one that
keeps failing is shown as crash-looping and still retried; an essential one takes the process with
it, because going on without it would be a lie.
"""

import random
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import cast

import structlog
import trio
from msgspec.structs import replace

from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.settings import NodeSettings
from ringrift.wire.views import Advice, LoopState, LoopView, MetricValue

STABLE_AFTER_S = 300.0
"""A loop, or a node, that ran this long before it failed counts its failures from zero again."""
LAG_SAMPLES = 600
ALARM_INTERVAL_S = 10.0


class Wakeup:
    """Rings that come while nobody waits are remembered, as one."""

    def __init__(self) -> None:
        self._rung = trio.Event()

    def notify(self) -> None:
        """Wake whoever waits, or spare the next one its wait."""
        self._rung.set()

    async def wait(self, timeout_s: float) -> None:
        """Wait for a ring (also one since the last wait), but not longer than this."""
        with trio.move_on_after(timeout_s):
            await self._rung.wait()
        self._rung = trio.Event()


Body = Callable[["LoopReporter"], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class Loop:
    """What the supervisor keeps alive.

    `interval_s` is the longest pause between two rounds, None if the loop waits for events. The
    failure of an `essential` loop ends the process (its sentinel restarts it) instead of being
    retried in place.
    """

    name: str
    body: Body
    interval_s: float | None = None
    essential: bool = False


@dataclass(slots=True)
class LoopRecord:
    """What happened to a loop so far; times are the clock's seconds, None before the first."""

    state: LoopState = "starting"
    reason: str = "starting"
    healthy: bool = True
    advice: Advice | None = None
    runs: int = 0
    failures: int = 0
    consecutive_failures: int = 0
    restarts: int = 0
    started_at: float | None = None
    last_run_at: float | None = None
    retry_at: float | None = None
    metrics: dict[str, MetricValue] = field(default_factory=dict[str, MetricValue])


class LoopReporter:
    """The handle by which the body of a loop reports on itself."""

    def __init__(self, record: LoopRecord, clock: Clock, on_ready: Callable[[], None]) -> None:
        self._record = record
        self._clock = clock
        self._on_ready = on_ready

    def ready(self, reason: str = "running") -> None:
        """Report that the loop does its work now; what is to start after it may start."""
        self._record.state = "running"
        self._record.reason = reason
        self._on_ready()

    def report(
        self,
        metrics: Mapping[str, MetricValue] | None = None,
        reason: str = "running",
        *,
        healthy: bool = True,
        advice: Advice | None = None,
    ) -> None:
        """Report one round, its figures and, in a few words, what it found.

        Not `well`: the loop itself goes on, but what it is there for fails, for that reason.
        `advice` then tells health reports how to name and fix the failure.
        """
        record = self._record
        record.healthy, record.advice = healthy, None if healthy else advice
        record.runs += 1
        record.last_run_at = self._clock.now()
        if metrics is not None:
            record.metrics.update(metrics)
        self.ready(reason)


@dataclass(frozen=True, slots=True)
class RestartPolicy:
    """Pauses between failures: `first_s`, growing by `factor` up to `max_s`, ± `jitter` share."""

    first_s: float = 1.0
    factor: float = 1.5
    max_s: float = 300.0
    jitter: float = 0.1
    crash_loop_failures: int = 5

    @staticmethod
    def from_settings(settings: NodeSettings) -> "RestartPolicy":
        """What the profile says."""
        return RestartPolicy(
            first_s=settings.restart_backoff_s,
            factor=settings.restart_backoff_factor,
            max_s=settings.restart_backoff_max_s,
            crash_loop_failures=settings.crash_loop_failures,
        )

    def delay_s(self, failures: int, rng: random.Random) -> float:
        """Return the pause after the `failures`-th failure in a row (from 1)."""
        # The exponent is bounded so that the power cannot overflow after thousands of failures.
        grown = self.first_s * self.factor ** min(failures - 1, 200)
        return min(grown, self.max_s) * (1 + self.jitter * (2 * rng.random() - 1))


def next_failure_count(record: LoopRecord, now: float) -> int:
    """Return how many failures in a row it is, if the loop fails `now`."""
    started = record.started_at
    good = record.runs > 0 and started is not None and now - started >= STABLE_AFTER_S
    return 1 if good else record.consecutive_failures + 1


def check_loop_health(loop: Loop, record: LoopRecord, now: float) -> tuple[bool | None, str]:
    """Judge a loop: healthy or not (None while it starts or when it has ended), and why."""
    if record.state in ("starting", "stopped"):
        return None, record.reason
    if record.state in ("backing-off", "crash-looping"):
        wait = 0.0 if record.retry_at is None else max(0.0, record.retry_at - now)
        return False, f"{record.reason}; next try in {wait:.0f} s"
    since = record.last_run_at if record.last_run_at is not None else record.started_at
    if loop.interval_s is not None and since is not None:
        allowed = 3 * loop.interval_s + 5
        if now - since > allowed:
            return (
                False,
                f"no round for {now - since:.0f} s, one is due every {loop.interval_s:g} s",
            )
    return record.healthy, record.reason


def build_loop_view(loop: Loop, record: LoopRecord, now: float) -> LoopView:
    """Return what `/status` shows of a loop."""
    healthy, reason = check_loop_health(loop, record, now)
    return LoopView(
        name=loop.name,
        state=record.state,
        healthy=healthy,
        reason=reason,
        interval_s=loop.interval_s,
        last_run_age_s=None if record.last_run_at is None else now - record.last_run_at,
        runs=record.runs,
        failures=record.failures,
        restarts=record.restarts,
        figures=dict(record.metrics),
        advice=record.advice,
    )


class LagWatchdog:
    """Sleeps for a known time over and over, and sees how much longer it took.

    A lag over `alarm_ms` is counted, and reported by `on_block(lag_ms)` at most once in ten
    seconds, so that a machine under load does not drown its own history.
    """

    def __init__(
        self, clock: Clock, interval_s: float, alarm_ms: float, on_block: Callable[[float], None]
    ) -> None:
        self._clock = clock
        self._interval_s = interval_s
        self._alarm_ms = alarm_ms
        self._on_block = on_block
        self._lags: deque[float] = deque(maxlen=LAG_SAMPLES)
        self._blocks = 0
        self._reported_at: float | None = None

    @property
    def lag_ms(self) -> float | None:
        """The 99th percentile of the newest measurements in ms, None before the first."""
        if not self._lags:
            return None
        return sorted(self._lags)[int(0.99 * (len(self._lags) - 1))]

    async def run(self, pulse: LoopReporter) -> None:
        """Measure until cancelled."""
        while True:
            before = self._clock.now()
            await self._clock.sleep(self._interval_s)
            self._measured(1000 * max(0.0, self._clock.now() - before - self._interval_s))
            pulse.report(
                {
                    "lag_ms_p99": self.lag_ms,
                    "lag_ms_max": max(self._lags),
                    "blocks": self._blocks,
                }
            )

    def _measured(self, lag_ms: float) -> None:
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
    """The node cannot go on without this loop; the sentinel is to restart the process."""


class Supervisor:
    """Runs loops until it is cancelled and knows how each of them is.

    They start in the order given, each once the one before it is ready.
    `on_failure(loop, reason)` reports every failure (the node makes an event of it).
    """

    def __init__(
        self,
        loops: Sequence[Loop],
        *,
        clock: Clock,
        rng: random.Random,
        policy: RestartPolicy,
        on_failure: Callable[[str, str], None],
    ) -> None:
        self._loops = tuple(loops)
        self._clock = clock
        self._rng = rng
        self._policy = policy
        self._on_failure = on_failure
        self._records = {loop.name: LoopRecord() for loop in self._loops}
        assert len(self._records) == len(self._loops), "two loops have the same name"
        self._seen = dict[str, tuple[bool | None, float]]()
        self._again = trio.Event()

    def views(self) -> tuple[LoopView, ...]:
        """Return every loop as `/status` shows it, in starting order."""
        now = self._clock.now()
        return tuple(self._view(loop, now) for loop in self._loops)

    def _view(self, loop: Loop, now: float) -> LoopView:
        view = build_loop_view(loop, self._records[loop.name], now)
        healthy, since = self._seen.get(loop.name, (view.healthy, now))
        since = since if healthy is view.healthy else now
        self._seen[loop.name] = view.healthy, since
        return replace(view, since_s=now - since)

    def retry(self) -> None:
        """Start those loops now that rest after a failure."""
        self._again.set()
        self._again = trio.Event()

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Start all loops in order, then keep them; raises `EssentialLoopError`."""
        async with trio.open_nursery() as nursery:
            for loop in self._loops:
                await nursery.start(self._keep, loop)
            task_status.started()

    async def _keep(
        self, loop: Loop, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        record = self._records[loop.name]
        reported = False

        def tell_ready() -> None:
            nonlocal reported
            if not reported:
                reported = True
                task_status.started()

        while True:
            record.started_at = self._clock.now()
            try:
                await loop.body(LoopReporter(record, self._clock, tell_ready))
            except Exception as error:  # noqa: BLE001 - a loop may fail in any way; _failed tells
                pause_s = self._failed(loop, record, error)
            else:
                record.state, record.reason = "stopped", "ended by itself"
                tell_ready()
                return
            # Whoever waits for this loop is better off started and unhappy than never started.
            tell_ready()
            with self._clock.move_on_after(pause_s):
                await self._again.wait()
            record.restarts += 1
            record.state, record.reason = "starting", "starting again"

    def _failed(self, loop: Loop, record: LoopRecord, error: Exception) -> float:
        """Note a failure; return the pause before the next try."""
        now = self._clock.now()
        reason = summarize_exception(error)
        record.consecutive_failures = next_failure_count(record, now)
        record.failures += 1
        pause_s = self._policy.delay_s(record.consecutive_failures, self._rng)
        crash_loop = record.consecutive_failures >= self._policy.crash_loop_failures
        record.state = "crash-looping" if crash_loop else "backing-off"
        record.reason, record.advice = reason, None
        record.retry_at = now + pause_s
        log.error("loop failed", loop=loop.name, reason=reason, exc_info=error)
        self._on_failure(loop.name, reason)
        if loop.essential:
            raise EssentialLoopError(f"{loop.name}: {reason}") from error
        return pause_s


def summarize_exception(error: BaseException) -> str:
    """Return an error in one line; of a group, its first member and how many there are."""
    if isinstance(error, BaseExceptionGroup):
        group = cast("BaseExceptionGroup[BaseException]", error)
        first, *others = group.exceptions
        return summarize_exception(first) + (f" (and {len(others)} more)" if others else "")
    text = " ".join(str(error).split())
    return f"{type(error).__name__}: {text}"[:500] if text else type(error).__name__
