"""Deadlines adapt to the usual interval between results, up to a cap."""

import pytest

from ringrift.cluster.pipeline.cluster.deadlines import (
    compute_evaluation_deadline_s,
    compute_selfplay_deadline_s,
    compute_training_deadline_s,
)
from ringrift.cluster.state.commands import SetConfigMode
from tests.support.cluster.state.cluster import CONFIG, Ledger


def limits_h(every_h: float) -> tuple[float, ...]:
    """Return the self-play, training and evaluation deadlines for an interval, in hours."""
    ledger = Ledger.bootstrap()
    for number in range(10):
        ledger.clock_offset_ms += int(3_600_000 * every_h)
        ledger.register(10 + number)
        ledger.publish(50 + number)
    return tuple(
        round(deadline_s(ledger.state, CONFIG) / 3600, 2)
        for deadline_s in (
            compute_selfplay_deadline_s,
            compute_training_deadline_s,
            compute_evaluation_deadline_s,
        )
    )


@pytest.mark.parametrize(
    ("every_h", "expected_h"),
    [(0.5, (2, 2, 2)), (1.75, (6, 7, 7)), (5, (6, 8, 20)), (30, (6, 8, 24))],
)
def test_deadlines_are_capped_for_long_intervals(
    every_h: float, expected_h: tuple[float, ...]
) -> None:
    assert limits_h(every_h) == expected_h


@pytest.mark.parametrize(("config", "max_h"), [("square19_2p", 16), ("hexagonal_4p", 20)])
def test_large_boards_have_longer_training_deadlines(config: str, max_h: float) -> None:
    ledger = Ledger.bootstrap()
    ledger.do(SetConfigMode(config=config, mode="active", by="n"))
    # The interval is not known yet.
    assert compute_training_deadline_s(ledger.state, config) == 3600 * max_h / 2
    for number in range(10):
        ledger.clock_offset_ms += 30 * 3_600_000
        ledger.publish(50 + number, config=config)
    assert compute_training_deadline_s(ledger.state, config) == 3600 * max_h
