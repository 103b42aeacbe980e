"""Enabled feedback loops change self-play allocation and training."""

import dataclasses
import json
from collections import Counter

import pytest
from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.cluster.pipeline.feedback.feedback_loops import DAY_MS
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.allocation import (
    REFRESH_INTERVAL_MS,
    ShareAllocator,
    Shares,
)
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.pipeline.shared import effective_section
from ringrift.cluster.pipeline.training import training_jobs
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.models import Verdict
from ringrift.cluster.state.results import ShardKept
from ringrift.cluster.state.work import SelfplayWork, TrainingWork
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import ShardQuality
from ringrift.wire.presets import TRUNKS
from ringrift.wire.views import FeedbackView, RatingView
from tests.support.cluster.state.cluster import (
    CONFIG,
    SELFPLAY_DONE,
    Ledger,
    make_boot,
    sha,
    shard,
    win_promotion,
)

OTHER = "hex8_3p"
# With transfers, the other configurations would wait for the first champion.
PIPELINE = PipelineSettings(
    transfer=False,
    configs=(CONFIG, OTHER),
    min_new_samples=10,
    feedback_velocity=False,
    feedback_promotion=False,
)
NOW_MS = 100_000


def make_ledger() -> Ledger:
    ledger = Ledger.bootstrap()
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
    """Compute shares with the given model ratings, oldest first."""
    view = build_models_view(snapshot_registry(ledger.state, {}), NOW_MS)
    rated = tuple(
        replace(model, games_seen=1_000 * index, rating=RatingView(elo, error, 90))
        for index, (model, elo) in enumerate(zip(view.models, elos, strict=False))
    )
    allocation = allocation or ShareAllocator()
    return allocation.compute(ledger.state, PIPELINE, replace(view, models=rated), now_ms)


class Leader:
    """A leader that queues self-play for 60 slots in virtual time."""

    def __init__(self, ledger: Ledger) -> None:
        self.ledger, self.allocation, self.now_ms = ledger, ShareAllocator(), NOW_MS

    def queued_share(self, *elos: float, later_ms: int = REFRESH_INTERVAL_MS) -> float:
        """Advance time and return the fraction of queued slot time that goes to `CONFIG`."""
        self.now_ms += later_ms
        found = shares(self.ledger, *elos, allocation=self.allocation, now_ms=self.now_ms)
        # No games are played, so there is no past usage that earlier targets would account for.
        found = dataclasses.replace(found, recent_targets={})
        spent = Counter[str]()
        for command in SelfplayScheduler().decide(self.ledger.state, PIPELINE, 60, found):
            assert isinstance(command, c.AddWork) and isinstance(command.payload, SelfplayWork)
            # Both use the same board and game time estimate, so games are proportional to time.
            spent[command.config] += command.payload.games
        return spent[CONFIG] / spent.total()


def find_loop(found: Shares, loop: str, config: str = CONFIG) -> FeedbackView:
    return next(each for each in found.loops if (each.name, each.config) == (loop, config))


def test_loops_without_a_signal_have_no_effect() -> None:
    found = shares(make_ledger())
    assert len(found.loops) == 12
    for each in found.loops:
        assert each.signal is None
        assert each.age_s is None
        assert each.factor == 1
        assert each.low <= 1 <= each.high


def test_velocity_loop_reduces_the_share_when_elo_stalls() -> None:
    ledger = make_ledger()
    for number in range(50, 54):
        ledger.publish(number)
    item, claim = ledger.add(), ledger.claim()
    ledger.clock_offset_ms = 64_000  # One second per game.
    ledger.do(c.CompleteWork(item=item, claim=claim.claim, outcome=SELFPLAY_DONE))
    flat, fast = (1200.0, 1200.0, 1200.0, 1200.0), (1000.0, 1200.0, 1400.0, 1600.0)
    before = shares(ledger, *flat)
    report = find_loop(before, "velocity")
    assert (report.factor, report.on, report.by, report.signal) == (0.75, False, None, 0.0)
    switch(ledger, "velocity", on=True)
    after = shares(ledger, *flat)
    assert (find_loop(after, "velocity").on, find_loop(after, "velocity").by) == (True, "eve")
    assert after.views[CONFIG].factors["velocity"] == 0.75
    assert after.views[CONFIG].wanted < before.views[CONFIG].wanted
    assert shares(ledger, *fast).views[CONFIG].factors["velocity"] == 1.25
    assert find_loop(shares(ledger, *fast, error=900.0), "velocity").factor == 1  # Not significant.
    switch(ledger, "velocity", on=False)
    assert shares(ledger, *flat).views[CONFIG].wanted == before.views[CONFIG].wanted


def test_selfplay_allocation_reflects_elo_velocity_after_one_refresh() -> None:
    ledger = make_ledger()
    for number in range(50, 54):
        ledger.publish(number)
    ledger.do(c.RegisterShard(item=1, claim=1, shard=replace(shard(99), config=OTHER)))
    item, claim = ledger.add(), ledger.claim()
    ledger.clock_offset_ms = 64_000
    ledger.do(c.CompleteWork(item=item, claim=claim.claim, outcome=SELFPLAY_DONE))
    leader, flat = Leader(ledger), (1200.0, 1200.0, 1200.0, 1200.0)
    assert leader.queued_share(*flat) == pytest.approx(0.5, abs=0.02)
    switch(ledger, "velocity", on=True)
    assert leader.queued_share() == pytest.approx(0.5, abs=0.02)
    assert leader.queued_share(*flat) == pytest.approx(0.02 + 0.96 * 0.75 / 1.75, abs=0.02)
    assert leader.queued_share() == pytest.approx(0.5, abs=0.02)


def test_rejected_candidates_affect_selfplay_allocation_for_one_day() -> None:
    ledger = make_ledger()
    ledger.do(c.RegisterShard(item=1, claim=1, shard=replace(shard(99), config=OTHER)))
    models = [ledger.publish(number) for number in range(50, 53)]
    leader = Leader(ledger)
    switch(ledger, "promotion", on=True)
    assert leader.queued_share() == pytest.approx(0.5, abs=0.02)
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    for model in models:
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    for later_ms in (REFRESH_INTERVAL_MS, DAY_MS - 2 * NOW_MS):
        assert leader.queued_share(later_ms=later_ms) == pytest.approx(
            0.02 + 0.96 * 1.6 / 2.6, abs=0.02
        )
    assert leader.queued_share(later_ms=2 * NOW_MS) == pytest.approx(0.5, abs=0.02)


def test_consecutive_rejections_raise_the_selfplay_share() -> None:
    ledger = make_ledger()
    for number in range(50, 53):
        model = ledger.publish(number)
        failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
        ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    before = shares(ledger).views[CONFIG].wanted
    switch(ledger, "promotion", on=True)
    found = shares(ledger)
    assert find_loop(found, "promotion").signal == 3
    assert found.views[CONFIG].factors["promotion"] == 1.6
    assert found.views[CONFIG].wanted > before
    win_promotion(ledger, ledger.publish(60))
    assert find_loop(shares(ledger), "promotion").factor == 1.1


def test_feedback_signal_age_is_measured_from_the_last_match() -> None:
    ledger = make_ledger()
    champion = ledger.publish(50)
    win_promotion(ledger, champion)
    newest = ledger.publish(51, parent=champion)
    ledger.clock_offset_ms = 40_000
    ledger.record(newest, champion, 20, 0, 0)
    failed = Verdict(decision="rejected", against=champion, checks=(), reason="weak")
    ledger.do(c.Reject(config=CONFIG, model=newest, verdict=failed))
    found = shares(ledger, 1200.0, 1210.0)
    for loop in ("regression", "promotion"):
        age_s = find_loop(found, loop).age_s
        assert age_s is not None and 58 < age_s < 60
    ledger.do(c.EvictWork(items=tuple(ledger.state.work.rows)))
    older = find_loop(shares(ledger), "regression").age_s
    assert older is not None and older > 98  # Falls back to the model's age.


def test_effect_duration_is_known_only_for_observed_changes() -> None:
    ledger = make_ledger()
    model, leader = ledger.publish(50), Leader(ledger)

    def since_s(later_ms: int) -> float | None:
        leader.now_ms += later_ms
        found = shares(ledger, allocation=leader.allocation, now_ms=leader.now_ms)
        return find_loop(found, "promotion").since_s

    assert since_s(0) is None
    assert since_s(3_600_000) is None
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    assert since_s(REFRESH_INTERVAL_MS) == 0
    assert since_s(3_600_000) == 3_600
    switch(ledger, "promotion", on=True)
    assert since_s(REFRESH_INTERVAL_MS) == 0
    restarted = shares(ledger, now_ms=leader.now_ms)
    assert find_loop(restarted, "promotion").since_s is None


def test_effect_changes_during_startup_have_no_duration() -> None:
    ledger = make_ledger()
    model, allocation = ledger.publish(50), ShareAllocator()
    shares(ledger, allocation=allocation)
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    ledger.do(c.Reject(config=CONFIG, model=model, verdict=failed))
    found = shares(ledger, allocation=allocation, now_ms=NOW_MS + REFRESH_INTERVAL_MS)
    assert (find_loop(found, "promotion").factor, find_loop(found, "promotion").since_s) == (
        1.2,
        None,
    )


def test_promotion_raises_the_share_of_similar_configurations() -> None:
    ledger = make_ledger()
    failed = Verdict(decision="rejected", against=None, checks=(), reason="weak")
    ledger.do(c.Reject(config=OTHER, model=ledger.publish(50, config=OTHER), verdict=failed))
    assert find_loop(shares(ledger), "promotion", OTHER).factor == pytest.approx(1.2)
    win_promotion(ledger, ledger.publish(51))
    # The same board with another player count transfers 60% of the maximum boost.
    assert find_loop(shares(ledger), "promotion", OTHER).factor == pytest.approx(1.12 * 1.2)
    assert find_loop(shares(ledger), "promotion").factor == 1.1


def test_configuration_without_verdicts_benefits_from_a_related_promotion() -> None:
    ledger = make_ledger()
    win_promotion(ledger, ledger.publish(51))
    assert find_loop(shares(ledger), "promotion", OTHER).factor == pytest.approx(1.12)


def test_training_reverts_to_the_champion_only_if_the_loop_is_enabled() -> None:
    ledger = make_ledger()
    champion = ledger.publish(50)
    win_promotion(ledger, champion)
    parent = champion
    for number in range(51, 54):
        parent = ledger.publish(number, parent=parent)
        ledger.record(parent, champion, 20, 0, 0)
    report = find_loop(shares(ledger), "regression")
    assert (report.signal, report.factor, report.on) == (50, 0, True)
    ledger.do(c.RegisterShard(item=1, claim=1, shard=shard(70)))

    def plan_job(settings: PipelineSettings) -> TrainingWork:
        (job,) = training_jobs.plan_training_job(
            ledger.state, ledger.state.configs.rows[CONFIG], settings, frozenset()
        )
        assert isinstance(job.payload, TrainingWork)
        return job.payload

    assert plan_job(PIPELINE).parent == champion
    assert plan_job(replace(PIPELINE, feedback_regression=False)).parent == parent
    switch(ledger, "regression", on=False)
    assert (
        find_loop(shares(ledger), "regression").factor,
        find_loop(shares(ledger), "regression").on,
    ) == (
        0,
        False,
    )


def add_losing_challengers(ledger: Ledger, preset: str, *games: int) -> str:
    """Publish a losing challenger for each game count and return the last one."""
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


def ledger_with_champion(preset: str) -> Ledger:
    """Create a cluster with a champion trained on 100 games."""
    ledger = Ledger.bootstrap()
    win_promotion(ledger, ledger.publish(100, 100, architecture=TRUNKS[preset]))
    ledger.register(2)
    return ledger


def next_job(ledger: Ledger) -> TrainingWork:
    state = ledger.state
    (job,) = training_jobs.plan_training_job(
        state, state.configs.rows[CONFIG], effective_section(state, PIPELINE), frozenset()
    )
    return job.payload


def test_training_waits_for_an_unreachable_larger_model():
    ledger = ledger_with_champion("scout")
    add_losing_challengers(ledger, "scout64", 110)
    ledger.do(c.JoinMember(node="m", name="m", boot_record=make_boot()))
    ledger.do(c.ReportFiles(node="m", has=(sha(1), sha(2), sha(100))))
    state, unreachable = ledger.state, frozenset({"n"})
    assert state.available_models(unreachable) == {sha(100)}
    settings = replace(PIPELINE, network="scout64")
    assert (
        training_jobs.plan_training_job(state, state.configs.rows[CONFIG], settings, unreachable)
        == []
    )


def test_training_can_revert_to_a_champion_of_unknown_architecture():
    ledger = ledger_with_champion("scout")
    champion = ledger.publish(101, 101, parent=sha(100))
    win_promotion(ledger, champion)
    add_losing_challengers(ledger, "scout", *range(500, 510))
    assert next_job(ledger).parent == champion


GOOD, REPETITIVE = ShardQuality(32.0, 0.6, 40), ShardQuality(32.0, 0.6, 1_500)


class QualityScenario:
    """A configuration that trains after every two shards of 128 games and 640 samples."""

    def __init__(self, quality: ShardQuality | UnsetType = GOOD) -> None:
        self.settings = PipelineSettings(
            configs=(CONFIG,), min_new_samples=1_280, max_new_samples=1_280, feedback_quality=False
        )
        self.ledger, self.shards = Ledger.bootstrap(), 100
        self.play(quality, quality, quality, quality)

    def play(self, *qualities: ShardQuality | UnsetType) -> None:
        for quality in qualities:
            self.shards += 1
            facts = replace(shard(self.shards, games=128), quality=quality)
            kept = self.ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
            assert isinstance(kept, ShardKept)

    def reuse(self) -> float:
        """Return the sample reuse of the next training job."""
        settings = effective_section(self.ledger.state, self.settings)
        (due,) = training_jobs.schedule_training(self.ledger.state, settings)
        assert isinstance(due, c.AddWork) and isinstance(due.payload, TrainingWork)
        return due.payload.max_reuse

    def feedback(self) -> FeedbackView:
        found = ShareAllocator().compute(self.ledger.state, self.settings, None, NOW_MS)
        return find_loop(found, "quality")


def test_repetitive_games_reduce_sample_reuse() -> None:
    scenario = QualityScenario()
    switch(scenario.ledger, "quality", on=True)
    assert (scenario.reuse(), scenario.feedback().factor) == (3, 1)
    scenario.play(REPETITIVE, REPETITIVE)
    report = scenario.feedback()
    assert report.signal is not None and report.signal < 30
    assert (scenario.reuse(), report.factor, report.on) == (1.5, 0.5, True)
    scenario.play(GOOD, GOOD)
    assert (scenario.reuse(), scenario.feedback().factor) == (3, 1)


def test_disabled_quality_loop_does_not_change_sample_reuse() -> None:
    scenario = QualityScenario(REPETITIVE)
    report = scenario.feedback()
    assert (scenario.reuse(), report.factor, report.on) == (3, 0.5, False)
    for on, reuse in ((True, 1.5), (False, 3)):
        switch(scenario.ledger, "quality", on=on)
        assert scenario.reuse() == reuse


def test_games_without_quality_metrics_have_no_effect() -> None:
    older = QualityScenario(UNSET)
    switch(older.ledger, "quality", on=True)
    assert (older.reuse(), older.feedback().signal, older.feedback().factor) == (3, None, 1)
    cheap = QualityScenario(ShardQuality(None, None, 0))
    assert cheap.feedback().signal is None


def test_games_from_a_significantly_weaker_model_score_lower() -> None:
    scenario = QualityScenario()
    ledger = scenario.ledger
    champion = ledger.publish(50)
    win_promotion(ledger, champion)
    weak = ledger.publish(51, parent=champion)
    for number in (300, 301):
        facts = replace(shard(number, games=128), source=weak, quality=GOOD)
        ledger.do(c.RegisterShard(item=1, claim=1, shard=facts))
    before = scenario.feedback().signal  # No match against the champion yet.
    ledger.record(weak, champion, 20, 0, 0)
    after = scenario.feedback().signal
    assert before is not None and after is not None and after < before - 15
