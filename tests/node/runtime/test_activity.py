"""An idle node polls rarely, and any change wakes all of its loops immediately."""

import pytest
import trio
from trio.testing import MockClock

from ringrift.node.runtime.activity import IDLE_AFTER_S, IDLE_INTERVAL_S, Activity
from ringrift.node.runtime.loops import Wakeup
from tests.support.node.virtual_clock import VirtualClock


async def time_wait(wakeup: Wakeup, activity: Activity, change_after_s: float = 99.0) -> float:
    async def change() -> None:
        await trio.sleep(change_after_s)
        activity.record_change()

    started = trio.current_time()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(change)
        await wakeup.wait(1.0)
        nursery.cancel_scope.cancel()
    return trio.current_time() - started


@pytest.mark.parametrize(("is_busy", "expected_s"), [(True, 1.0), (False, IDLE_INTERVAL_S)])
async def test_only_an_idle_node_waits_longer(
    autojump_clock: MockClock, is_busy: bool, expected_s: float
) -> None:
    activity = Activity(VirtualClock(), lambda: is_busy)
    timer = activity.create_timer()
    assert await time_wait(timer, activity) == pytest.approx(1.0)
    await trio.sleep(IDLE_AFTER_S)
    assert await time_wait(timer, activity) == pytest.approx(expected_s)


async def test_change_ends_an_idle_wait_but_does_not_hurry_a_timer(
    autojump_clock: MockClock,
) -> None:
    activity = Activity(VirtualClock(), lambda: False)
    timer = activity.create_timer()
    await trio.sleep(IDLE_AFTER_S)
    assert await time_wait(timer, activity, change_after_s=3.0) == pytest.approx(3.0)
    assert not activity.is_idle()
    assert await time_wait(timer, activity, change_after_s=0.2) == pytest.approx(1.0)
    assert await time_wait(activity.watch(), activity, change_after_s=0.2) == pytest.approx(0.2)
