"""A bounded first-in, first-out queue in front of the search thread."""

import math
from collections.abc import Awaitable, Callable
from typing import TypeVar

import trio

T = TypeVar("T")

_SMOOTHING = 0.1


class QueueFullError(Exception):
    """The queue has no room. `retry_after_s` estimates how long it takes to empty."""

    def __init__(self, retry_after_s: int) -> None:
        super().__init__(retry_after_s)
        self.retry_after_s = retry_after_s


class SearchQueue:
    """Runs one blocking call at a time in a thread, with at most `capacity` calls waiting."""

    def __init__(self, capacity: int) -> None:
        self._capacity = capacity
        self._turn = trio.StrictFIFOLock()
        self._admitted = 0
        self._mean_duration_s = 0.0

    @property
    def waiting(self) -> int:
        """The number of calls that have not started."""
        return max(0, self._admitted - 1)

    async def run(
        self, function: Callable[[], T], wait_abandoned: Callable[[], Awaitable[None]]
    ) -> T | None:
        """Return the result of `function`, or None if `wait_abandoned` returns before it starts.

        Raises:
            QueueFullError: The queue is full.
        """
        if self._admitted > self._capacity:
            raise QueueFullError(max(1, math.ceil(self._admitted * self._mean_duration_s)))
        self._admitted += 1
        try:
            await self._wait_for_turn(wait_abandoned)
            if not self._has_turn:
                return None
            started = trio.current_time()
            # Only shutdown cancels a running search, and it must not wait for the thread.
            result = await trio.to_thread.run_sync(function, abandon_on_cancel=True)
            duration_s = trio.current_time() - started
            self._mean_duration_s += _SMOOTHING * (duration_s - self._mean_duration_s)
            return result
        finally:
            self._admitted -= 1
            if self._has_turn:
                self._turn.release()

    @property
    def _has_turn(self) -> bool:
        return self._turn.statistics().owner is trio.lowlevel.current_task()

    async def _wait_for_turn(self, wait_abandoned: Callable[[], Awaitable[None]]) -> None:
        if not self._turn.locked():
            self._turn.acquire_nowait()
            return

        async def cancel_when_abandoned(scope: trio.CancelScope) -> None:
            await wait_abandoned()
            scope.cancel()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(cancel_when_abandoned, nursery.cancel_scope)
            await self._turn.acquire()
            nursery.cancel_scope.cancel()
