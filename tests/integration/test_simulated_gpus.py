"""Real nodes, jobs and inference servers on simulated GPUs."""

import json

import pytest

from ringrift.wire.job import Preset
from tests.support.integration.architectures import (
    SMALL_PRESETS,
    assert_architecture_works,
)
from tests.support.integration.cluster import StandaloneNode
from tests.support.integration.hosts import RINGRIFT, Network, wait_for
from tests.support.simulated_gpu import build_environment


@pytest.mark.parametrize(
    ("fault", "gpus", "feature", "cause"),
    [
        ("graph_crash", 1, "graphs", "killed by SIGABRT"),
        ("wrong_bfloat16", 1, "bfloat16", "the logits differ"),
        ("nccl", 2, "multi_gpu", "DistBackendError"),
        ("wrong_gradients", 1, "training", "the gradients differ"),
    ],
)
def test_planted_fault_is_reported_and_work_continues(
    network: Network, fault: str, gpus: int, feature: str, cause: str
) -> None:
    host = network.add_host("node")
    host.env |= build_environment(gpus, [fault])
    node = StandaloneNode(host, "cuda")

    def find_problem() -> str | None:
        problems = json.loads(node.command("status", "--json"))["problems"]
        return next((each["because"] for each in problems if "gpu_" in each["kind"]), None)

    reason = wait_for("the fault is reported", find_problem)
    assert feature in reason and cause in reason
    wait_for("games are played", lambda: node.state().shards.rows)


def test_doctor_validates_and_benchmarks_two_gpus(network: Network) -> None:
    host = network.add_host("node")
    host.env |= build_environment(gpus=2)
    # A simulated GPU runs `v3` on the CPU, which takes 210 s on two slow, idle cores.
    [result] = json.loads(host.run(RINGRIFT, "doctor", "gpu", "--json", timeout_s=900))
    assert result["state"] == "ok", result
    assert "2 of 2 GPUs passed" in result["value"] and "positions/s" in result["value"]
    assert any("% busy" in note for note in result["notes"])


@pytest.mark.parametrize("preset", SMALL_PRESETS)
def test_small_architecture_trains_is_evaluated_and_plays(network: Network, preset: Preset) -> None:
    assert_architecture_works(network, preset)
