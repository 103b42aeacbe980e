"""A new architecture starts from a title holder."""

import pytest
from msgspec import UNSET

from ringrift.cluster.pipeline.training.training_jobs import schedule_training
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import INHERITED_WEIGHTS, NEWEST
from ringrift.wire.presets import TRUNKS
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG, sha


def configure(cluster, **settings):
    cluster.settings = type(cluster.settings)(min_new_samples=900, max_new_samples=900, **settings)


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


def copy_second_champion(state_format=NEWEST):
    """Return a cluster, its second champion, and the GPU model that started from it."""
    cluster = Cluster(state_format)
    holder = cluster.train()[""]
    cluster.promote(holder)
    cluster.add_gpu()
    copy = cluster.train()["gpu"]
    assert cluster.state.models.rows[copy].parent == holder
    return cluster, holder, copy


def test_no_track_plays_or_continues_a_copy_of_a_rolled_back_champion():
    cluster, holder, _ = copy_second_champion()
    cluster.do(c.RollBack(config=CONFIG, champion=holder, reason="", by="n"))
    assert cluster.claim_selfplay("gpu") == cluster.row.champion
    assert cluster.plan()["gpu"].payload.parent == cluster.row.champion


def test_rollback_spares_a_track_that_has_won_a_title_since():
    cluster, holder, copy = copy_second_champion()
    first = cluster.state.models.rows[holder].parent
    cluster.promote(copy)
    newest = cluster.train()["gpu"]
    title = {"title": "cpu-champion", "restored": first}
    cluster.do(c.RollBack(config=CONFIG, champion=holder, reason="", by="n", **title))
    assert cluster.row.cpu_champion == first
    assert cluster.plan()["gpu"].payload.parent == newest


@pytest.mark.compatibility
def test_rollback_in_format_18_spares_every_copy():
    cluster, holder, copy = copy_second_champion(INHERITED_WEIGHTS)
    cluster.do(c.RollBack(config=CONFIG, champion=holder, reason="", by="n"))
    assert not cluster.state.models.rows[copy].rolled_back


def import_champion(cluster):
    origin = {"parent": None, "state": None, "source": "builtin", "by": "n"}
    architecture = cluster.state.models.rows[cluster.row.champion].provenance.architecture
    cluster.do(
        c.ImportNetwork(config=CONFIG, model=sha(999), bytes=7, architecture=architecture, **origin)
    )
    cluster.do(c.ReportFiles(node="n", has=(sha(999),)))
    cluster.promote(sha(999))
    for _ in range(10):  # Training waits for the games of an import.
        cluster.play(source=sha(999))
    return sha(999)


def test_winning_import_replaces_the_lineage_of_the_gpu_track():
    cluster, _, _ = copy_second_champion()
    imported = import_champion(cluster)
    assert cluster.claim_selfplay("gpu") == imported
    copy = cluster.train()["gpu"]
    assert cluster.state.models.rows[copy].parent == imported
    assert cluster.plan()["gpu"].payload.parent == copy


def test_rollback_to_an_import_keeps_a_track_that_started_from_it():
    cluster = Cluster()
    import_champion(cluster)
    cluster.add_gpu()
    models = cluster.train()
    cluster.promote(models[""])
    cluster.do(c.RollBack(config=CONFIG, champion=models[""], reason="", by="n"))
    assert cluster.plan()["gpu"].payload.parent == models["gpu"]
