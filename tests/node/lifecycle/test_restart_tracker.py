"""The sentinel's restart decisions and hang detection."""

import random
import time

import pytest

from ringrift.base.clock import WorkingClock
from ringrift.node.lifecycle.restarts import (
    LIVENESS_TIMEOUT_S,
    STARTUP_TIMEOUT_S,
    RestartTracker,
    Start,
    Stop,
    describe_exit_code,
    is_planned_restart,
)
from ringrift.node.runtime.loops import RestartPolicy


def make_tracker() -> RestartTracker:
    tracker = RestartTracker(RestartPolicy(jitter=0.0), random.Random(1))
    tracker.record_start(100.0)
    return tracker


@pytest.mark.parametrize(
    ("code", "stopping", "decision"),
    [
        (0, False, Stop(0)),
        (2, False, Stop(2)),
        (75, False, Start(0.0)),
        (1, False, Start(1.0)),
        (-9, False, Start(1.0)),
        (-15, True, Stop(0)),
        (75, True, Stop(0)),
        (2, True, Stop(2)),
    ],
)
def test_exit_code_determines_restart(code: int, stopping: bool, decision: object) -> None:
    assert make_tracker().record_exit(code, 101.0, stopping=stopping) == decision


def test_backoff_grows_and_resets_after_stable_uptime() -> None:
    tracker, now, delays = make_tracker(), 100.0, []
    for _ in range(4):
        decision = tracker.record_exit(1, now + 5, stopping=False)
        assert isinstance(decision, Start)
        delays.append(decision.delay_s)
        tracker.record_start(now)
    assert delays == [1.0, 1.5, 2.25, 3.375]
    tracker.record_response(now + 1)
    assert tracker.record_exit(1, now + 301, stopping=False) == Start(1.0)


def test_unresponsive_uptime_does_not_reset_backoff() -> None:
    tracker = make_tracker()
    tracker.record_exit(1, 101.0, stopping=False)
    tracker.record_start(101.0)
    assert tracker.record_exit(1, 101.0 + STARTUP_TIMEOUT_S, stopping=False) == Start(1.5)


def test_startup_timeout_applies_until_first_response() -> None:
    tracker = make_tracker()
    assert not tracker.is_hung(100 + STARTUP_TIMEOUT_S - 1)
    assert tracker.is_hung(100 + STARTUP_TIMEOUT_S)
    tracker.record_response(200.0)
    assert not tracker.is_hung(200 + LIVENESS_TIMEOUT_S - 1)
    assert tracker.is_hung(200 + LIVENESS_TIMEOUT_S)
    tracker.record_start(300.0)
    assert not tracker.is_hung(301.0)


def test_system_sleep_is_not_a_hang(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    tracker, clock = make_tracker(), WorkingClock()
    tracker.record_response(clock.now())
    now += 8 * 3600
    assert not tracker.is_hung(clock.now())
    for _ in range(20):
        now += 2.0
        clock.now()
    assert tracker.is_hung(clock.now())


def test_restart_count_and_reason_are_recorded() -> None:
    tracker = make_tracker()
    assert (tracker.restarts, tracker.last_exit, tracker.last_restart_at) == (0, None, None)
    tracker.record_exit(-9, 110.0, stopping=False)
    tracker.record_start(111.0)
    assert (tracker.restarts, tracker.last_exit) == (1, "killed by SIGKILL")
    assert tracker.last_restart_at == 111.0


def test_hang_is_recorded_as_exit_reason() -> None:
    tracker = make_tracker()
    tracker.record_start(100.0)
    tracker.record_response(101.0)
    assert tracker.is_hung(102.0 + LIVENESS_TIMEOUT_S)
    tracker.record_exit(-9, 133.0, stopping=False)
    assert "stopped responding" in tracker.last_exit
    tracker.record_start(134.0)
    tracker.record_exit(-9, 135.0, stopping=False)
    assert tracker.last_exit == "killed by SIGKILL"


def test_exit_codes_are_described() -> None:
    assert describe_exit_code(3) == "failed with exit code 3"
    assert describe_exit_code(75) == "restart requested"
    assert describe_exit_code(-35) == "killed by signal 35"  # a real-time signal


def test_planned_restart_is_recognized_from_older_sentinel() -> None:
    assert is_planned_restart(describe_exit_code(75))
    assert not is_planned_restart(describe_exit_code(1))
