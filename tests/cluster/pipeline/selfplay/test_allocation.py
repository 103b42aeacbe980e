"""Self-play shares, their factors, and how closely the scheduler follows them."""

import dataclasses
import math
from collections import Counter

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.allocation import HOUR_MS, ShareAllocator, Shares
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler, build_selfplay_item
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.work import SelfplayWork
from ringrift.engine.config import Config
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.feedback.shares import MAX_SCORE, MIN_SHARE, AllocationInputs, score
from ringrift.wire.job import GameStats, ShardQuality
from ringrift.wire.views import RatingView, ShareView
from tests.support.cluster.state.cluster import SELFPLAY_DONE, Ledger, shard

SMALL, LARGE, THIRD = "hex8_2p", "hexagonal_4p", "square8_3p"
# With transfers, the other configurations would wait for the first champion.
PIPELINE = PipelineSettings(
    configs=(SMALL, LARGE, THIRD), selfplay_games_per_item=64, transfer=False
)
SECONDS = {SMALL: 60, LARGE: 600, THIRD: 120}


def make_ledger(**games: int) -> Ledger:
    """Create a ledger with three active configurations and the given game counts."""
    ledger = Ledger.bootstrap()
    for number, config in enumerate(PIPELINE.configs, 1):
        ledger.do(c.SetConfigMode(config=config, mode="active", by="n"))
        if games.get(config):
            facts = replace(shard(number, games=games[config]), config=config)
            ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
    return ledger


def shares(ledger: Ledger, now_ms: int = HOUR_MS) -> dict[str, ShareView]:
    return dict(ShareAllocator().compute(ledger.state, PIPELINE, None, now_ms).views)


class Slots:
    """Two slots that run queued self-play in virtual time."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger, self.populator, self.now_s = ledger, SelfplayScheduler(), 0
        self.running = dict[int, tuple[int, int]]()
        self.spent = Counter[str]()
        self.last_shard, self.allocation = 100, ShareAllocator()
        self.fails = ""

    def shares(self, wanted: dict[str, float]) -> Shares:
        """Return the actual usage with the target shares overridden."""
        known = self.allocation.compute(self.ledger.state, PIPELINE, None, 1000 * self.now_s)
        views = {name: replace(view, wanted=wanted[name]) for name, view in known.views.items()}
        return dataclasses.replace(known, views=views, recent_targets=wanted)

    def play(self, until_s: int, **wanted: float) -> None:
        while self.now_s < until_s:
            self.ledger.clock_offset_ms = 1000 * self.now_s
            state = self.ledger.state
            for command in self.populator.decide(state, PIPELINE, 2, self.shares(wanted)):
                self.ledger.do(command)
            for item, (claim, end_s) in list(self.running.items()):
                if end_s <= self.now_s:
                    self.end(item, claim)
            if len(self.running) < 2:
                claimed = self.ledger.claim(slots=2 - len(self.running))
                for item in claimed.items:
                    config = state.work.rows[item].config
                    self.running[item] = claimed.claim, self.now_s + SECONDS[config]
            self.now_s += 60  # a divisor of all times in SECONDS

    def end(self, item: int, claim: int) -> None:
        row = self.ledger.state.work.rows[item]
        assert isinstance(row.payload, SelfplayWork)
        del self.running[item]
        if row.config == self.fails:
            self.ledger.do(c.FailWork(item=item, claim=claim, reason="it cannot be played"))
            return
        self.last_shard += 1
        facts = replace(shard(self.last_shard, games=row.payload.games), config=row.config)
        self.ledger.do(c.RegisterShard(item=item, claim=claim, shard=facts))
        outcome = replace(SELFPLAY_DONE, seconds=SECONDS[row.config])
        self.ledger.do(c.CompleteWork(item=item, claim=claim, outcome=outcome))
        self.spent[row.config] += SECONDS[row.config]


@pytest.mark.extended
def test_slot_time_follows_the_target_shares() -> None:
    slots, wanted = Slots(make_ledger()), {SMALL: 0.2, LARGE: 0.5, THIRD: 0.3}
    slots.play(16 * 3600, **wanted)
    reported = slots.shares(wanted).views
    for config, share in wanted.items():
        assert abs(slots.spent[config] / slots.spent.total() - share) < 0.02
        got = reported[config].got
        assert got is not None
        assert abs(got - share) < 0.12  # Few large-board items fit in an hour.


@pytest.mark.extended
def test_minimum_share_is_served_without_a_later_burst() -> None:
    slots = Slots(make_ledger())
    slots.play(16 * 3600, hex8_2p=MIN_SHARE, hexagonal_4p=0.49, square8_3p=0.49)
    assert abs(slots.spent[SMALL] / slots.spent.total() - MIN_SHARE) < 0.01
    before = slots.spent.copy()
    slots.play(18 * 3600, hex8_2p=0.5, hexagonal_4p=0.25, square8_3p=0.25)
    since = slots.spent - before
    assert 0.3 < since[SMALL] / since.total() < 0.8


@pytest.mark.extended
def test_failing_configuration_does_not_starve_others() -> None:
    slots, healthy = Slots(make_ledger()), {SMALL: 0.4, LARGE: 0.2, THIRD: 0.4}
    slots.fails = LARGE
    slots.play(12 * 3600, **healthy)
    assert slots.spent[LARGE] == 0
    assert slots.spent.total() > 12 * 3600  # Half the capacity of two slots.


def test_share_is_proportional_to_the_product_of_its_factors() -> None:
    found = shares(make_ledger(hex8_2p=50_000, hexagonal_4p=10, square8_3p=4_000))
    products = {config: math.prod(share.factors.values()) for config, share in found.items()}
    for config, share in found.items():
        assert math.isclose(share.wanted, products[config] / sum(products.values()))
        assert share.wanted >= MIN_SHARE
        assert share.got is None
    assert found[LARGE].wanted > found[THIRD].wanted > found[SMALL].wanted
    assert found[LARGE].factors["few games"] == 20


def test_priority_setting_scales_shares() -> None:
    ledger = make_ledger(hex8_2p=9_000, hexagonal_4p=9_000, square8_3p=9_000)
    default = shares(ledger)
    assert {share.factors["priority"] for share in default.values()} == {1.0}
    priorities = f'["{LARGE}=2","{SMALL}=0.5"]'
    ledger.do(c.ShareSettings(values=(("pipeline.priorities", priorities),), by="eve"))
    prioritized = shares(ledger)
    above = {config: share.wanted - MIN_SHARE for config, share in prioritized.items()}
    assert math.isclose(above[LARGE], 2 * above[THIRD])
    assert math.isclose(above[SMALL], above[THIRD] / 2)
    assert prioritized[LARGE].factors["priority"] == 2
    assert prioritized[LARGE].wanted > default[LARGE].wanted
    assert prioritized[SMALL].wanted < default[SMALL].wanted
    ledger.do(c.ShareSettings(values=(("pipeline.priorities", "[]"),), by="eve"))
    assert shares(ledger) == default


def test_priority_applies_after_the_score_cap() -> None:
    starved = AllocationInputs(
        games=0, elo=900.0, elo_error=0.0, hours_since_data=9.0, training_waits=True
    )
    assert score(Config.parse(SMALL), dataclasses.replace(starved, priority=0.5)) == MAX_SCORE / 2


def test_unsupported_priorities_are_ignored() -> None:
    ledger = make_ledger()
    priorities = f'["hex12_2p=2","{LARGE}=9","{SMALL}=2"]'
    ledger.do(c.ShareSettings(values=(("pipeline.priorities", priorities),), by="eve"))
    assert {name: share.factors["priority"] for name, share in shares(ledger).items()} == {
        SMALL: 2, LARGE: 1, THIRD: 1,
    }  # fmt: skip


def test_game_time_estimate_uses_the_latest_search_budget():
    ledger = Ledger.bootstrap()
    for searches, game_s in (((), 1), ((), 1), ((f"{SMALL}=4",), 4)):
        item = ledger.add(
            build_selfplay_item(SMALL, PipelineSettings(simulation_factors=searches)).payload
        )
        claim = ledger.claim().claim
        ledger.finish_selfplay(item, claim, game_s * SELFPLAY_DONE.games)
    found = ShareAllocator().compute(ledger.state, PipelineSettings(), None, ledger.clock_offset_ms)
    assert found.seconds_per_game[SMALL] == pytest.approx(4, 0.01)


def test_search_budget_is_scaled_per_configuration() -> None:
    settings = PipelineSettings(
        simulation_factors=(f"{LARGE}=2", f"{SMALL}=0.25"),
        full_simulations=32,
        full_root_moves=16,
        cheap_simulations=8,
        cheap_root_moves=8,
    )
    queued = [build_selfplay_item(config, settings).payload for config in (LARGE, SMALL, THIRD)]
    assert [(work.full_simulations, work.full_considered) for work in queued] == [
        (64, 16),
        (8, 8),
        (32, 16),
    ]
    assert [(work.cheap_simulations, work.cheap_considered) for work in queued] == [
        (16, 8),
        (2, 2),
        (8, 8),
    ]


def test_weak_champion_raises_the_share_and_unrated_champion_is_neutral() -> None:
    ledger = make_ledger(hex8_2p=9_000, hexagonal_4p=9_000, square8_3p=9_000)
    state, champion = ledger.state, ledger.publish(50, config=SMALL)
    state.configs.rows[SMALL] = replace(state.configs.rows[SMALL], champion=champion)
    registry = build_models_view(snapshot_registry(state, {}), 0)

    def wanted(elo: float | None, error: float | None) -> float:
        rating = RatingView(elo=elo, standard_error=error, games=80)
        rated = replace(registry, models=(replace(registry.models[0], rating=rating),))
        share = ShareAllocator().compute(state, PIPELINE, rated, HOUR_MS).views[SMALL]
        assert elo is not None or share.factors["strength"] == 1
        return share.wanted

    assert wanted(900.0, 100.0) > wanted(None, None) > wanted(1850.0, 20.0)


def test_imported_games_do_not_count_as_usage() -> None:
    ledger, allocation = make_ledger(), ShareAllocator()
    ledger.register(5, item=1)
    assert allocation.compute(ledger.state, PIPELINE, None, 1_000).weighted_cost_s[
        SMALL
    ] == pytest.approx(32, 0.01)
    ledger.register(6, item=0)
    ledger.register(7, item=2)
    assert allocation.compute(ledger.state, PIPELINE, None, 1_000).weighted_cost_s[
        SMALL
    ] == pytest.approx(64, 0.01)
    assert allocation.compute(ledger.state, PIPELINE, None, 2 * HOUR_MS).weighted_cost_s[SMALL] == 0


def test_shares_are_cached_until_the_active_configurations_change() -> None:
    ledger, allocation = make_ledger(), ShareAllocator()
    first = allocation.compute(ledger.state, PIPELINE, None, 0)
    assert allocation.compute(ledger.state, PIPELINE, None, 9_000) is first
    ledger.do(c.SetConfigMode(config=LARGE, mode="paused", by="n"))
    assert allocation.compute(ledger.state, PIPELINE, None, 9_000).views.keys() == {SMALL, THIRD}
    alone = replace(PIPELINE, configs=(SMALL,))
    assert allocation.compute(ledger.state, alone, None, 9_000).views[SMALL].wanted == 1


def test_past_games_keep_their_recorded_cost_when_games_get_slower() -> None:
    ledger, allocation = make_ledger(), ShareAllocator()
    measured = {
        "quality": ShardQuality(12.0, 0.5, 32),
        "stats": GameStats((16, 16), (32, 0, 0, 0, 0), 480),
    }
    for number, (config, cost_ms) in enumerate([(SMALL, 10_000), (SMALL, 50_000), (THIRD, 20_000)]):
        facts = replace(shard(10 + number), config=config, cost_ms=cost_ms, **measured)
        if config == THIRD:
            facts = replace(facts, stats=replace(facts.stats, seat_wins=(16, 8, 8)))
        ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
    allocation.compute(ledger.state, PIPELINE, None, 1_000)
    views = allocation.compute(ledger.state, PIPELINE, None, 20_000).views
    assert (views[SMALL].got, views[THIRD].got, views[LARGE].got) == (0.75, 0.25, 0)


def test_saved_games_of_a_running_item_count_once():
    ledger, allocation = make_ledger(), ShareAllocator()
    item = ledger.add()
    claim = ledger.claim().claim
    before = allocation.compute(ledger.state, PIPELINE, None, 1_000).weighted_cost_s[SMALL]
    ledger.register(5, item=item, claim=claim)
    after = allocation.compute(ledger.state, PIPELINE, None, 1_000).weighted_cost_s[SMALL]
    assert after == pytest.approx(before, rel=0.02)


def test_game_time_estimate_excludes_sleep():
    ledger = Ledger.bootstrap()
    item, claim = ledger.add(), ledger.claim().claim
    ledger.clock_offset_ms += 8 * 3_600_000
    ledger.finish_selfplay(item, claim, 2 * SELFPLAY_DONE.games)
    found = ShareAllocator().compute(ledger.state, PipelineSettings(), None, ledger.clock_offset_ms)
    assert found.seconds_per_game[SMALL] == pytest.approx(2)
