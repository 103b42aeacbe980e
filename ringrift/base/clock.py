"""Clocks and worker threads for drivers, which never read the system time directly."""

import time
from collections.abc import Callable
from typing import Protocol

import trio


class BlockingRunner(Protocol):
    """A callable that runs a blocking function and propagates its result or exception.

    Cancellation does not interrupt the function, so put steps that must complete in a single call.
    """

    async def __call__[T](self, function: Callable[[], T], /) -> T: ...


class ThreadRunner:
    """A `BlockingRunner` that uses up to `limit` worker threads. A limit of 1 serializes calls."""

    def __init__(self, limit: int) -> None:
        self._limiter = trio.CapacityLimiter(limit)

    async def __call__[T](self, function: Callable[[], T], /) -> T:
        return await trio.to_thread.run_sync(function, limiter=self._limiter)


class Clock(Protocol):
    """Monotonic time for measuring durations, and wall time for display. Do not mix the two."""

    def now(self) -> float:
        """Return monotonic seconds since an arbitrary origin, including system sleep."""
        ...

    def wall_ms(self) -> int:
        """Return the Unix time in milliseconds, which may jump in either direction."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Sleep on this clock. Drivers must use this instead of `trio.sleep`."""
        ...

    def move_on_after(self, seconds: float) -> trio.CancelScope:
        """Return a cancel scope that expires after `seconds` on this clock."""
        ...


# A suspended leader must detect how long it slept, so prefer the boot-time clock.
_BOOTTIME: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


class SystemClock:
    """A `Clock` backed by the operating system."""

    def now(self) -> float:
        return time.clock_gettime(_BOOTTIME)

    def wall_ms(self) -> int:
        return time.time_ns() // 1_000_000

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(seconds)

    def move_on_after(self, seconds: float) -> trio.CancelScope:
        return trio.move_on_after(max(0.0, seconds))


class EventLoopClock(trio.abc.Clock):
    """A clock for `trio.run` that excludes the time during which the process was frozen.

    The monotonic clock stops during system sleep, but not under SIGSTOP or in a paused container or
    virtual machine. This clock makes the event loop wake regularly and skips any longer gap, so
    that timeouts do not all expire when the process resumes.
    """

    MAX_SLEEP_S = 0.5
    MAX_STEP_S = 1.0

    def __init__(self, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._monotonic = monotonic
        self._last_read = self._elapsed = 0.0

    def start_clock(self) -> None:
        self._last_read = self._monotonic()

    def current_time(self) -> float:
        now = self._monotonic()
        self._elapsed += min(now - self._last_read, self.MAX_STEP_S)
        self._last_read = now
        return self._elapsed

    def deadline_to_sleep_time(self, deadline: float) -> float:
        return min(deadline - self.current_time(), self.MAX_SLEEP_S)


class AwakeClock(SystemClock):
    """Event loop time, which excludes system sleep and, under `EventLoopClock`, frozen time.

    Use this clock for process timeouts. Raft and gossip need a clock that includes system sleep.
    """

    def now(self) -> float:
        return trio.current_time()


class MonotonicClock(SystemClock):
    """Time that excludes system sleep but includes time during which the event loop is blocked."""

    def now(self) -> float:
        return time.monotonic()


class WorkingClock(SystemClock):
    """A clock for work accounting that excludes system sleep and time spent stopped.

    It advances by at most `MAX_STEP_S` between calls to `now`, so callers must poll it often.
    """

    MAX_STEP_S = 15.0

    def __init__(self) -> None:
        self._last_read = time.monotonic()
        self._elapsed = 0.0

    def now(self) -> float:
        reading = time.monotonic()
        self._elapsed += min(reading - self._last_read, self.MAX_STEP_S)
        self._last_read = reading
        return self._elapsed
