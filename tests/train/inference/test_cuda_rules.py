"""Streams, graph memory and precision, on a simulated CUDA device that follows PyTorch's rules."""

import logging
from functools import cache
from unittest.mock import Mock

import pytest
import torch

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.node.worker.check_job import run_stages, with_variables
from ringrift.node.worker.forkserver import SPAWN_COMMAND
from ringrift.train.base import cuda
from ringrift.train.base.nvml import GpuReading
from ringrift.train.check import gpu as gpu_check
from ringrift.train.check import stages
from ringrift.train.check.stages import run_stage
from ringrift.train.inference import autotune, forward
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.job import run_job
from ringrift.train.network import initial_network
from ringrift.train.network.inputs import packed_size
from ringrift.train.training import trainer
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.learner import Learner
from ringrift.wire.job import TrainingJob, TransferJob, Weights
from tests.support.paths import ROOT
from tests.support.simulated_gpu import build_environment
from tests.support.simulated_gpu.device import STREAM_POOL_SIZE, simulate_cuda

WIDTH = 256
ROW_BYTES = 4 * WIDTH


def multiply(inputs):
    hidden = inputs @ inputs.new_ones(inputs.shape[1], WIDTH)
    return hidden[:, 0], hidden[:, 1]


def build_network():
    return initial_network(Config("hex8", 2), 0, "v3", blocks=0, channels=16, outlook=False)


@pytest.mark.extended
def test_graph_keeps_its_workspace_when_the_stream_pool_wraps_around():
    with simulate_cuda():
        inputs = torch.ones(2, 2, device="cuda")
        for _ in range(STREAM_POOL_SIZE + 2):
            kept = cuda.capture_graph(multiply, inputs)
            cuda.capture_graph(multiply, inputs)  # Destroyed immediately, like an evicted model.
            torch.cuda.empty_cache()
            kept()
            torch.cuda.Stream()  # With an even stride, a warm-up could miss the capture stream.


@pytest.mark.extended
def test_graph_works_outside_inference_mode_after_a_capture_inside_it():
    with simulate_cuda():
        inputs = torch.ones(2, 2, device="cuda")
        with torch.inference_mode():
            cuda.capture_graph(multiply, inputs)
        assert cuda.capture_graph(multiply, inputs)()[0].tolist() == [2, 2]


@pytest.mark.extended
def test_rising_batch_sizes_reserve_only_the_memory_of_the_largest():
    with simulate_cuda() as device:
        forward = cuda.GraphedForward(multiply)
        for rows in cuda.GRAPH_BATCH_SIZES:
            forward(torch.ones(rows, 2, device="cuda"))
        assert device.count_reserved_bytes() < 1.01 * rows * ROW_BYTES


def test_small_gpu_splits_batches_instead_of_filling_its_memory():
    inputs = torch.rand(2000, 2)
    with simulate_cuda(memory_bytes=2048 * ROW_BYTES) as device:
        outputs, _ = cuda.GraphedForward(multiply)(inputs.to("cuda"))
        assert max(device.count_reserved_bytes(), device.peak_bytes) <= 512 * ROW_BYTES
        torch.testing.assert_close(outputs.cpu(), inputs.sum(1))


def start_job(_network):
    job = TransferJob("hex8_3p", "0" * 32, Weights("0" * 64, "missing"), "hex8_2p", "out")
    with pytest.raises(ValueError, match="cannot be read"):  # Every kind of job starts alike.
        run_job(job, None)


@pytest.mark.parametrize(
    "start",
    [
        start_job,
        lambda network: Learner(network, ProcessGroup(0, 1, torch.device("cuda")), "float32"),
    ],
    ids=["job", "training"],
)
def test_float32_products_use_tensor_cores(start):
    network = build_network()
    with simulate_cuda(capability=(8, 0)):
        start(network)
        inputs = torch.full((2, 2), 1 + 2**-12, device="cuda")
        assert float((inputs @ inputs)[0, 0]) == 2


@pytest.mark.parametrize(
    ("inaccurate_on", "precision"), [("noise", "bfloat16"), ("games", "float32")]
)
def test_precision_is_chosen_on_game_positions_and_logged(
    inaccurate_on, precision, monkeypatch, caplog
):
    def compute_outputs(_network, planes):
        # In a game, some plane is empty or constant. In noise, none is.
        is_game = bool((planes.amax((2, 3)) == planes.amin((2, 3))).any())
        is_wrong = planes.dtype == torch.bfloat16 and is_game == (inaccurate_on == "games")
        values = planes.new_full((len(planes), 2), 0.1 * is_wrong).float()
        return values, values

    monkeypatch.setattr(forward, "_compute_outputs", compute_outputs)
    monkeypatch.setattr(autotune, "_CHECK_BATCH_CUDA", 8)
    monkeypatch.setattr(autotune, "_is_faster", lambda *_: True)
    network = build_network()
    with simulate_cuda(), caplog.at_level(logging.INFO):
        assert Evaluator(network, "auto", "cuda", graphs=False).precision == precision
    assert f"uses {precision}" in caplog.text


def test_largest_graph_shrinks_if_other_processes_hold_the_memory():
    def capture(forward, inputs):
        if len(inputs) > 256:
            raise torch.OutOfMemoryError("CUDA out of memory")
        return cuda.capture_graph(forward, inputs)

    with simulate_cuda():
        outputs, _ = cuda.GraphedForward(multiply, capture)(torch.ones(600, 2, device="cuda"))
        assert outputs.cpu().tolist() == [2] * 600


def test_twelve_models_stay_within_the_limit_and_keep_their_own_results():
    kept = {}

    def capture(forward, inputs):
        replay = cuda.capture_graph(forward, inputs)
        storages = [tensor.untyped_storage() for tensor in (inputs, *replay())]
        kept.update({storage.data_ptr(): storage.nbytes() for storage in storages})
        return replay

    def add_and_sum(number):  # The sum also covers the padding.
        return lambda inputs: (inputs + number, inputs.sum().expand(len(inputs)))

    with simulate_cuda(memory_bytes=8 << 20) as device:
        models = [cuda.GraphedForward(add_and_sum(number), capture) for number in range(12)]
        for rows in (100, 4, 70):
            inputs = torch.ones(rows, 128, device="cuda")
            for number, (added, total) in enumerate([model(inputs) for model in models]):
                assert (added == 1 + number).all() and (total == inputs.numel()).all()
        assert sum(kept.values()) + device.count_reserved_bytes() <= cuda.get_graph_memory_limit()


def test_full_gpu_uses_a_larger_graph_and_captures_later(monkeypatch):
    sizes = []

    def capture(forward, inputs):
        sizes.append(len(inputs))
        if len(sizes) == 2:
            raise torch.OutOfMemoryError("CUDA out of memory")
        return cuda.capture_graph(forward, inputs)

    monkeypatch.setattr(cuda, "MEMORY_RETRY_BATCHES", 1)
    with simulate_cuda():
        forward = cuda.GraphedForward(multiply, capture, (4, 8))
        for attempted in ([8, 4], [8, 4], [8, 4, 4]):
            assert forward(torch.ones(3, 2, device="cuda"))[0].tolist() == [2] * 3
            assert sizes == attempted


@pytest.mark.parametrize(("free_gb", "limit_gb"), [(8, 6), (5, 3), (1, 0.5)])
def test_training_job_leaves_room_for_inference(free_gb, limit_gb, monkeypatch):
    monkeypatch.setattr(trainer, "train_model", lambda *_: None)
    with simulate_cuda() as device, monkeypatch.context() as patch:
        patch.setattr(torch.cuda, "mem_get_info", lambda: (free_gb << 30, 8 << 30))
        run_job(TrainingJob("hex8_2p", "7" * 32, "out", (), new_rows=1), Mock())
    assert 8 * device.memory_fraction == limit_gb


@pytest.mark.parametrize(("name", "limit_gb"), [("NVIDIA GH200 480GB", 4), ("NVIDIA H100", 0.5)])
def test_file_cache_of_a_gh200_does_not_limit_training(name, limit_gb, monkeypatch):
    gpus = [GpuReading("other", id="GPU-a"), GpuReading(name, id="GPU-b", process_bytes=2 << 30)]
    monkeypatch.setattr(cuda, "query_gpus", lambda: gpus)
    with simulate_cuda() as device, monkeypatch.context() as patch:
        patch.setenv("CUDA_VISIBLE_DEVICES", "GPU-b")
        patch.setattr(torch.cuda, "mem_get_info", lambda: (1 << 30, 8 << 30))
        cuda.limit_training_memory()
    assert 8 * device.memory_fraction == limit_gb


def warm_up_on_new_streams(monkeypatch):
    get_capture_stream = cache(lambda: torch.cuda.Stream())
    monkeypatch.setattr(
        cuda, "_create_streams", lambda: (torch.cuda.Stream(), get_capture_stream())
    )


def capture_in_rising_order(monkeypatch):
    monkeypatch.setattr(cuda.GraphedForward, "_capture_largest", lambda *_: None)


def ignore_the_memory_size(monkeypatch):
    monkeypatch.setattr(cuda, "_measure_max_rows", lambda *_: float("inf"))


def leave_tf32_off(monkeypatch):
    monkeypatch.setattr(stages, "enable_tf32", lambda: None)


def check_precision_on_noise(monkeypatch):
    def draw_noise(network, _device):
        return autotune.draw_random_inputs(512, packed_size(tables_for(network.lookahead.config)))

    monkeypatch.setattr(autotune, "_build_check_inputs", draw_noise)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("stage", "plant_fault", "error"),
    [
        ("graphs", warm_up_on_new_streams, "workspace has been freed"),
        ("graph_memory", capture_in_rising_order, "CUDA graphs reserved"),
        ("graph_memory", ignore_the_memory_size, "CUDA graphs reserved"),
        ("precision", leave_tf32_off, "TF32"),
        ("precision", check_precision_on_noise, "built-in model"),
    ],
)
def test_doctor_stage_detects_a_broken_rule(stage, plant_fault, error, monkeypatch):
    monkeypatch.setattr(gpu_check, "_MODEL_SWAPS", -1)  # Skips the models, which are slow.
    with simulate_cuda(capability=(8, 0)):
        assert run_stage(stage, run_job).error == ""
    plant_fault(monkeypatch)
    with simulate_cuda(capability=(8, 0)):
        assert error in run_stage(stage, run_job).error


@pytest.mark.extended
@pytest.mark.parametrize("faults", [[], ["exclusive_process"]])
async def test_doctor_stage_detects_exclusive_process_mode(faults, tmp_path):
    variables = build_environment(faults=faults)
    variables["PYTHONPATH"] += f":{ROOT}"
    variables |= {"CUDA_VISIBLE_DEVICES": "0", "SIMULATED_GPU_LOCKS": str(tmp_path)}
    [result] = await run_stages(
        with_variables(SPAWN_COMMAND, variables), ["sharing"], tmp_path, "0"
    )
    if faults:
        assert "second process cannot" in result.error
    else:
        assert result.error == ""


@pytest.mark.extended
def test_doctor_times_every_hex_convolution():
    with simulate_cuda():
        result = run_stage("hex_speed", run_job)
    assert result.error == "" and set(result.seconds) == {"rows", "cells", "grid"}
    assert all(seconds > 0 for seconds in result.seconds.values())
