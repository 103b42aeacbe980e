"""A mature model's test uses a deeper search, and its other matches do not."""

import pytest
from msgspec.structs import replace

from ringrift.cluster.pipeline.evaluation.evaluators import Evaluators
from ringrift.cluster.pipeline.evaluation.matches import Challenge, choose_test_simulations
from ringrift.cluster.state.titles import CPU_CHAMPION
from ringrift.consensus import verify_certificate
from ringrift.settings.schema import MAX_SIMULATIONS, PipelineSettings, Settings
from ringrift.stats.promotion import HEURISTIC
from tests.support.cluster.pipeline.panels import PanelCluster
from tests.support.cluster.pipeline.tracks import Cluster
from tests.support.cluster.state.cluster import CONFIG


def start(nodes, **settings):
    """Return a cluster that has played a few games, its champion and a strong candidate."""
    cluster = PanelCluster(nodes)
    pipeline = replace(cluster.settings.pipeline, **settings)
    cluster.settings = replace(cluster.settings, pipeline=pipeline)
    cluster.ledger.register(1)
    return cluster, cluster.crown(), cluster.publish(0.75)


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize(("deep_search_samples", "budget"), [(1_000_000, 32), (1, 64)])
def test_only_a_mature_candidate_is_tested_with_a_deeper_search(nodes, deep_search_samples, budget):
    cluster, champion, model = start(nodes, deep_search_samples=deep_search_samples)

    verdict = cluster.run(model)

    works = (item.payload for item in cluster.state.work.matching(CONFIG, "evaluation"))
    assert {(it.opponent, it.simulations) for it in works} == {(champion, budget), (HEURISTIC, 32)}
    assert verdict.decision == "promoted"
    if nodes == 3:
        verify_certificate(verdict.certificate)


def test_deeper_search_needs_a_holder_and_stays_within_the_limit():
    cluster, champion, model = start(1, deep_search_samples=1, evaluation_simulations=3_000)
    row = cluster.state.models.rows[model]

    challenges = (Challenge(row, CPU_CHAMPION, holder) for holder in (None, champion))
    budgets = [
        choose_test_simulations(cluster.state, it, cluster.settings.pipeline) for it in challenges
    ]

    assert budgets == [3_000, MAX_SIMULATIONS]


def test_cpu_must_be_twice_as_fast_to_test_a_mature_gpu_model():
    cluster = Cluster(gpu_network="v2")
    cluster.add_gpu()
    cluster.promote(cluster.train()["gpu"])
    model = cluster.state.models.rows[cluster.train()["gpu"]]
    speeds = {f"cpu{power}": 2**power for power in range(10)}
    for node, speed in speeds.items():
        cluster.join(node, core_gflops=speed)

    def find_slowest(deep_search_samples):
        pipeline = PipelineSettings(deep_search_samples=deep_search_samples)
        settings = Settings("test", pipeline=pipeline)
        capable = Evaluators(cluster.state, settings, frozenset()).list_capable(model)
        return min(speeds[row.id] for row in capable if row.id in speeds)

    assert find_slowest(1) == 2 * find_slowest(0)
