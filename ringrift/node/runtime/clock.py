"""Gives drivers the time, and threads for calls that block. Nothing else reads a clock."""

import time
from collections.abc import Callable
from typing import Protocol, TypeVar

import trio

T = TypeVar("T")


class BlockingRunner(Protocol):
    """Runs a blocking function and returns what it returns; exceptions come through.

    A cancelled call still runs to its end, so whatever must be whole belongs in one function.
    """

    async def __call__(self, function: Callable[[], T], /) -> T: ...


class ThreadRunner:
    """Runs functions in worker threads, at most `limit` at a time (1: strictly one by one)."""

    def __init__(self, limit: int) -> None:
        self._limiter = trio.CapacityLimiter(limit)

    async def __call__(self, function: Callable[[], T], /) -> T:
        return await trio.to_thread.run_sync(function, limiter=self._limiter)


class Clock(Protocol):
    """Two clocks that must not be mixed: one to measure with, one to show."""

    def now(self) -> float:
        """Seconds that never go back and go on while the machine sleeps; zero is arbitrary."""
        ...

    def wall_ms(self) -> int:
        """Unix time in milliseconds, for people; it may jump."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Wait; the one way in which a driver lets time pass."""
        ...

    def move_on_after(self, seconds: float) -> trio.CancelScope:
        """A scope that is cancelled when it lasts longer; for waiting for an event or a while."""
        ...


# A suspended leader must notice how long it slept, so where there is one, take the boot-time clock.
_BOOTTIME: int = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)


class SystemClock:
    """The machine's clocks."""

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

    Use it to decide that another process is late. Raft and gossip must notice sleep instead.
    """

    def now(self) -> float:
        return trio.current_time()


class MonotonicClock(SystemClock):
    """Time that excludes system sleep but includes time during which the event loop is blocked."""

    def now(self) -> float:
        return time.monotonic()


class WorkingClock(SystemClock):
    """For counting work: `now` stands still while the machine sleeps or the process is stopped.

    It goes on by at most `MAX_STEP_S` between two questions, so whoever counts by it must ask often.
    """

    MAX_STEP_S = 15.0

    def __init__(self) -> None:
        self._asked = time.monotonic()
        self._counted = 0.0

    def now(self) -> float:
        asked = time.monotonic()
        self._counted += min(asked - self._asked, self.MAX_STEP_S)
        self._asked = asked
        return self._counted
