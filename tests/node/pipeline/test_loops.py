"""What feedback measures changes what is played and fitted, as long as its switch is on."""

import json
from collections import Counter

import pytest
from cluster_support import CONFIG, SELFPLAY_DONE, Ledger, make_boot, sha, shard, win_promotion
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.node.pipeline import training
from ringrift.node.pipeline.allocation import REFRESH_INTERVAL_MS, ShareAllocator, Shares
from ringrift.node.pipeline.feedback import DAY_MS
from ringrift.node.pipeline.ratings import build_models_view, snapshot_registry
from ringrift.node.pipeline.selfplay import Populator
from ringrift.node.pipeline.shared import effective_section
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state import commands as c
from ringrift.node.state.formats import LOOKAHEAD_MODELS, SHARD_QUALITY
from ringrift.node.state.models import Verdict
from ringrift.node.state.results import ShardKept
from ringrift.node.state.work import SelfplayWork, TrainingWork
from ringrift.wire.job import ShardQuality
from ringrift.wire.presets import TRUNKS
from ringrift.wire.views import FeedbackView, RatingView

OTHER = "hex8_3p"
PIPELINE = PipelineSettings(configs=(CONFIG, OTHER), fit_first_rows=10)
NOW_MS = 100_000


def founded() -> Ledger:
    ledger = Ledger.bootstrap(state_format=3)
    ledger.do(c.SetConfigMode(config=OTHER, mode="active", by="n"))
    return ledger


def switch(ledger: Ledger, loop: str, *, on: bool) -> None:
    ledger.do(c.ShareSettings(values=((f"pipeline.feedback_{loop}", json.dumps(on)),), by="eve"))


def shares(
    ledger: Ledger,
    *elos: float,
    error: float = 0.1,
    allocation: ShareAllocator | None = None,
    now_ms: int = NOW_MS,
) -> Shares:
    """With such ratings of the networks of a configuration, oldest first."""
    view = build_models_view(snapshot_registry(ledger.state, {}), NOW_MS)
    rated = tuple(
        replace(model, games_seen=1_000 * place, rating=RatingView(elo, error, 90))
        for place, (model, elo) in enumerate(zip(view.models, elos, strict=False))
    )
    allocation = allocation or ShareAllocator()
    return allocation.compute(ledger.state, PIPELINE, replace(view, models=rated), now_ms)


class Leader:
    """Queues selfplay for many slots at once, and lets time pass."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger, self.allocation, self.now_ms = ledger, ShareAllocator(), NOW_MS

    def queues(self, *elos: float, later_ms: int = REFRESH_INTERVAL_MS) -> float:
        """Which part of the slots' time that it queues, some time later, is for `CONFIG`."""
        self.now_ms += later_ms
        found = shares(self.ledger, *elos, allocation=self.allocation, now_ms=self.now_ms)
        spent = Counter[str]()
        for command in Populator().decide(self.ledger.state, PIPELINE, 60, found):
            assert isinstance(command, c.AddWork) and isinstance(command.payload, SelfplayWork)
            # Both play on the same board, and a game was measured for one of them at most.
            spent[command.config] += command.payload.games
        return spent[CONFIG] / spent.total()


def row(found: Shares, loop: str, config: str = CONFIG) -> FeedbackView:
    return next(each for each in found.loops if (each.name, each.config) == (loop, config))


def test_without_a_measurement_no_loop_does_anything() -> None:
    found = shares(founded())
    assert len(found.loops) == 10
    for each in found.loops:
        assert each.signal is None
        assert each.age_s is None
        assert each.factor == 1
        assert each.low <= 1 <= each.high


def test_elo_that_stands_still_means_less_selfplay_where_that_is_on() -> None:
    ledger = founded()
    for number in range(50, 54):
        ledger.publish(number)
    item, claim = ledger.add(), ledger.claim()
    ledger.clock_offset_ms = 64_000  # a second for each of its games
    ledger.do(c.CompleteWork(item=item, claim=claim.claim, outcome=SELFPLAY_DONE))
    still, fast = (1200.0, 1200.0, 1200.0, 1200.0), (1000.0, 1200.0, 1400.0, 1600.0)
    before = shares(ledger, *still)
    told = row(before, "velocity")
    assert (told.factor, told.on, told.by, told.signal) == (0.5, False, None, 0.0)
    switch(ledger, "velocity", on=True)
    after = shares(ledger, *still)
    assert (row(after, "velocity").on, row(after, "velocity").by) == (True, "eve")
    assert after.views[CONFIG].factors["velocity"] == 0.5
    assert after.views[CONFIG].wanted < before.views[CONFIG].wanted
    assert shares(ledger, *fast).views[CONFIG].factors["velocity"] == 1.5
    assert row(shares(ledger, *fast, error=900.0), "velocity").factor == 1  # noise is no signal
    switch(ledger, "velocity", on=False)
    assert shares(ledger, *still).views[CONFIG].wanted == before.views[CONFIG].wanted


def test_what_is_queued_follows_the_elo_gained_within_ten_seconds() -> None:
    ledger = founded()
    for number in range(50, 54):
        ledger.publish(number)
    ledger.do(c.RegisterShard(item=1, claim=1, shard=replace(shard(99), config=OTHER)))
    item, claim = ledger.add(), ledger.claim()
    ledger.clock_offset_ms = 64_000
    ledger.do(c.CompleteWork(item=item, claim=claim.claim, outcome=SELFPLAY_DONE))
    leader, still = Leader(ledger), (1200.0, 1200.0, 1200.0, 1200.0)
    assert leader.queues(*still) == pytest.approx(0.5, abs=0.02)
    switch(ledger, "velocity", on=True)
    assert leader.queues() == pytest.approx(0.5, abs=0.02)
    assert leader.queues(*still) == pytest.approx(0.02 + 0.96 / 3, abs=0.02)
    assert leader.queues() == pytest.approx(0.5, abs=0.02)


def test_what_is_queued_follows_rejected_networks_within_ten_seconds_and_for_a_day() -> None:
    ledger = founded()
    ledger.do(c.RegisterShard(item=1, claim=1, shard=replace(shard(99), config=OTHER)))
    models = [ledger.publish(number) for number in range(50, 53)]
    leader = Leader(ledger)
    switch(ledger, "promotion", on=True)
    assert leader.queues() == pytest.approx(0.5, abs=0.02)
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    for model in models:
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    for later_ms in (REFRESH_INTERVAL_MS, DAY_MS - 2 * NOW_MS):
        assert leader.queues(later_ms=later_ms) == pytest.approx(0.02 + 0.96 * 1.6 / 2.6, abs=0.02)
    assert leader.queues(later_ms=2 * NOW_MS) == pytest.approx(0.5, abs=0.02)


def test_networks_that_fail_one_after_the_other_ask_for_more_games() -> None:
    ledger = founded()
    for number in range(50, 53):
        model = ledger.publish(number)
        failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    before = shares(ledger).views[CONFIG].wanted
    switch(ledger, "promotion", on=True)
    found = shares(ledger)
    assert row(found, "promotion").signal == 3
    assert found.views[CONFIG].factors["promotion"] == 1.6
    assert found.views[CONFIG].wanted > before
    win_promotion(ledger, ledger.publish(60))
    assert row(shares(ledger), "promotion").factor == 1.1


def test_a_signal_is_as_old_as_the_match_that_gave_it() -> None:
    ledger = founded()
    champion = ledger.publish(50)
    win_promotion(ledger, champion)
    newest = ledger.publish(51, parent=champion)
    ledger.clock_offset_ms = 40_000
    ledger.record(newest, champion, 20, 0, 0)
    failed = Verdict(decision="rejected", against=champion, checks=(), reason="weak")
    ledger.do(c.Reject(config=CONFIG, model=newest, verdict=failed))
    found = shares(ledger, 1200.0, 1210.0)
    for loop in ("regression", "promotion"):
        age_s = row(found, loop).age_s
        assert age_s is not None and 58 < age_s < 60
    ledger.do(c.EvictWork(items=tuple(ledger.state.work.rows)))
    older = row(shares(ledger), "regression").age_s
    assert older is not None and older > 98  # then that of the network is all that is known


def test_an_effect_says_since_when_it_is_as_it_is_if_the_node_saw_it_begin() -> None:
    ledger = founded()
    model, leader = ledger.publish(50), Leader(ledger)

    def since_s(later_ms: int) -> float | None:
        leader.now_ms += later_ms
        found = shares(ledger, allocation=leader.allocation, now_ms=leader.now_ms)
        return row(found, "promotion").since_s

    assert since_s(0) is None
    assert since_s(3_600_000) is None
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    assert since_s(REFRESH_INTERVAL_MS) == 0
    assert since_s(3_600_000) == 3_600
    switch(ledger, "promotion", on=True)
    assert since_s(REFRESH_INTERVAL_MS) == 0
    restarted = shares(ledger, now_ms=leader.now_ms)
    assert row(restarted, "promotion").since_s is None


def test_what_the_first_ratings_after_a_start_say_is_not_taken_for_new() -> None:
    ledger = founded()
    model, allocation = ledger.publish(50), ShareAllocator()
    shares(ledger, allocation=allocation)
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    found = shares(ledger, allocation=allocation, now_ms=NOW_MS + REFRESH_INTERVAL_MS)
    assert (row(found, "promotion").factor, row(found, "promotion").since_s) == (1.2, None)


def test_a_promotion_asks_for_more_games_of_those_that_are_like_it() -> None:
    ledger = founded()
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    ledger.do(c.Reject(config=OTHER, model=ledger.publish(50, config=OTHER), verdict=failed))
    assert row(shares(ledger), "promotion", OTHER).factor == pytest.approx(1.2)
    win_promotion(ledger, ledger.publish(51))
    # The same board with other seats: 60 % of the most that a promotion elsewhere counts.
    assert row(shares(ledger), "promotion", OTHER).factor == pytest.approx(1.12 * 1.2)
    assert row(shares(ledger), "promotion").factor == 1.1


def test_fits_return_to_the_champion_only_while_that_is_on() -> None:
    ledger = founded()
    champion = ledger.publish(50)
    win_promotion(ledger, champion)
    parent = champion
    for number in range(51, 54):
        parent = ledger.publish(number, parent=parent)
        ledger.record(parent, champion, 20, 0, 0)
    told = row(shares(ledger), "regression")
    assert (told.signal, told.factor, told.on) == (50, 0, True)
    ledger.do(c.RegisterShard(item=1, claim=1, shard=shard(70)))

    def fitted(settings: PipelineSettings) -> TrainingWork:
        (fit,) = training.plan_training_job(
            ledger.state, ledger.state.configs.rows[CONFIG], settings, frozenset()
        )
        assert isinstance(fit.payload, TrainingWork)
        return fit.payload

    assert fitted(PIPELINE).parent == champion
    assert fitted(replace(PIPELINE, feedback_regression=False)).parent == parent
    switch(ledger, "regression", on=False)
    assert (row(shares(ledger), "regression").factor, row(shares(ledger), "regression").on) == (
        0,
        False,
    )


def challenged(ledger: Ledger, preset: str, *games: int) -> str:
    """Have networks of so many games lose to the champion; returns the last."""
    champion, model = (
        ledger.state.configs.rows[CONFIG].champion,
        ledger.state.models.for_config(CONFIG)[-1].sha256,
    )
    for seen in games:
        model = ledger.publish(seen, seen, parent=model, architecture=TRUNKS[preset])
        ledger.record(model, champion, 20, 0, 0)
        ledger.do(
            c.Reject(config=CONFIG, model=model, verdict=Verdict("rejected", champion, (), ""))
        )
    return model


def reigned(preset: str) -> Ledger:
    """A cluster that lets networks grow, whose champion has had 100 games."""
    ledger = Ledger.bootstrap(state_format=LOOKAHEAD_MODELS)
    win_promotion(ledger, ledger.publish(100, 100, architecture=TRUNKS[preset]))
    ledger.register(2)
    switch(ledger, "growth", on=True)
    return ledger


def next_fit(ledger: Ledger) -> TrainingWork:
    state = ledger.state
    (fit,) = training.plan_training_job(
        state, state.configs.rows[CONFIG], effective_section(state, PIPELINE), frozenset()
    )
    return fit.payload


def test_four_times_the_games_without_a_better_network_begin_a_larger_one_once() -> None:
    ledger = reigned("scout")
    challenged(ledger, "scout", *range(120, 400, 20))
    assert next_fit(ledger).preset is UNSET
    challenged(ledger, "scout", 400)
    told = row(shares(ledger), "growth")
    assert (told.signal, told.factor, told.on) == (4, 0, True)
    assert (next_fit(ledger).parent, next_fit(ledger).preset) == (None, "scout64")
    switch(ledger, "growth", on=False)
    assert next_fit(ledger).preset is UNSET
    switch(ledger, "growth", on=True)
    young = challenged(ledger, "scout64", 410, 420, 430)
    assert next_fit(ledger).parent == young  # it is given time
    assert row(shares(ledger), "growth").factor == row(shares(ledger), "regression").factor == 1
    switch(ledger, "growth", on=False)
    assert next_fit(ledger).parent == young


@pytest.mark.parametrize(("small", "large", "begun"), [("tiny", "v2", "v2"), ("v2", "v3", UNSET)])
def test_growth_tries_again_what_was_abandoned_unless_that_needs_a_card(small, large, begun):
    ledger = reigned(small)
    challenged(ledger, large, 110)
    challenged(ledger, small, *range(400, 410))
    assert next_fit(ledger).preset == begun


def test_the_small_network_goes_on_when_the_first_fit_of_a_larger_one_came_to_nothing():
    ledger = reigned("scout")
    challenged(ledger, "scout", *range(400, 410))
    assert next_fit(ledger).preset == "scout64"
    ledger.do(c.CancelWork(item=ledger.add(next_fit(ledger)), by="eve"))
    assert next_fit(ledger).parent is not None


def test_fits_wait_for_a_larger_network_that_is_away_rather_than_go_on_from_a_small_one():
    ledger = reigned("scout")
    challenged(ledger, "scout64", 110)
    ledger.do(c.JoinMember(node="m", name="m", life=make_boot(supports=LOOKAHEAD_MODELS)))
    ledger.do(c.ReportFiles(node="m", has=(sha(1), sha(2), sha(100))))
    state, away = ledger.state, frozenset({"n"})
    assert state.available_models(away) == {sha(100)}
    assert training.plan_training_job(state, state.configs.rows[CONFIG], PIPELINE, away) == []


def test_growth_lets_fits_return_to_a_champion_of_unknown_architecture():
    ledger = reigned("scout")
    champion = ledger.publish(101, 101, parent=sha(100))
    win_promotion(ledger, champion)
    challenged(ledger, "scout", *range(500, 510))
    assert next_fit(ledger).parent == champion


@pytest.mark.parametrize(
    ("preset", "challengers", "chosen"),
    [("scout", 9, ""), ("scout", 10, "scout"), ("scout64", 10, ""), ("v2", 10, "")],
    ids=["few matches", "an operator's choice", "the largest", "no card"],
)
def test_what_keeps_an_architecture_that_stands_still(preset, challengers, chosen) -> None:
    ledger = reigned(preset)
    ledger.do(c.ShareSettings(values=(("pipeline.network", json.dumps(chosen)),), by="eve"))
    challenged(ledger, preset, *range(400, 400 + challengers))
    assert next_fit(ledger).parent is not None
    assert row(shares(ledger), "growth").factor == 1


GOOD, ALIKE = ShardQuality(32.0, 0.6, 40), ShardQuality(32.0, 0.6, 1_500)


class Played:
    """A configuration whose shards have 128 games each, 1,920 decisions of them 640 to learn from;
    a fit waits for two."""

    def __init__(self, quality: ShardQuality | UnsetType = GOOD) -> None:
        self.settings = PipelineSettings(
            configs=(CONFIG,), fit_first_rows=1_280, fit_most_rows=1_280
        )
        self.ledger, self.shards = Ledger.bootstrap(state_format=SHARD_QUALITY), 100
        self.play(quality, quality, quality, quality)

    def play(self, *qualities: ShardQuality | UnsetType) -> None:
        for quality in qualities:
            self.shards += 1
            facts = replace(shard(self.shards, games=128), quality=quality)
            kept = self.ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
            assert isinstance(kept, ShardKept)

    def reuse(self) -> float:
        """How many rows the fit that is queued now draws for each new one."""
        settings = effective_section(self.ledger.state, self.settings)
        (due,) = training.schedule_training(self.ledger.state, settings)
        assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
        return due.payload.max_reuse

    def told(self) -> FeedbackView:
        found = ShareAllocator().compute(self.ledger.state, self.settings, None, NOW_MS)
        return row(found, "quality")


def test_games_that_are_alike_make_the_next_fit_draw_less_as_long_as_they_come() -> None:
    played = Played()
    switch(played.ledger, "quality", on=True)
    assert (played.reuse(), played.told().factor) == (4, 1)
    played.play(ALIKE, ALIKE)
    told = played.told()
    assert told.signal is not None and told.signal < 30
    assert (played.reuse(), told.factor, told.on) == (2, 0.5, True)
    played.play(GOOD, GOOD)
    assert (played.reuse(), played.told().factor) == (4, 1)


def test_fits_do_not_go_by_quality_while_that_is_off() -> None:
    played = Played(ALIKE)
    told = played.told()
    assert (played.reuse(), told.factor, told.on) == (4, 0.5, False)
    for on, reuse in ((True, 2), (False, 4)):
        switch(played.ledger, "quality", on=on)
        assert played.reuse() == reuse


def test_games_of_unknown_quality_change_nothing() -> None:
    older = Played(UNSET)
    switch(older.ledger, "quality", on=True)
    assert (older.reuse(), older.told().signal, older.told().factor) == (4, None, 1)
    cheap = Played(ShardQuality(None, None, 0))
    assert cheap.told().signal is None


def test_games_of_a_network_shown_to_be_weaker_than_the_champion_count_for_less() -> None:
    played = Played()
    ledger = played.ledger
    champion = ledger.publish(50)
    win_promotion(ledger, champion)
    weak = ledger.publish(51, parent=champion)
    for number in (300, 301):
        facts = replace(shard(number, games=128), source=weak, quality=GOOD)
        ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
    before = played.told().signal  # they have not met
    ledger.record(weak, champion, 20, 0, 0)
    after = played.told().signal
    assert before is not None and after is not None and after < before - 15
