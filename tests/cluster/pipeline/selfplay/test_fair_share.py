"""Fair-share scheduling by slot time, in items of bounded duration."""

from collections import Counter

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator, Shares
from ringrift.cluster.pipeline.selfplay.fair_share import TARGET_ITEM_S, FairShareScheduler
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.cluster.pipeline.selfplay.usage import HOUR_MS
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.settings.schema import PipelineSettings
from tests.support.cluster.state.cluster import Ledger

# With transfers, the other configurations would wait for the first champion.
SETTINGS = PipelineSettings(configs=("hex8_2p", "hexagonal_4p"), transfer=False)
LARGEST = {name: build_selfplay_item(name, SETTINGS).payload for name in SETTINGS.configs}


def shares(wanted: float, seconds: dict[str, float]) -> tuple[ClusterState, Shares]:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="hexagonal_4p", mode="active", by="n"))
    views = ShareAllocator().compute(ledger.state, SETTINGS, None, 1_000).views
    parts = {"hex8_2p": 1 - wanted, "hexagonal_4p": wanted}
    return ledger.state, Shares(
        {n: replace(v, wanted=parts[n]) for n, v in views.items()}, {}, seconds
    )


@pytest.mark.parametrize("wanted", [0.1, 0.5, 0.8])
def test_time_shares_are_independent_of_game_duration(wanted: float) -> None:
    seconds = {"hex8_2p": 0.7, "hexagonal_4p": 60.0}
    scheduler, spent = (
        FairShareScheduler(*shares(wanted, seconds), LARGEST, slots=64),
        Counter[str](),
    )
    for _ in range(2_000):
        config, games = scheduler.next()
        assert games * seconds[config] <= TARGET_ITEM_S
        spent[config] += games * seconds[config]
    assert spent["hexagonal_4p"] / spent.total() == pytest.approx(wanted, abs=0.01)


def test_unmeasured_large_board_starts_with_small_items() -> None:
    scheduler = FairShareScheduler(*shares(0.5, {}), LARGEST, slots=64)
    games = dict(scheduler.next() for _ in range(200))
    assert games["hex8_2p"] == 128
    assert 1 <= games["hexagonal_4p"] <= 20


def test_item_size_has_a_lower_bound() -> None:
    scheduler = FairShareScheduler(
        *shares(0.5, {"hex8_2p": 1_200.0, "hexagonal_4p": 1_200.0}), LARGEST, slots=64
    )
    assert scheduler.next()[1] == 8


def test_single_configuration_gets_full_size_items() -> None:
    ledger = Ledger.bootstrap()
    alone = ShareAllocator().compute(ledger.state, PipelineSettings(), None, 1_000)
    slow = Shares(alone.views, {}, {"hex8_2p": 100.0})
    assert FairShareScheduler(ledger.state, slow, LARGEST, slots=64).next() == ("hex8_2p", 128)


def test_large_board_gets_short_turns_on_a_single_slot() -> None:
    state, known = shares(0.02, {"hex8_2p": 0.1, "hexagonal_4p": 4.0})
    # The small board has had all the self-play time of the last hour.
    busy = Shares(known.views, {"hex8_2p": 1_200.0}, known.seconds_per_game)
    scheduler = FairShareScheduler(state, busy, LARGEST, slots=1)
    assert [scheduler.next(), scheduler.next()] == [("hexagonal_4p", 16), ("hex8_2p", 128)]


def test_shares_are_charged_in_the_recorded_cost_instead_of_slot_time() -> None:
    state, known = shares(0.5, {"hex8_2p": 1.0, "hexagonal_4p": 1.0})
    costs = {"hex8_2p": 1.0, "hexagonal_4p": 3.0}
    priced = Shares(known.views, {}, known.seconds_per_game, cost_per_simulation=costs)
    largest = {
        "hex8_2p": replace(LARGEST["hex8_2p"], full_simulations=8),
        "hexagonal_4p": replace(LARGEST["hexagonal_4p"], full_simulations=24),
    }
    scheduler = FairShareScheduler(state, priced, largest, slots=64)
    items = Counter(scheduler.next()[0] for _ in range(1_000))
    assert items == {"hex8_2p": 900, "hexagonal_4p": 100}


def test_raised_target_does_not_make_up_for_the_past():
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="hexagonal_4p", mode="active", by="n"))
    allocator = ShareAllocator()
    allocator.compute(ledger.state, SETTINGS, None, 1_000)
    before = allocator.compute(ledger.state, SETTINGS, None, HOUR_MS).recent_targets["hex8_2p"]
    raised = replace(SETTINGS, priorities=("hex8_2p=4",))
    soon = allocator.compute(ledger.state, raised, None, HOUR_MS + 60_000)
    wanted = soon.views["hex8_2p"].wanted
    assert before < soon.recent_targets["hex8_2p"] < before + 0.1 * (wanted - before)
    later = allocator.compute(ledger.state, raised, None, 4 * HOUR_MS)
    assert later.recent_targets["hex8_2p"] == pytest.approx(wanted, abs=0.01)
