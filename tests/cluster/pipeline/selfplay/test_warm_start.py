"""Warm start: a baseline plays until the first model is trained, and ratings are labeled."""

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler
from ringrift.cluster.pipeline.training.training_jobs import (
    compute_required_new_samples,
    needs_more_samples,
)
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Refused
from ringrift.cluster.state.work import EvaluationWork, SelfplayWork
from ringrift.present import text
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.promotion import HEURISTIC
from ringrift.stats.schedule import WARM_START_SAMPLES
from tests.support.cluster.state.cluster import CONFIG, Ledger, match, sha, shard, training

WARM = PipelineSettings(warm_start="heuristic-3")


def next_games(ledger: Ledger) -> SelfplayWork:
    """Return the self-play work queued for one free slot."""
    shares = ShareAllocator().compute(ledger.state, WARM, None, 5_000)
    [command] = SelfplayScheduler().decide(ledger.state, WARM, 1, shares)
    assert isinstance(command, c.AddWork) and isinstance(command.payload, SelfplayWork)
    return command.payload


def test_warm_start_games_are_queued_until_the_first_model_exists() -> None:
    ledger = Ledger.bootstrap()
    warm_games = next_games(ledger)
    assert warm_games.active_teacher == "heuristic-3"
    item = ledger.add(warm_games)
    ledger.register(1, item, ledger.claim().claim)
    assert compute_required_new_samples(ledger.state, CONFIG, WARM) == WARM_START_SAMPLES
    assert needs_more_samples(ledger.state, CONFIG, WARM)
    model = ledger.publish(7)
    assert next_games(ledger).active_teacher is None
    assert compute_required_new_samples(ledger.state, CONFIG, WARM) == WARM.min_new_samples

    work = EvaluationWork(candidate=model, opponent=HEURISTIC, openings=20, simulations=8)
    outcome = match(4, 10, 6)
    ledger.do(
        c.ImportNetwork(
            config=CONFIG, model=sha(8), bytes=9, parent=None, state=None, source="x", by="n"
        )
    )
    for candidate in (model, sha(8)):
        item = ledger.add(replace(work, candidate=candidate), priority=1_000)
        ledger.do(c.CompleteWork(item=item, claim=ledger.claim().claim, outcome=outcome))
    view = build_models_view(snapshot_registry(ledger.state, {}), 0)
    rating = view.models[0].rating
    assert view.models[1].rating == replace(rating, warm_start=None)
    assert rating.warm_start == "heuristic-3"
    assert text.elo(rating).endswith(" warm")
    assert view.baselines[CONFIG][HEURISTIC].warm_start is None


def test_refused_shard_does_not_mark_a_warm_start() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1)
    item, claim = ledger.add(next_games(ledger)), ledger.claim().claim
    again = replace(shard(2), run_id=shard(1).run_id)
    refused = ledger.do(c.RegisterShard(item=item, claim=claim, shard=again))
    assert isinstance(refused, Refused)
    assert ledger.state.configs.rows[CONFIG].teacher is UNSET


def test_failed_first_job_does_not_repeat_the_whole_warm_start() -> None:
    ledger = Ledger.bootstrap()
    ledger.register(1, games=WARM_START_SAMPLES // 5)
    assert not needs_more_samples(ledger.state, CONFIG, WARM)
    job = ledger.add(training((sha(1),), games=WARM_START_SAMPLES), attempts=1)
    ledger.do(c.FailWork(item=job, claim=ledger.claim().claim, reason="x"))
    assert ledger.state.work.rows[job].state == "failed"
    assert needs_more_samples(ledger.state, CONFIG, WARM)
    ledger.register(2, games=WARM_START_SAMPLES // 5 // 5)
    assert not needs_more_samples(ledger.state, CONFIG, WARM)


def test_warm_start_is_off_by_default() -> None:
    ledger = Ledger.bootstrap()
    assert (
        compute_required_new_samples(ledger.state, CONFIG, PipelineSettings())
        == WARM.min_new_samples
    )
