"""Compute that training cannot use buys deeper searches, and plateaus lower the learning rate."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.scaling import scale_settings
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.cluster.pipeline.training.annealing import count_plateaus
from ringrift.cluster.state import commands as c
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import ShardQuality
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG


def plan_search(cluster, simulations):
    """Play 400,000 simulations per second for ten minutes, and return the next item's search."""
    for _ in range(25):
        cluster.ledger.clock_offset_ms += 30_000
        rows = 30 * 400_000 // simulations
        quality = ShardQuality(simulations, 0.5, 0)
        cluster.play(games=10_000, full_rows=rows, decisions=rows, quality=quality)
    settings = scale_settings(cluster.state, CONFIG, PipelineSettings(deep_search_samples=1))
    work = build_selfplay_item(CONFIG, settings, deep=True).payload
    return work.full_simulations


def set_training_speed(cluster, samples_per_s, seconds):
    model = cluster.state.models.rows[cluster.row.champion]
    training = replace(model.training, rows_drawn=samples_per_s * seconds, seconds=seconds)
    cluster.state.models.rows[model.sha256] = replace(model, training=training)
    cluster.do(c.SetGenerator(config=CONFIG, model=model.sha256, reason="test"))


@pytest.mark.parametrize(
    ("samples_per_s", "seconds", "simulations"),
    [(50_000, 600, 120), (4_000, 600, 240), (10, 600, 360), (10, 5, 120)],
)
def test_search_deepens_only_as_long_as_training_stays_busy(samples_per_s, seconds, simulations):
    cluster = Cluster()
    set_training_speed(cluster, samples_per_s, seconds)
    assert plan_search(cluster, 120) == simulations
    # The deeper search yields fewer samples, which must not undo it.
    assert plan_search(cluster, simulations) == simulations


def test_games_that_the_gpu_track_can_train_on_are_not_surplus():
    cluster = Cluster()
    cluster.add_gpu()
    large = cluster.state.models.rows[cluster.train()["gpu"]]
    training = replace(large.training, rows_drawn=500_000, seconds=10)
    cluster.state.models.rows[large.sha256] = replace(large, training=training)
    set_training_speed(cluster, 10, 600)
    assert plan_search(cluster, 120) == 120


def test_learning_rate_halves_after_a_plateau_and_stays_low():
    cluster = Cluster()

    def add_samples(millions):
        for _ in range(millions // 10):
            cluster.play(games=10**6, full_rows=10**7, decisions=10**7)

    add_samples(20)
    cluster.promote(cluster.train()[""])
    normal = cluster.plan()[""].payload.learning_rate
    add_samples(20)
    assert cluster.plan()[""].payload.learning_rate == normal / 2
    cluster.promote(cluster.train()[""])
    assert cluster.plan()[""].payload.learning_rate == normal / 2
    champion = cluster.state.models.rows[cluster.row.champion]
    assert count_plateaus(cluster.state, champion, "gpu", 10**9) == 0
