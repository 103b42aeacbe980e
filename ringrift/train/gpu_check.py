"""Compare a GPU's results with the CPU's: `python -m ringrift.train.gpu_check STAGE...`.

The process prints one `StageResult` per stage. It exits after the first failure, because a CUDA
error can leave the device unusable for the rest of the process, and when its stdin closes. Inputs
are random, so no game kernel has to be compiled, except for the diagnostic stage `precision`.
"""

import copy
import gc
import os
import sys
import threading
import time
import traceback
from collections.abc import Callable, Sequence
from typing import Final, cast

import msgspec
import torch
from torch import Tensor

from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train import gpu_diagnostics
from ringrift.train.base.cuda import capture_graph
from ringrift.train.base.process import limit_cpu_usage
from ringrift.train.data.batches import Batch, PolicyTargets
from ringrift.train.inference.evaluator import Evaluator, has_native_bfloat16
from ringrift.train.network import Network, initial_network
from ringrift.train.network.inputs import packed_size
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.learner import Learner, Precision
from ringrift.train.training.multi_gpu import open_process_group
from ringrift.wire.gpu_check import Stage, StageResult
from ringrift.wire.presets import PARAMETERS

_CONFIGS: Final = (Config("hex8", 2), Config("square8", 3))
"""Hexagonal and square boards use different convolutions."""
_MAX_OUTPUT_ERROR: Final[dict[Precision, float]] = {"float32": 0.02, "bfloat16": 0.15}
_MAX_GRADIENT_ERROR: Final[dict[Precision, float]] = {"float32": 0.1, "bfloat16": 0.5}
"""Relative errors. The float32 limits allow for TF32, which has a 10-bit mantissa."""
_SAMPLES, _CHOICES = 16, 8
_MODEL_SWAPS = 2
_STREAM_POOL_SIZE = 32
_SPEED_BATCH_SIZES: Final = (8, 64, 512, 2048)
_MAX_SPEED_BATCH_S = 0.05
_CPU: Final = ProcessGroup(0, 1, torch.device("cpu"))


class MismatchError(ValueError):
    """The GPU's result differs from the CPU's by more than rounding can explain."""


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
    error = float((actual - expected).square().sum().sqrt() / expected.square().sum().sqrt())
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


def _measure_flops(precision: Precision) -> float:
    """Return the best inference speed of `v3` in eager mode, including transfers."""
    config = _CONFIGS[0]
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


_CHECKS: Final[dict[Stage, Callable[[], None]]] = {
    "inference": _check_inference,
    "training": _check_training,
    "bfloat16": _check_bfloat16,
    "graphs": _check_graphs,
    "multi_gpu": _check_multi_gpu,
    "precision": gpu_diagnostics.check_precision,
    "graph_memory": gpu_diagnostics.check_graph_memory,
    "sharing": gpu_diagnostics.check_sharing,
}


def run_stage(stage: Stage, *, bfloat16: bool = False) -> StageResult:
    """Run one stage. `bfloat16` is whether the `speed` stage may use that precision."""
    try:
        if stage == "speed":
            rounds = bfloat16 and has_native_bfloat16(torch.device("cuda"))
            return StageResult(stage, flops=_measure_flops("bfloat16" if rounds else "float32"))
        _CHECKS[stage]()
    except Exception as error:  # noqa: BLE001  # any failure disables the feature
        traceback.print_exc()
        message = next(iter(str(error).strip().splitlines()), "")
        is_expected = isinstance(error, ValueError) and message
        return StageResult(stage, message if is_expected else f"{type(error).__name__}: {message}")
    return StageResult(stage)


def _exit_with_parent() -> None:
    while os.read(0, 4096):
        pass
    os._exit(1)


def main(stages: Sequence[Stage]) -> int:
    """Run the stages until one fails, and return the exit status."""
    limit_cpu_usage(threads=1)
    torch.set_num_threads(1)
    threading.Thread(target=_exit_with_parent, daemon=True).start()
    output = os.dup(1)
    os.dup2(2, 1)  # NCCL logs to stdout.
    for stage in stages:
        result = run_stage(stage, bfloat16="bfloat16" in stages)
        os.write(output, msgspec.json.encode(result) + b"\n")
        if result.error:
            return 1
    return 0


if __name__ == "__main__":
    os._exit(main(cast(list[Stage], sys.argv[1:])))
