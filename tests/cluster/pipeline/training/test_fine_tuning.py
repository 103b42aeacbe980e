"""The wait and the gentler jobs that follow an import or a transfer."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.models.seeding import schedule_transfers
from ringrift.cluster.pipeline.training.fine_tuning import (
    FINE_TUNING_GAMES,
    MIN_GAMES,
    estimate_shortfall,
)
from ringrift.cluster.pipeline.training.training_jobs import (
    compute_required_new_samples,
    count_new_samples,
    plan_training_job,
    schedule_training,
)
from ringrift.cluster.state import commands as c
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.presets import TRUNKS
from tests.support.cluster.pipeline.seeding import SeedLedger
from tests.support.cluster.state.cluster import CONFIG, shard

LARGE = "square19_2p"
SETTINGS = PipelineSettings(configs=(CONFIG, LARGE), feedback_quality=False)


def play_until_training(ledger, config=CONFIG, samples_per_game=30, settings=SETTINGS):
    """Return the number of games until a job is due, and the job."""
    games = 0
    while not (jobs := schedule_training(ledger.state, settings)):
        required = compute_required_new_samples(ledger.state, config, settings)
        assert count_new_samples(ledger.state, config) < required
        assert games < 1_000
        ledger.play(10, samples_per_game, config)
        games += 10
    return games, jobs[0]


def test_training_from_random_weights_neither_waits_nor_fine_tunes():
    ledger = SeedLedger()
    for _ in range(3):
        games, job = play_until_training(ledger)
        assert games == 50
        assert (job.payload.fine_tune, job.payload.learning_rate) == (UNSET, SETTINGS.learning_rate)
        ledger.run(job)


def test_imported_champion_is_fine_tuned_until_the_window_is_large():
    ledger = SeedLedger()
    seed = ledger.promote(ledger.import_model())
    games, job = play_until_training(ledger)
    assert (games, job.payload.parent) == (MIN_GAMES, seed)
    while job.payload.fine_tune:
        assert job.payload.learning_rate == pytest.approx(0.001)
        model = ledger.run(job)
        assert ledger.state.models.rows[model].training.track is UNSET
        assert count_new_samples(ledger.state, CONFIG) == 0
        games, job = play_until_training(ledger)
        assert games < MIN_GAMES / 2
    assert 0 <= job.payload.games_seen - MIN_GAMES - FINE_TUNING_GAMES < games
    assert job.payload.learning_rate == SETTINGS.learning_rate


def test_transfer_to_a_large_board_waits_for_samples_instead_of_games():
    ledger = SeedLedger(LARGE)
    ledger.promote(ledger.import_model())
    seed = ledger.run(*schedule_transfers(ledger.state, SETTINGS))
    ledger.play(40, 200, LARGE)
    assert estimate_shortfall(ledger.state, LARGE, SETTINGS) == (60, 12_000)
    games, job = play_until_training(ledger, LARGE, 200)
    assert (games, job.payload.parent, job.payload.fine_tune) == (60, seed, True)


def test_games_of_replaced_models_are_neither_counted_nor_trained_on():
    ledger = SeedLedger()
    earlier = {ledger.play(400)}
    weak = ledger.run(*schedule_training(ledger.state, SETTINGS))
    seed = ledger.import_model()
    earlier.add(ledger.play(400))
    ledger.promote(seed)
    earlier.add(ledger.play(400, player=weak))
    games, job = play_until_training(ledger)
    assert (games, job.payload.new_rows) == (MIN_GAMES, MIN_GAMES * 30)
    assert not earlier & set(job.payload.shards)


def test_imported_games_end_the_wait():
    ledger = SeedLedger()
    facts = replace(shard(1, games=MIN_GAMES), decisions=9_000, full_rows=9_000)
    ledger.do(c.ImportGames(shard=facts, written_ms=0, source="S", by="n"))
    ledger.promote(ledger.import_model())
    games, job = play_until_training(ledger)
    assert (games, job.payload.fine_tune) == (0, True)


def test_wait_ends_if_the_import_never_plays():
    ledger = SeedLedger()
    seed = ledger.import_model()
    ledger.record(seed, "random-1", 20, 0, 0)
    assert ledger.choose_player() is None
    assert play_until_training(ledger)[0] == MIN_GAMES


@pytest.mark.parametrize("architecture", ["scout", "tiny"])
def test_import_that_is_not_promoted_does_not_affect_training(architecture):
    ledger = SeedLedger()
    own = ledger.run(play_until_training(ledger)[1])
    ledger.import_model(architecture=TRUNKS[architecture])
    games, job = play_until_training(ledger)
    assert (games, job.payload.parent, job.payload.fine_tune) == (50, own, UNSET)


def test_manual_job_does_not_wait_but_fine_tunes():
    ledger = SeedLedger()
    earlier = ledger.play(10)
    ledger.promote(ledger.import_model())
    [job] = plan_training_job(ledger.state, ledger.state.configs.rows[CONFIG], SETTINGS, set())
    assert (job.payload.shards, job.payload.fine_tune) == ((earlier,), True)
