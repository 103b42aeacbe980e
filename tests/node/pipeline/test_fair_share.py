"""Configurations take turns by the time that their games take, in portions of minutes."""

from collections import Counter

import pytest
from cluster_support import Ledger
from msgspec.structs import replace

from ringrift.node.pipeline.allocation import (
    TARGET_ITEM_S,
    FairShareScheduler,
    ShareAllocator,
    Shares,
)
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.state import ClusterState

SETTINGS = PipelineSettings(configs=("hex8_2p", "hexagonal_4p"))


def shares(wanted: float, seconds: dict[str, float]) -> tuple[ClusterState, Shares]:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="hexagonal_4p", mode="active", by="n"))
    views = ShareAllocator().compute(ledger.state, SETTINGS, None, 1_000).views
    parts = {"hex8_2p": 1 - wanted, "hexagonal_4p": wanted}
    return ledger.state, Shares(
        {n: replace(v, wanted=parts[n]) for n, v in views.items()}, {}, seconds
    )


@pytest.mark.parametrize("wanted", [0.1, 0.5, 0.8])
def test_time_is_shared_however_long_a_game_takes(wanted: float) -> None:
    seconds = {"hex8_2p": 0.7, "hexagonal_4p": 60.0}
    turns, spent = FairShareScheduler(*shares(wanted, seconds), 128), Counter[str]()
    for _ in range(2_000):
        config, games = turns.next()
        assert games * seconds[config] <= TARGET_ITEM_S
        spent[config] += games * seconds[config]
    assert spent["hexagonal_4p"] / spent.total() == pytest.approx(wanted, abs=0.01)


def test_the_first_items_of_a_large_board_are_small_too() -> None:
    turns = FairShareScheduler(*shares(0.5, {}), 128)
    games = dict(turns.next() for _ in range(200))
    assert games["hex8_2p"] == 128
    assert 1 <= games["hexagonal_4p"] <= 20


def test_items_do_not_shrink_to_nothing_where_each_start_takes_long() -> None:
    turns = FairShareScheduler(*shares(0.5, {"hex8_2p": 1_200.0, "hexagonal_4p": 1_200.0}), 128)
    assert turns.next()[1] == 8


def test_who_is_alone_has_whole_items() -> None:
    ledger = Ledger.bootstrap()
    alone = ShareAllocator().compute(ledger.state, PipelineSettings(), None, 1_000)
    slow = Shares(alone.views, {}, {"hex8_2p": 100.0})
    assert FairShareScheduler(ledger.state, slow, 128).next() == ("hex8_2p", 128)
