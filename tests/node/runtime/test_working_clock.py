"""Work accounting excludes time spent stopped or asleep."""

import time

import pytest

from ringrift.base.clock import WorkingClock


def test_clock_advance_is_capped_after_long_pause(monkeypatch: pytest.MonkeyPatch) -> None:
    now = 100.0
    monkeypatch.setattr(time, "monotonic", lambda: now)
    clock = WorkingClock()
    start = clock.now()
    now += 10.0
    assert clock.now() - start == pytest.approx(10.0)
    now += 3600.0  # Ctrl-Z
    assert clock.now() - start == pytest.approx(10.0 + WorkingClock.MAX_STEP_S)
