"""A `scout` job stays short while training is slower than self-play."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.wire.archive import ARCHIVE_RUN_SUFFIX
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import shard

SHARD_SAMPLES = 1_000
"""`Cluster.plan` adds one such shard of 32 games, which is also one round here."""


def plan_next_job(cluster, *, during, after=0):
    """Add shards during and after one training job, and return the new samples of the next."""
    item = cluster.do(cluster.plan()[""]).item
    for _ in range(during):
        cluster.play(full_rows=SHARD_SAMPLES, decisions=4_000)
    cluster.complete(item)
    for _ in range(after):
        cluster.play(full_rows=SHARD_SAMPLES, decisions=4_000)
    return cluster.plan()[""].payload.new_rows


def test_job_counts_little_more_than_a_round_of_its_backlog():
    assert plan_next_job(Cluster(games_per_shard=32), during=10) == 1_250 + SHARD_SAMPLES


def test_backlog_of_one_shard_counts_even_if_it_exceeds_a_round():
    assert plan_next_job(Cluster(games_per_shard=320), during=10) == 11 * SHARD_SAMPLES


def test_samples_that_arrived_while_no_job_ran_all_count():
    assert plan_next_job(Cluster(games_per_shard=32), during=0, after=10) == 11 * SHARD_SAMPLES


def test_larger_network_counts_its_whole_backlog():
    cluster = Cluster(games_per_shard=32, network="tiny")
    assert plan_next_job(cluster, during=10) == 11 * SHARD_SAMPLES


def test_copy_into_a_new_architecture_counts_the_whole_window():
    cluster = Cluster(games_per_shard=32)
    plan_next_job(cluster, during=10)
    cluster.settings = replace(cluster.settings, network="scout32")
    job = cluster.plan()[""].payload
    assert (job.preset, job.new_rows) == ("scout32", 14 * SHARD_SAMPLES)


@pytest.mark.parametrize("run_id", [f"{1:016x}{ARCHIVE_RUN_SUFFIX}", "f" * 32])
def test_games_that_were_imported_during_a_job_all_count(run_id):
    cluster = Cluster(games_per_shard=32)
    item = cluster.do(cluster.plan()[""]).item
    facts = replace(shard(999), run_id=run_id, decisions=9_000, full_rows=9_000)
    cluster.do(c.ImportGames(shard=facts, written_ms=0, source="old", by="n"))
    cluster.complete(item)
    assert cluster.plan()[""].payload.new_rows == 9_000 + SHARD_SAMPLES
