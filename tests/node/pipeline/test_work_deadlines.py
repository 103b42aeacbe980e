"""Work is late by how soon it usually comes, but however seldom it came, not only after days."""

import pytest
from cluster_support import CONFIG, Ledger

from ringrift.node.pipeline.deadlines import (
    evaluation_deadline_s,
    selfplay_deadline_s,
    training_deadline_s,
)
from ringrift.node.state.commands import SetConfigMode


def limits_h(every_h: float) -> tuple[float, ...]:
    """After how many hours games, fits and matches are late where each comes so seldom."""
    ledger = Ledger.bootstrap()
    for number in range(10):
        ledger.clock_offset_ms += int(3_600_000 * every_h)
        ledger.register(10 + number)
        ledger.publish(50 + number)
    return tuple(
        round(late_s(ledger.state, CONFIG) / 3600, 2)
        for late_s in (selfplay_deadline_s, training_deadline_s, evaluation_deadline_s)
    )


@pytest.mark.parametrize(
    ("every_h", "games_fits_matches"),
    [(0.5, (2, 2, 2)), (1.75, (6, 7, 7)), (5, (6, 8, 20)), (30, (6, 8, 24))],
)
def test_neglect_does_not_make_itself_right(
    every_h: float, games_fits_matches: tuple[float, ...]
) -> None:
    assert limits_h(every_h) == games_fits_matches


@pytest.mark.parametrize(("config", "most_h"), [("square19_2p", 16), ("hexagonal_4p", 20)])
def test_fits_of_large_boards_may_wait_longer_for_their_rows(config: str, most_h: float) -> None:
    ledger = Ledger.bootstrap()
    ledger.do(SetConfigMode(config=config, mode="active", by="n"))
    assert (
        training_deadline_s(ledger.state, config) == 3600 * most_h / 2
    )  # its pace is not known yet
    for number in range(10):
        ledger.clock_offset_ms += 30 * 3_600_000
        ledger.publish(50 + number, config=config)
    assert training_deadline_s(ledger.state, config) == 3600 * most_h
