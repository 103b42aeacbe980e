"""A new architecture starts from a title holder."""

import pytest
from msgspec import UNSET

from ringrift.node.pipeline.training.training_jobs import schedule_training
from ringrift.node.state import commands as c
from ringrift.node.state.formats import INHERITED_WEIGHTS
from ringrift.wire.presets import TRUNKS
from tests.support.node.pipeline.tracks import Cluster
from tests.support.node.state.cluster import CONFIG, sha


def configure(cluster, **settings):
    cluster.settings = type(cluster.settings)(fit_first_rows=900, fit_most_rows=900, **settings)


@pytest.mark.parametrize(
    ("settings", "track", "preset"),
    [
        ({"network": "scout64"}, "", "scout64"),
        ({"extra_networks": ("tiny",)}, "tiny", "tiny"),
        ({}, "gpu", "v3"),
    ],
)
def test_first_job_starts_from_the_champion_and_the_next_continues(settings, track, preset):
    cluster = Cluster()
    cluster.train()
    cluster.add_gpu()
    configure(cluster, **settings)
    first = cluster.plan()[track].payload
    assert (first.parent, first.preset, first.parent_state) == (cluster.row.champion, preset, None)
    model = cluster.train()[track]
    second = cluster.plan()[track].payload
    assert second.parent == model
    assert second.parent_state and not second.preset


def test_job_is_sized_for_the_new_architecture():
    cluster = Cluster()
    cluster.add_gpu()
    job = cluster.plan()["gpu"]
    assert job.needs.gflop
    assert job.payload.learning_rate < cluster.settings.learning_rate / 4


@pytest.mark.compatibility
def test_nodes_of_an_earlier_release_get_no_parent_that_they_would_continue():
    cluster = Cluster(INHERITED_WEIGHTS - 1)
    cluster.add_gpu()
    assert cluster.plan()["gpu"].payload.parent is None


@pytest.mark.compatibility
def test_model_from_random_weights_does_not_play_before_its_first_test():
    cluster = Cluster(INHERITED_WEIGHTS - 1)
    cluster.add_gpu()
    models = cluster.train()
    assert cluster.claim_selfplay("gpu") == models[""]


def test_only_the_gpu_track_starts_from_a_gpu_champion():
    cluster = Cluster()
    small = cluster.row.champion
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    configure(cluster, gpu_network="v5", extra_networks=("scout64",))
    jobs = cluster.plan()
    assert jobs["gpu"].payload.parent == cluster.row.champion != small
    assert jobs["scout64"].payload.parent == small


def test_main_track_continues_a_champion_of_its_new_architecture():
    cluster = Cluster(extra_networks=("scout64",))
    cluster.promote(cluster.train()["scout64"])
    configure(cluster, network="scout64")
    job = cluster.plan()[""].payload
    assert (job.parent, job.preset) == (cluster.row.champion, UNSET)
    assert job.parent_state


def test_cpus_do_not_play_an_extra_network_until_it_is_served():
    cluster = Cluster(extra_networks=("scout64",))
    models = cluster.train()
    assert cluster.claim_selfplay("n") == models[""]
    cluster.promote(cluster.train()["scout64"])
    assert cluster.claim_selfplay("n") == cluster.row.champion


def test_new_track_waits_for_as_many_games_as_an_imported_champion():
    cluster = Cluster(extra_networks=("scout64",))
    imported = c.ImportNetwork(
        config=CONFIG,
        model=sha(5),
        bytes=160_000,
        parent=None,
        state=None,
        source="file",
        architecture=TRUNKS["scout"],
        by="n",
    )
    cluster.do(imported)
    cluster.do(c.SetChampion(config=CONFIG, model=sha(5), reason="", restart_lineage=True, by="n"))
    cluster.play(full_rows=1_000, decisions=4_000, games=20)
    assert schedule_training(cluster.state, cluster.settings) == []


def test_rollback_spares_a_track_that_was_started_from_the_holder():
    cluster = Cluster()
    holder = cluster.train()[""]
    cluster.promote(holder)
    cluster.add_gpu()
    models = cluster.train()
    cluster.do(c.RollBack(config=CONFIG, champion=holder, reason="", by="n"))
    rows = cluster.state.models.rows
    assert rows[models["gpu"]].parent == rows[models[""]].parent == holder
    assert rows[models[""]].rolled_back
    assert not rows[models["gpu"]].rolled_back
