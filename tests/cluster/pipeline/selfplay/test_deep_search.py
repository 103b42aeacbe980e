"""A mature configuration plays its games with the served search."""

import pytest

from ringrift.cluster.pipeline.cluster.scaling import scale_settings
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import SelfplayScheduler, build_selfplay_item
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import DEEP_SELFPLAY
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import ShardQuality
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG


def queue_selfplay(cluster):
    """Commit the scheduler's next item, and return its payload."""
    shares = ShareAllocator().compute(cluster.state, cluster.settings, None, 0)
    [command] = SelfplayScheduler().decide(cluster.state, cluster.settings, 1, shares)
    return cluster.state.work.rows[cluster.do(command).item].payload


@pytest.mark.parametrize(
    ("threshold", "expected"),
    [(30_000, ("halving", 12)), (20_000, ("best-first", 120)), (0, ("halving", 12))],
)
def test_search_changes_with_enough_samples(threshold, expected):
    cluster = Cluster(deep_search_samples=threshold)
    cluster.play(games=1_000, full_rows=20_000, decisions=20_000)
    work = queue_selfplay(cluster)
    assert (work.rule, work.full_simulations) == expected


@pytest.mark.compatibility
def test_search_stays_cheap_until_every_node_can_read_the_rule():
    cluster = Cluster(DEEP_SELFPLAY - 1, deep_search_samples=1)
    work = queue_selfplay(cluster)
    assert (work.rule, work.full_simulations) == ("halving", 12)
    with pytest.raises(c.CommandError):
        cluster.state.features.require(build_selfplay_item(CONFIG, cluster.settings, deep=True))


def test_one_core_of_deep_search_is_not_taken_for_a_cluster():
    cluster, settings = Cluster(), PipelineSettings(deep_search_samples=1)
    for _ in range(25):
        cluster.ledger.clock_offset_ms += 30_000
        rows = 30 * 700
        cluster.play(games=500, full_rows=rows, decisions=rows, quality=ShardQuality(120, 0.5, 0))
    assert scale_settings(cluster.state, CONFIG, settings) == settings
