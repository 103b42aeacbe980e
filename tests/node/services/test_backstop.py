"""An ephemeral worker exits when it has been idle, or without a leader, for too long."""

import pytest

from ringrift.node.services.backstop import SpendingBackstop, WorkerActivity
from ringrift.settings.schema import WorkerSettings

SETTINGS = WorkerSettings(exit_when_idle_s=100, exit_without_leader_s=300)
IDLE = {"is_ephemeral": True, "has_leader": True, "has_jobs": False, "has_files_at_risk": False}


def find_exit_time(*phases: tuple[int, dict], settings: WorkerSettings = SETTINGS) -> int | None:
    """Run phases of (seconds, differences from `IDLE`), and return when the node exits."""
    backstop, now = SpendingBackstop(settings, 0), 0
    for seconds, changes in phases:
        for _ in range(seconds):
            now += 1
            if backstop.find_exit_reason(WorkerActivity(**IDLE | changes), now):
                return now
    return None


@pytest.mark.parametrize(
    ("phases", "expected"),
    [
        ([(999, {})], 100),
        ([(99, {}), (1, {"has_jobs": True}), (999, {})], 200),
        ([(500, {"has_files_at_risk": True}), (999, {})], 501),
        ([(999, {"has_leader": False, "has_files_at_risk": True})], 300),
        ([(299, {"has_leader": False}), (999, {})], 399),
        (
            [(999, {"is_ephemeral": False}), (999, {"is_ephemeral": False, "has_leader": False})],
            None,
        ),
    ],
)
def test_exit_time(phases, expected):
    assert find_exit_time(*phases) == expected


def test_backstop_is_off_by_default():
    phases = (999, {}), (999, {"has_leader": False})
    assert find_exit_time(*phases, settings=WorkerSettings()) is None
