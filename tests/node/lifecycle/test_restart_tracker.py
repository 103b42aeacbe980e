"""What the sentinel decides, as a table: exits and silence in, stop or start out."""

import random
import time

import pytest

from ringrift.node.lifecycle.restarts import (
    LIVENESS_TIMEOUT_S,
    STARTUP_TIMEOUT_S,
    RestartTracker,
    Start,
    Stop,
    describe_exit_code,
)
from ringrift.node.runtime.clock import WorkingClock
from ringrift.node.runtime.loops import RestartPolicy


def keeper() -> RestartTracker:
    subject = RestartTracker(RestartPolicy(jitter=0.0), random.Random(1))
    subject.record_start(100.0)
    return subject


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
def test_an_exit_is_answered_by_its_code(code: int, stopping: bool, decision: object) -> None:
    assert keeper().record_exit(code, 101.0, stopping=stopping) == decision


def test_pauses_grow_from_crash_to_crash_and_five_good_minutes_forgive() -> None:
    subject, now, pauses = keeper(), 100.0, []
    for _ in range(4):
        decision = subject.record_exit(1, now + 5, stopping=False)
        assert isinstance(decision, Start)
        pauses.append(decision.delay_s)
        subject.record_start(now)
    assert pauses == [1.0, 1.5, 2.25, 3.375]
    subject.record_response(now + 1)
    assert subject.record_exit(1, now + 301, stopping=False) == Start(1.0)


def test_a_node_that_never_answered_is_not_forgiven_for_having_lived_long() -> None:
    subject = keeper()
    subject.record_exit(1, 101.0, stopping=False)
    subject.record_start(101.0)
    assert subject.record_exit(1, 101.0 + STARTUP_TIMEOUT_S, stopping=False) == Start(1.5)


def test_silence_is_judged_by_whether_it_ever_spoke() -> None:
    subject = keeper()
    assert not subject.is_hung(100 + STARTUP_TIMEOUT_S - 1)
    assert subject.is_hung(100 + STARTUP_TIMEOUT_S)
    subject.record_response(200.0)
    assert not subject.is_hung(200 + LIVENESS_TIMEOUT_S - 1)
    assert subject.is_hung(200 + LIVENESS_TIMEOUT_S)
    subject.record_start(300.0)
    assert not subject.is_hung(301.0)


def test_a_node_that_slept_with_its_machine_is_not_hung(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    subject, clock = keeper(), WorkingClock()  # the clock of the sentinel
    subject.record_response(clock.now())
    now += 8 * 3600
    assert not subject.is_hung(clock.now())
    for _ in range(20):
        now += 2.0
        clock.now()
    assert subject.is_hung(clock.now())


def test_restarts_are_counted_with_their_reason() -> None:
    subject = keeper()
    assert (subject.restarts, subject.last_exit, subject.last_restart_at) == (0, None, None)
    subject.record_exit(-9, 110.0, stopping=False)
    subject.record_start(111.0)
    assert (subject.restarts, subject.last_exit) == (1, "killed by SIGKILL")
    assert subject.last_restart_at == 111.0


def test_a_node_that_was_ended_for_its_silence_is_said_to_be() -> None:
    subject = keeper()
    subject.record_start(100.0)
    subject.record_response(101.0)
    assert subject.is_hung(102.0 + LIVENESS_TIMEOUT_S)
    subject.record_exit(-9, 133.0, stopping=False)
    assert subject.last_exit == "silent for too long, and ended by its sentinel"
    subject.record_start(134.0)
    subject.record_exit(-9, 135.0, stopping=False)
    assert subject.last_exit == "killed by SIGKILL"


def test_exits_are_told_in_words() -> None:
    assert describe_exit_code(3) == "failed with exit code 3"
    assert describe_exit_code(75) == "asked to be started anew"
    assert describe_exit_code(-35) == "killed by signal 35"  # a real-time signal
