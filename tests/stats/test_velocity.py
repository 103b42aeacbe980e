"""Estimating and classifying Elo velocity."""

import numpy as np
import pytest

from ringrift.stats.velocity import Snapshot, Velocity, pace, velocity


def test_slope_is_weighted_by_precision():
    line = [Snapshot(h, 1200 + 30 * h, 20) for h in (0, 1, 2, 4)]
    known = velocity(line)
    assert known is not None
    assert known.elo_per_hour == pytest.approx(30)
    hours = np.array([0, 1, 2, 4])
    assert known.standard_error == pytest.approx(20 / np.sqrt(((hours - hours.mean()) ** 2).sum()))
    with_outlier = velocity([*line, Snapshot(8, 0, 1e6)])
    assert with_outlier is not None
    assert with_outlier.elo_per_hour == pytest.approx(30, abs=0.1)


def test_overdispersed_ratings_increase_velocity_standard_error():
    tight = velocity([Snapshot(h, e, 10) for h, e in enumerate((0, 10, 0, 10, 0))])
    loose = velocity([Snapshot(h, e, 10) for h, e in enumerate((0, 100, 0, 100, 0))])
    assert tight is not None and loose is not None
    assert loose.standard_error > 4 * tight.standard_error


@pytest.mark.parametrize("snapshots", [[], [Snapshot(1, 2, 3)], [Snapshot(1, 2, 3)] * 3])
def test_velocity_needs_two_distinct_times(snapshots: list[Snapshot]):
    assert velocity(snapshots) is None
    assert pace(None) == "unknown"


def test_interval_has_95_percent_coverage():
    rng = np.random.default_rng(1)
    covered = 0
    for _ in range(1000):
        snapshots = [
            Snapshot(hour, float(rng.normal(40 * hour, error)), error)
            for hour, error in enumerate((60.0, 40.0, 30.0, 30.0, 25.0, 20.0))
        ]
        found = velocity(snapshots)
        assert found is not None
        covered += found.low <= 40 <= found.high
    assert 0.94 <= covered / 1000 <= 0.99


@pytest.mark.parametrize(
    ("known", "expected"),
    [
        (Velocity(0, 0.5), "stalled"),
        (Velocity(0, 3), "plateau"),
        (Velocity(0, 30), "steady"),
        (Velocity(60, 2), "fast"),
        (Velocity(60, 20), "steady"),
    ],
)
def test_pace_is_classified_by_confidence_bounds(known: Velocity, expected: str):
    assert pace(known) == expected


def test_zero_standard_error_is_rejected():
    with pytest.raises(ValueError, match="positive error"):
        Snapshot(1, 1200, 0)
