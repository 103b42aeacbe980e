"""Train the large networks on real nodes, which takes hours on a CPU. Needs Linux and root."""

from typing import get_args

import pytest

from ringrift.cluster.state.state import ClusterState
from ringrift.wire.job import Preset
from ringrift.wire.presets import GPU_ONLY_PRESETS
from tests.support.integration.architectures import (
    CONFIG,
    LEARNING_TIMEOUT_S,
    assert_architecture_works,
    list_sources,
)
from tests.support.integration.cluster import ON_ONE_CORE, Cluster
from tests.support.integration.hosts import Network, wait_for
from tests.support.simulated_gpu import build_environment


def test_larger_model_takes_over_and_learning_survives_the_gpu(network: Network) -> None:
    cluster = Cluster(network, computing_voters=1)
    # A simulated GPU is slow, so the small model must be one that learns slowly too.
    cluster.configure(network="tiny", gpu_network="scout64")
    worker = cluster.add_rented_host("worker")
    worker.env |= build_environment()
    worker.launcher = ON_ONE_CORE
    cluster.start_worker(worker, "gpu-container")
    node = wait_for("the worker joins", lambda: cluster.member(worker)).id
    wait_for("a small model exists", lambda: cluster.state().models.rows, LEARNING_TIMEOUT_S)
    cluster.command("config", "unset", "pipeline.network")

    def find_large_games() -> ClusterState | None:
        state = cluster.state()
        large = {model.sha256 for model in state.models.rows.values() if model.track}
        return state if large & list_sources(state) else None

    state = wait_for("the larger model plays", find_large_games, LEARNING_TIMEOUT_S)
    large = {model.sha256: model for model in state.models.rows.values() if model.track}
    assert {model.maker for model in large.values()} == {node}
    for item in state.work.rows.values():
        # Matches are exempt: a fast CPU node also evaluates while the only GPU node is the trainer.
        if item.claim is not None and getattr(item.payload, "weights", None) in large:
            assert item.claim.node == node, item
    assert any(model.matches for model in large.values())

    worker.terminate()
    generation = cluster.state().configs.rows[CONFIG].generation

    def has_new_small_model_played() -> bool:
        state = cluster.state()
        models = (state.models.rows.get(source) for source in list_sources(state))
        return any(m and m.generation > generation and not m.track for m in models)

    wait_for("a new small model plays", has_new_small_model_played, LEARNING_TIMEOUT_S)
    assert not [item for item in cluster.state().work.rows.values() if item.state == "failed"]


@pytest.mark.parametrize("preset", [it for it in get_args(Preset) if it in GPU_ONLY_PRESETS])
def test_large_architecture_trains_is_evaluated_and_plays(network: Network, preset: Preset) -> None:
    assert_architecture_works(network, preset)
