"""The real evaluator, inference server and trainer on a simulated CUDA device."""

import gc
import os
import socket
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace

import msgspec
import numpy as np
import pytest
import torch

from ringrift.engine.config import Config
from ringrift.train.base import cuda
from ringrift.train.check import gpu as gpu_check
from ringrift.train.check.stages import run_stage
from ringrift.train.data.batches import PolicyTargets
from ringrift.train.inference import autotune, forward
from ringrift.train.inference.conversion import upgrade_lookahead
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.serving.batching import BatchingPolicy
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.inference.serving.memory import Hello
from ringrift.train.inference.serving.server import InferenceServer
from ringrift.train.job import run_job
from ringrift.train.network import initial_network
from ringrift.train.network.lookahead import Lookahead
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.train.training.distributed import local_group
from ringrift.train.training.trainer import TrainingContext, train_model
from ringrift.train.training.validation import sample_positions
from ringrift.wire.job import TrainingJob, Weights
from tests.support import tactics
from tests.support.simulated_gpu.device import simulate_cuda

CASES = [("hex8_2p", "v3", False), ("square8_3p", "v3", True), ("hex8_4p", "v5-heavy", True)]


@pytest.fixture(autouse=True)
def _small_batches(monkeypatch):
    monkeypatch.setattr(cuda.GraphedForward.__init__, "__defaults__", (cuda.capture_graph, (4, 8)))
    monkeypatch.setattr(cuda, "_WARMUP_RUNS", 1)
    monkeypatch.setattr(autotune, "_CHECK_BATCH_CUDA", 4)
    monkeypatch.setattr(autotune, "_is_faster", lambda *_: True)


def build_network(config="hex8_2p", preset="v3", lookahead=True, seed=0, blocks=3):
    attention = {"attention": 1} if preset.startswith("v5") else {}
    return initial_network(
        Config.parse(config), seed, preset, blocks=blocks, channels=16, outlook=lookahead,
        owner=True, eliminations=True, **attention,
    )  # fmt: skip


def positions(config, rows):
    return sample_positions(Config.parse(config))[:rows].numpy()


@pytest.mark.extended
@pytest.mark.parametrize(("config", "preset", "lookahead"), CASES)
@pytest.mark.parametrize("precision", ["float32", "bfloat16"])
def test_inference_matches_the_cpu(config, preset, lookahead, precision):
    network, planes = build_network(config, preset, lookahead), positions(config, 9)
    with torch.inference_mode():
        expected = network.eval()(torch.as_tensor(planes)).policy.numpy()
    with simulate_cuda() as device:
        on_gpu = Evaluator(network, precision, "cuda")
        for rows in (3, 4, 7, 9):
            tolerance = 1e-4 if precision == "float32" else 0.2
            logits, _ = on_gpu.evaluate(planes[:rows])
            np.testing.assert_allclose(logits, expected[:rows], atol=tolerance)
    assert not device.pageable


def serve(networks, run_clients, tmp_path, *, precision="float32", refuse_pinning=False):
    """Serve `networks` by seed while a thread runs `run_clients(connect, device)`."""
    path, (parent, ours) = tmp_path / "socket", os.pipe()

    def connect(seed, packed=True, weights=None):
        return SharedEvaluator(path, Hello("hex8_2p", 4, weights, seed, packed))

    def run(device):
        try:
            run_clients(connect, device)
        finally:
            os.close(ours)

    def load(hello):
        return Evaluator(networks[hello.seed % len(networks)], precision, "cuda")

    with socket.socket(socket.AF_UNIX) as listener, ThreadPoolExecutor() as pool:
        listener.bind(str(path))
        listener.listen()
        with simulate_cuda() as device:
            device.refuse_pinning = refuse_pinning
            clients = pool.submit(run, device)
            server = InferenceServer(load, time.monotonic, BatchingPolicy(), cuda.pin_memory)
            server.serve(listener, parent, 60)
    os.close(parent)
    clients.result()
    return device


@pytest.mark.extended
@pytest.mark.parametrize("refuse_pinning", [False, True])
def test_server_uses_features_from_its_clients(tmp_path, monkeypatch, refuse_pinning):
    network, planes = build_network(), positions("hex8_2p", 7)
    expected = Evaluator(network, "float32", "cpu").evaluate(planes)[0]
    monkeypatch.setattr(forward, "pack_inputs", lambda *_: pytest.fail("packed by the server"))
    monkeypatch.setattr(Lookahead, "forward", lambda *_: pytest.fail("computed by the network"))

    def run_client(connect, _device):
        client = connect(0)
        np.testing.assert_allclose(client.evaluate(planes)[0], expected, atol=1e-4)
        client.close()

    device = serve([network], run_client, tmp_path, refuse_pinning=refuse_pinning)
    assert bool(device.pageable) == refuse_pinning


@pytest.mark.extended
@pytest.mark.parametrize("swaps", [8, pytest.param(200, marks=pytest.mark.slow)])
def test_model_swaps_never_replay_freed_memory_and_keep_few_graphs(tmp_path, swaps):
    networks = [build_network(seed=seed, blocks=0) for seed in range(3)]
    planes = positions("hex8_2p", 3)
    expected = [Evaluator(each, "float32", "cpu").evaluate(planes)[0] for each in networks]
    live_graphs = []

    def swap_models(connect, device):
        previous = connect(0)
        for seed in range(1, 1 + swaps):
            current = connect(seed)
            for client, number in ((current, seed), (previous, seed - 1)):
                logits = client.evaluate(planes)[0]
                np.testing.assert_allclose(logits, expected[number % 3], atol=0.1)
            live_graphs.append(len(device.graphs))
            previous.close()
            previous = current
        previous.close()

    gc.disable()  # Graphs must be freed as soon as their model is evicted.
    try:
        serve(networks, swap_models, tmp_path, precision="auto")
    finally:
        gc.enable()
    assert len(live_graphs) == swaps
    assert max(live_graphs) <= 5


def test_graphs_without_a_shared_pool_replay_freed_memory(monkeypatch):
    network = build_network(blocks=0)
    with simulate_cuda():
        monkeypatch.setattr(cuda, "_create_graph_pool", lambda: (None, None))
        on_gpu = Evaluator(network, "auto", "cuda")
        with pytest.raises(RuntimeError, match="workspace has been freed"):
            on_gpu.evaluate(positions("hex8_2p", 4))


def build_job(make_shard, folder, config="hex8_2p", preset="v3", lookahead=True, steps=2):
    shard, network = make_shard(folder, config), build_network(config, preset, lookahead)
    info = WeightsInfo(config=config, architecture=network.architecture, parent=None, run_id="")
    saved = save_weights(folder, network, info)
    return TrainingJob(
        config=config,
        run_id="7" * 32,
        out_dir=str(folder / "out"),
        checkpoint_dir=str(folder / "checkpoints"),
        shards=(Weights(shard.sha256, str(shard.path)),),
        new_rows=4 * steps,
        batch_size=16,
        threads=3,
        parent=Weights(saved.sha256, str(saved.path)),
        precision="auto" if config == "hex8_2p" else "float32",  # CPUs emulate bfloat16 slowly.
    )


def train(job, stop=lambda: False, **options):
    return train_model(job, TrainingContext(lambda _: None, stop, **options))


@pytest.mark.extended
@pytest.mark.parametrize(("config", "preset", "lookahead"), CASES)
def test_training_saves_and_resumes(make_shard, tmp_path, config, preset, lookahead):
    job = build_job(make_shard, tmp_path, config, preset, lookahead)
    with simulate_cuda() as device:
        first = train(job)
        parent = Weights(first.sha256, first.path)
        state = Weights(first.state_sha256, first.state_path)
        second = train(msgspec.structs.replace(job, parent=parent, parent_state=state))
    assert first.parameters_changed and second.parameters_changed
    assert not device.pageable


@pytest.mark.extended
@pytest.mark.parametrize("ranks", [1, 2])
def test_training_step_makes_at_most_three_host_syncs(make_shard, tmp_path, ranks):
    job, counts = build_job(make_shard, tmp_path, steps=4), []
    with simulate_cuda() as device, local_group(tmp_path, rank=0, size=1) as group:

        def count_syncs():
            counts.append(device.syncs.copy())
            return False

        # A group of one process that reports two ranks runs the multi-GPU code.
        train(job, count_syncs, group=replace(group, size=ranks))
    last_step = counts[-1] - counts[-2]
    assert 0 < last_step.total() <= 3, last_step
    assert (device.collectives.total() > 1) == (ranks > 1)


@pytest.mark.extended
def test_simulation_detects_a_missing_upload(make_shard, tmp_path, monkeypatch):
    monkeypatch.setattr(PolicyTargets, "to", lambda self, _device: self)
    job = build_job(make_shard, tmp_path)
    with simulate_cuda(), pytest.raises(RuntimeError, match="both cuda and cpu"):
        train(job)


def test_simulation_detects_a_sync_during_capture(monkeypatch):
    monkeypatch.setattr(forward, "utilities", lambda out: out.wins * float(out.wins.sum()))
    network = build_network(blocks=0)
    with simulate_cuda(), pytest.raises(RuntimeError, match="during graph capture"):
        Evaluator(network, "float32", "cuda").evaluate(positions("hex8_2p", 4))


def test_simulation_detects_a_missing_wait():
    with simulate_cuda():
        assert torch.ones(2, device="cuda").to("cpu", non_blocking=True).isnan().all()


@pytest.mark.extended
@pytest.mark.parametrize(
    ("fault", "stage"),
    [
        ("wrong_results", "inference"),
        ("wrong_gradients", "training"),
        ("wrong_bfloat16", "bfloat16"),
        ("stale_graphs", "graphs"),
    ],
)
def test_self_test_stage_detects_its_fault(fault, stage, monkeypatch):
    monkeypatch.setattr(gpu_check, "_SAMPLES", 6)
    with simulate_cuda():
        assert run_stage(stage, run_job).error == ""
    with simulate_cuda([fault]):
        assert "differ from the CPU" in run_stage(stage, run_job).error


@pytest.mark.extended
def test_client_computes_the_models_version_of_the_features(tmp_path):
    network, planes = upgrade_lookahead(build_network(), 2), tactics.encode(tactics.LONG_CHAIN)
    info = WeightsInfo(config="hex8_2p", architecture=network.architecture, parent=None, run_id="")
    file = save_weights(tmp_path, network, info)
    expected = Evaluator(network, "float32", "cpu").evaluate(planes)[0]

    def run_client(connect, _device):
        client = connect(0, weights=Weights(file.sha256, str(file.path)))
        np.testing.assert_allclose(client.evaluate(planes)[0], expected, atol=1e-5)
        client.close()

    serve([network], run_client, tmp_path)
