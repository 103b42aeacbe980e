"""Compare the times that integration tests record with their limits. Needs root and idle cores.

    python -m benchmarks.time_limits [NAME ...]

The tests assert only behavior, because these times depend on the machine and its load.
"""

import argparse
import sys
from collections import defaultdict
from typing import NamedTuple

import pytest


class Limit(NamedTuple):
    """The largest acceptable value of a property, and the tests that record it."""

    maximum: float
    tests: str


LIMITS = {
    "analysis_slowdown": Limit(
        1.5, "tests/integration/test_web_game.py::test_analysis_costs_no_move"
    ),
    "restart_pause_s": Limit(2.0, "tests/integration/test_rolling_restart.py"),
    "upgrade_pause_s": Limit(2.0, "tests/integration/test_fleet.py"),
    "takeover_s": Limit(120.0, "tests/integration/test_fleet_ragged.py"),
    "detection_s": Limit(600.0, "tests/soak/test_noisy_worker.py"),
}


class Recorder:
    """A pytest plugin that collects the values passed to `record_property`."""

    def __init__(self) -> None:
        self.values: dict[str, list[float]] = defaultdict(list)

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.when == "call":
            for name, value in report.user_properties:
                self.values[name].append(value)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("names", nargs="*", help=f"any of {', '.join(LIMITS)}; by default all")
    names = parser.parse_args().names or list(LIMITS)
    if unknown := set(names) - LIMITS.keys():
        parser.error(f"unknown name {min(unknown)!r}: expected {', '.join(LIMITS)}")
    recorder = Recorder()
    has_failed = pytest.main(["-s", *(LIMITS[name].tests for name in names)], [recorder]) != 0
    for name in names:
        values = recorder.values[name]
        maximum = LIMITS[name].maximum
        is_met = bool(values) and max(values) <= maximum
        measured = ", ".join(f"{value:.2f}" for value in values) or "not measured"
        print(f"{name}: {measured} (limit {maximum:g}): {'ok' if is_met else 'FAILED'}")
        has_failed |= not is_met
    return int(has_failed)


if __name__ == "__main__":
    sys.exit(main())
