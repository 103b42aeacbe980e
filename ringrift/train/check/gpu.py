"""The stages that compare a GPU's results with the CPU's.

Except in the stage `server`, inputs are random, so no game kernel has to be compiled.
"""

import copy
import gc
import time
from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Final

import torch
from msgspec.structs import replace
from torch import Tensor

from ringrift.builtin import ladder
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.base.cuda import capture_graph
from ringrift.train.check import gpu_diagnostics
from ringrift.train.check.answers import MismatchError, compare_answers, measure_error, read_answers
from ringrift.train.check.workloads import describe_outputs
from ringrift.train.data.batches import Batch, PolicyTargets
from ringrift.train.data.positions import generate_positions
from ringrift.train.inference.autotune import has_native_bfloat16
from ringrift.train.inference.backend import open_inference_backend
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.inference.serving.client import SharedEvaluator
from ringrift.train.network import Network, initial_network
from ringrift.train.network.inputs import packed_size
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.learner import Learner, Precision
from ringrift.train.training.multi_gpu import open_process_group
from ringrift.wire.check import Stage
from ringrift.wire.job import Weights
from ringrift.wire.presets import PARAMETERS

_CONFIGS: Final = (Config("hex8", 2), Config("square8", 3))
"""Hexagonal and square boards use different convolutions."""
_MAX_OUTPUT_ERROR: Final[dict[Precision, float]] = {"float32": 0.02, "bfloat16": 0.15}
_MAX_GRADIENT_ERROR: Final[dict[Precision, float]] = {"float32": 0.1, "bfloat16": 0.5}
"""Relative errors. The float32 limits allow for TF32, which has a 10-bit mantissa."""
_SAMPLES, _CHOICES = 16, 8
_GPU_PRESET = "v3"
_SERVER_POSITIONS = 4
"""The CPU computes them too, at 0.8 GFLOP each."""
_MODEL_SWAPS = 2
_STREAM_POOL_SIZE = 32
_SPEED_BATCH_SIZES: Final = (8, 64, 512, 2048)
_MAX_SPEED_BATCH_S = 0.05
_CPU: Final = ProcessGroup(0, 1, torch.device("cpu"))


def _build_network(config: Config, seed: int = 0) -> Network:
    """Return a small network with every kind of layer, and with no output that is always 0."""
    sizes = {"blocks": 1, "channels": 16, "squeeze": 4, "pooling_every": 1, "attention": 1}
    network = initial_network(
        config, seed, "v5-heavy", outlook=True, owner=True, eliminations=True, **sizes
    )
    generator = torch.Generator().manual_seed(seed)
    with torch.no_grad():
        for parameter in network.parameters():
            parameter.add_(0.02 * torch.randn(parameter.shape, generator=generator))
    return network


def _build_inputs(config: Config, rows: int) -> Tensor:
    generator = torch.Generator().manual_seed(rows)
    return (torch.rand(rows, packed_size(tables_for(config)), generator=generator) < 0.2).float()


def _build_batch(config: Config, size: int = _SAMPLES, rank: int = 0, ranks: int = 1) -> Batch:
    """Return one rank's share of a batch with fixed, arbitrary targets."""
    t, samples = tables_for(config), torch.arange(rank, size, ranks)
    winners = torch.eye(t.players)[samples % t.players]
    policy = PolicyTargets(
        rows=torch.arange(len(samples)),
        actions=int(t.grid[0]) + torch.arange(_CHOICES).repeat(len(samples), 1),
        legal=torch.ones(len(samples), _CHOICES, dtype=torch.bool),
        policy=torch.eye(_CHOICES)[samples % _CHOICES],
        weight=torch.ones(len(samples)),
    )
    return Batch(
        planes=_build_inputs(config, size)[samples],
        policy=policy,
        wins=winners,
        ranks=winners[:, None].repeat(1, t.players, 1),
        owner=(samples[:, None] + torch.arange(t.cells)) % (t.players + 1),
        eliminations=winners / 2,
    )


def _compare(what: str, actual: Tensor, expected: Tensor, limit: float) -> None:
    error = measure_error(actual.numpy(), expected.numpy())
    if not error <= limit:
        raise MismatchError(f"{what} differ from the CPU's by {error:.0%} (limit {limit:.0%})")


def _compare_outputs(
    evaluator: Evaluator, network: Network, config: Config, precision: Precision, rows: int
) -> None:
    inputs = _build_inputs(config, rows).numpy()
    expected = Evaluator(network, "float32", "cpu").evaluate(inputs)
    for name, *outputs in zip(
        ("logits", "values"), evaluator.evaluate(inputs), expected, strict=True
    ):
        actual, wanted = map(torch.as_tensor, outputs)
        _compare(f"the {name}", actual, wanted, _MAX_OUTPUT_ERROR[precision])


def _check_inference(precision: Precision = "float32") -> None:
    for config in _CONFIGS:
        network = _build_network(config)
        evaluator = Evaluator(network, precision, "cuda", graphs=False)
        _compare_outputs(evaluator, network, config, precision, _SAMPLES)


def _check_server() -> None:
    """Check a trained model on the GPU, and the GPU preset through the inference server."""
    config = Config.parse(ladder.MODEL_CONFIG)
    _, anchor = load_weights(ladder.MODEL_PATH, config, ladder.MODEL_SHA256)
    outputs = describe_outputs(Evaluator(anchor, "float32", "cuda", graphs=False), config.name)
    limit = _MAX_OUTPUT_ERROR["float32"]
    stored = [replace(answer, tolerance=limit) for answer in read_answers()["network"].answers]
    compare_answers(list(outputs), stored)

    network = _build_preset(config)
    planes = generate_positions(config, _SERVER_POSITIONS).numpy()
    expected = Evaluator(network, "float32", "cpu").evaluate(planes)
    info = WeightsInfo(
        config=config.name,
        architecture=network.architecture,
        parent=None,
        run_id="0" * 32,
        budget="",
    )
    with (
        TemporaryDirectory(prefix="ringrift-", dir=Path.cwd()) as directory,
        open_inference_backend(config.name) as make_evaluator,
    ):
        file = save_weights(Path(directory), network, info)
        evaluator = make_evaluator(Weights(file.sha256, str(file.path)), 0, _SERVER_POSITIONS)
        if not isinstance(evaluator, SharedEvaluator):
            raise ValueError("the inference server is unavailable")
        served = evaluator.evaluate(planes)
    for name, *pair in zip(("logits", "values"), served, expected, strict=True):
        actual, wanted = map(torch.as_tensor, pair)
        # The server chooses the precision.
        _compare(f"the server's {name}", actual, wanted, _MAX_OUTPUT_ERROR["bfloat16"])


def _build_preset(config: Config) -> Network:
    """Return the network that GPUs train, with small values where its weights start at 0."""
    network = initial_network(config, 0, _GPU_PRESET, outlook=True)
    generator = torch.Generator().manual_seed(0)
    with torch.no_grad():
        for parameter in network.parameters():
            if not parameter.any():
                parameter.add_(0.02 * torch.randn(parameter.shape, generator=generator))
    return network


def _train_step(
    network: Network, batch: Batch, group: ProcessGroup, precision: Precision
) -> Tensor:
    """Run one training step on a copy of `network`, and return its gradient."""
    learner = Learner(copy.deepcopy(network), group, precision)
    learner.forward_backward([batch.to(group.device)], learning=True)
    parameters = list(learner.network.parameters())
    gradient = torch.cat([p.grad.flatten() for p in parameters if p.grad is not None]).cpu()
    if not learner.step(1e-3, _SAMPLES) or not all(p.isfinite().all() for p in parameters):
        raise MismatchError("the weights are not finite after one training step")
    return gradient


def _check_training(precision: Precision = "float32") -> None:
    gpu = ProcessGroup(0, 1, torch.device("cuda"))
    for config in _CONFIGS:
        network, batch = _build_network(config), _build_batch(config)
        expected = _train_step(network, batch, _CPU, "float32")
        actual = _train_step(network, batch, gpu, precision)
        _compare("the gradients", actual, expected, _MAX_GRADIENT_ERROR[precision])


def _check_bfloat16() -> None:
    if has_native_bfloat16(torch.device("cuda")):
        _check_inference("bfloat16")
        _check_training("bfloat16")


def _check_graphs() -> None:
    """Replay a model's graphs after other models' graphs have been captured and destroyed."""
    config, previous = _CONFIGS[0], None
    for seed in range(1 + _MODEL_SWAPS):
        network = _build_network(config, seed)
        current = Evaluator(network, "float32", "cuda"), network
        _compare_outputs(*current, config, "float32", _SAMPLES)
        if previous is not None:
            _compare_outputs(*previous, config, "float32", _SAMPLES + 1)
        previous = current
        gc.collect()
        torch.cuda.empty_cache()
        _compare_outputs(*current, config, "float32", _SAMPLES - 1)
    _check_graph_workspace()


def _check_graph_workspace() -> None:
    """Replay graphs after others were destroyed, until PyTorch has reused each of its streams."""
    # cuBLAS uses its workspace to split a long inner dimension.
    inputs = torch.ones(16, 8192, device="cuda")

    def multiply(matrix: Tensor) -> tuple[Tensor, Tensor]:
        return matrix @ matrix.T, matrix

    expected = multiply(inputs.cpu())[0]
    for _ in range(_STREAM_POOL_SIZE + 2):
        replay = capture_graph(multiply, inputs)
        capture_graph(multiply, inputs)
        torch.cuda.empty_cache()
        _compare("the products", replay()[0].cpu(), expected, _MAX_OUTPUT_ERROR["float32"])
        torch.cuda.Stream()  # An odd number of streams per round reaches every stream of the pool.


def _check_multi_gpu() -> None:
    config = _CONFIGS[0]
    network = _build_network(config)
    with open_process_group() as group:
        size = _SAMPLES * group.size
        share = _build_batch(config, size, group.rank, group.size)
        actual = _train_step(network, share, group, "float32")
    expected = _train_step(network, _build_batch(config, size), _CPU, "float32")
    _compare("the combined gradients", actual, expected, _MAX_GRADIENT_ERROR["float32"])


def measure_flops(*, bfloat16: bool) -> float:
    """Return the best inference speed of `v3` in eager mode, including transfers."""
    config = _CONFIGS[0]
    rounds = bfloat16 and has_native_bfloat16(torch.device("cuda"))
    precision: Precision = "bfloat16" if rounds else "float32"
    evaluator = Evaluator(
        initial_network(config, 0, "v3", outlook=True), precision, "cuda", graphs=False
    )
    best = 0.0
    for rows in _SPEED_BATCH_SIZES:
        inputs, wanted = [_build_inputs(config, rows).pin_memory()], torch.arange(rows)
        evaluator.start(inputs, wanted)()
        started = time.perf_counter()
        evaluator.start(inputs, wanted)()
        seconds = time.perf_counter() - started
        best = max(best, rows / seconds)
        if seconds > _MAX_SPEED_BATCH_S:
            break
    return best * 2 * PARAMETERS["v3"] * tables_for(config).cells


CHECKS: Final[dict[Stage, Callable[[], None]]] = {
    "inference": _check_inference,
    "training": _check_training,
    "server": _check_server,
    "bfloat16": _check_bfloat16,
    "graphs": _check_graphs,
    "multi_gpu": _check_multi_gpu,
    "precision": gpu_diagnostics.check_precision,
    "graph_memory": gpu_diagnostics.check_graph_memory,
    "sharing": gpu_diagnostics.check_sharing,
}
