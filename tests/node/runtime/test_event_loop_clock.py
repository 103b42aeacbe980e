"""Timeouts do not count the time during which the process was frozen."""

import time

import trio

from ringrift.base.clock import AwakeClock, EventLoopClock


def test_freeze_does_not_expire_timeouts() -> None:
    frozen_s = 0.0

    async def freeze() -> float:
        nonlocal frozen_s
        with trio.fail_after(60):
            frozen_s += 8 * 3600
            await trio.sleep(0.01)
        return AwakeClock().now()

    assert trio.run(freeze, clock=EventLoopClock(lambda: time.monotonic() + frozen_s)) < 60


def test_clock_advances_normally_while_event_loop_is_idle() -> None:
    now = 0.0
    clock = EventLoopClock(lambda: now)
    clock.start_clock()
    while clock.current_time() < 100:
        now += clock.deadline_to_sleep_time(100)
    assert now == 100
