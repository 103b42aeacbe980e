"""Real nodes, jobs and inference servers on simulated GPUs."""

import json
from typing import get_args

import pytest

from ringrift.node.pipeline.selfplay.selfplay_models import has_matched_champion
from ringrift.node.state.state import ClusterState
from ringrift.wire.job import Preset
from ringrift.wire.presets import LOOKAHEAD_TRUNKS, TRUNKS, find_preset
from tests.support.integration.cluster import ON_ONE_CORE, Cluster, StandaloneNode
from tests.support.integration.hosts import RINGRIFT, Network, wait_for
from tests.support.simulated_gpu import build_environment

CONFIG = "hex8_2p"
LEARNING_TIMEOUT_S = 3600.0


def list_sources(state: ClusterState) -> set[str]:
    return {shard.facts.source for shard in state.shards.rows.values()}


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
        row = state.configs.rows[CONFIG]
        generator = state.models.rows.get(row.generator or "")
        if generator is not None and generator.track and not caught_up:
            assert state.models.rows[row.champion].track or has_matched_champion(state, generator)
            caught_up.append(generator.generation)
        large = {model.sha256 for model in state.models.rows.values() if model.track}
        return state if large & list_sources(state) else None

    caught_up: list[int] = []
    state = wait_for("the larger model plays", find_large_games, LEARNING_TIMEOUT_S)
    print(f"It took over at generation {caught_up}")
    large = {model.sha256: model for model in state.models.rows.values() if model.track}
    assert {model.maker for model in large.values()} == {node}
    for item in state.work.rows.values():
        uses = {getattr(item.payload, name, None) for name in ("candidate", "opponent", "weights")}
        if item.claim is not None and uses & large.keys():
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


@pytest.mark.parametrize(
    ("fault", "gpus", "cause"),
    [
        ("graph_crash", 1, "graphs: killed by SIGABRT"),
        ("wrong_bfloat16", 1, "bfloat16: the logits differ"),
        ("nccl", 2, "multi_gpu: DistBackendError"),
        ("wrong_gradients", 1, "training failed: the gradients differ"),
    ],
)
def test_planted_fault_is_reported_and_work_continues(
    network: Network, fault: str, gpus: int, cause: str
) -> None:
    host = network.add_host("node")
    host.env |= build_environment(gpus, [fault])
    node = StandaloneNode(host, "cuda")

    def find_problem() -> str | None:
        problems = json.loads(node.command("status", "--json"))["problems"]
        return next((each["because"] for each in problems if "gpu_" in each["kind"]), None)

    assert cause in wait_for("the fault is reported", find_problem)
    wait_for("games are played", lambda: node.state().shards.rows)


def test_doctor_validates_and_benchmarks_two_gpus(network: Network) -> None:
    host = network.add_host("node")
    host.env |= build_environment(gpus=2)
    [result] = json.loads(host.run(RINGRIFT, "doctor", "gpu", "--json"))
    assert result["state"] == "ok", result
    assert "2 of 2 GPUs passed" in result["value"] and "positions/s" in result["value"]


@pytest.mark.parametrize("preset", get_args(Preset))
def test_every_architecture_trains_is_evaluated_and_plays(network: Network, preset: Preset) -> None:
    host = network.add_host("node")
    settings = {
        "EXTRA_NETWORKS": preset, "MIN_NEW_SAMPLES": 20, "MAX_REUSE": 1, "BATCH_SIZE": 16,
        "FULL_SIMULATIONS": 2, "CHEAP_SIMULATIONS": 2, "EVALUATION_SIMULATIONS": 2,
        "FULL_ROOT_MOVES": 2, "CHEAP_ROOT_MOVES": 2, "EVALUATION_SHARE": 1,
        "SELFPLAY_GAMES_PER_ITEM": 4, "PARALLEL_GAMES": 4, "GAMES_PER_SHARD": 4,
    }  # fmt: skip
    host.env |= {f"RINGRIFT_PIPELINE_{name}": str(value) for name, value in settings.items()}
    node = StandaloneNode(host, "laptop")

    def find_model(*, evaluated: bool):
        models = node.state().models.rows.values()
        return next((m for m in models if m.track == preset and (m.matches or not evaluated)), None)

    wait_for("it is trained", lambda: find_model(evaluated=False))
    limits = (f"pipeline.{name}_new_samples=1000000" for name in ("min", "max"))
    node.command("config", "set", *limits)
    model = wait_for("it is evaluated", lambda: find_model(evaluated=True), LEARNING_TIMEOUT_S)
    assert model.provenance.architecture == (TRUNKS | LOOKAHEAD_TRUNKS)[preset]
    assert find_preset(model.provenance.architecture) == preset

    def is_settled() -> bool:  # Otherwise another candidate could replace the new champion.
        state = node.state()
        return not state.models.with_verdict(CONFIG, None) and not state.work.live(
            CONFIG, "training"
        )

    wait_for("every candidate has a verdict", is_settled, LEARNING_TIMEOUT_S)
    node.command("promote", CONFIG, model.sha256)
    wait_for("it plays", lambda: model.sha256 in list_sources(node.state()), LEARNING_TIMEOUT_S)
    assert not [item for item in node.state().work.rows.values() if item.state == "failed"]
