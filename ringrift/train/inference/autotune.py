"""Choose the fastest forward pass and precision for a model and a device.

Small networks on one CPU thread use fused kernels, unless a startup benchmark finds PyTorch much
faster. They run in 8 bits if that is accurate for the model. Elsewhere, bfloat16 is used if it is
both faster on the device and accurate for the model.
"""

import logging
import time
from functools import partial
from typing import Any, Literal, cast

import llvmlite.binding as llvm
import numpy as np
import torch
from torch import Tensor

from ringrift.train.base.torch_state import default_torch_modes
from ringrift.train.cpu.folding import can_pack, fold_batch_norm, pack_weights
from ringrift.train.cpu.fused import FusedNetwork, can_fuse
from ringrift.train.cpu.hex_winograd import use_winograd
from ringrift.train.inference.check_inputs import build_check_planes, draw_random_inputs
from ringrift.train.inference.cpu_layers import optimize_for_cpu
from ringrift.train.inference.forward import Forward, FusedBackend, TorchBackend
from ringrift.train.inference.quantization import fuse_in_best_precision
from ringrift.train.network import Network
from ringrift.train.network.inputs import pack_inputs

Precision = Literal["auto", "float32", "bfloat16", "int8"]

_LOG = logging.getLogger(__name__)
MAX_BFLOAT16_ERROR = 0.02
_CHECK_BATCH = 32
_CHECK_BATCH_CUDA = 512
_USUAL_CHOICES = 45
_CHECK_ROUNDS = 20
_MIN_CHECK_ROUNDS = 3
_CLEAR_RATIO = 1.5
_CHECK_SECONDS = 0.5
_MIN_TORCH_SPEEDUP = 1.25
"""Minimum speedup at which PyTorch is preferred to the fused kernels.

The margin prevents timing noise from changing the backend, so seeded games stay reproducible.
"""


def has_native_bfloat16(device: torch.device) -> bool:
    """Return whether the device supports bfloat16 without slow emulation."""
    if device.type == "cuda":
        return torch.cuda.is_bf16_supported(including_emulation=False)
    features = cast(Any, llvm).get_host_cpu_features()
    return device.type == "cpu" and bool(features.get("avx512bf16") or features.get("amx-bf16"))


@default_torch_modes()
def select_backend(
    network: Network, device: torch.device, precision: Precision, graphs: bool = True
) -> TorchBackend | FusedBackend:
    """Return the fastest backend for the device and requested precision."""
    fuses = device.type == "cpu" and precision != "bfloat16" and can_fuse(network.architecture)
    # Random inputs cannot benchmark lookahead features.
    if precision == "int8" or (fuses and network.architecture.outlook):
        return _create_fused_backend(network, precision)
    backend = _create_torch_backend(network, device, precision, graphs)
    if not fuses or torch.get_num_threads() > 1:
        return backend
    fused = _create_fused_backend(network, precision)
    a = network.architecture
    planes = draw_random_inputs(_CHECK_BATCH, a.planes, a.height, a.width)
    as_searched = partial(fused, wanted=np.arange(_CHECK_BATCH * _USUAL_CHOICES))
    return backend if _is_faster(backend, as_searched, planes, _MIN_TORCH_SPEEDUP) else fused


def _create_fused_backend(network: Network, precision: Precision) -> FusedBackend:
    folded = fold_batch_norm(network)
    if precision == "auto":
        return FusedBackend(fuse_in_best_precision(folded))
    return FusedBackend(FusedNetwork(folded, quantized=precision == "int8"))


def _create_torch_backend(
    network: Network, device: torch.device, precision: Precision, graphs: bool = True
) -> TorchBackend:
    """Create a PyTorch backend, using bfloat16 if it is requested or beneficial."""
    folded = fold_batch_norm(network)
    if device.type == "cpu":
        folded = use_winograd(optimize_for_cpu(folded))
    exact = TorchBackend(folded, torch.float32, device, graphs)
    if precision == "float32" or (precision == "auto" and not has_native_bfloat16(device)):
        return exact
    rounded = fold_batch_norm(network, torch.bfloat16)
    if device.type == "cpu" and can_pack():
        rounded = pack_weights(rounded)
    backend = TorchBackend(rounded, torch.bfloat16, device, graphs)
    return (
        backend
        if precision == "bfloat16" or _should_use_bfloat16(network, exact, backend)
        else exact
    )


def _build_check_inputs(network: Network, device: torch.device) -> Tensor:
    # On a GPU, small batches take the same time at any precision.
    count = _CHECK_BATCH_CUDA if device.type == "cuda" else _CHECK_BATCH
    planes = build_check_planes(network.architecture, count)
    if network.lookahead is None:
        return planes
    return torch.as_tensor(pack_inputs(network.lookahead.new_scratch(), planes.numpy()))


def _measure_error(exact: Forward, rounded: Forward, planes: Tensor) -> float:
    """Return the 99th percentile of each position's largest change.

    This compares the utilities and a policy over a typical number of legal actions.
    """
    logits, values = exact(planes)
    other_logits, other_values = rounded(planes)
    legal = slice(None, None, max(1, logits.shape[1] // _USUAL_CHOICES))
    policy = torch.softmax(logits[:, legal], 1)
    other_policy = torch.softmax(other_logits[:, legal], 1)
    changes = torch.cat([policy - other_policy, values - other_values], 1).abs()
    # The maximum grows with the number of positions, and good models exceed the limit on 1 in 512.
    return float(changes.amax(1).quantile(0.99))


def measure_bfloat16_error(network: Network, device: torch.device) -> float:
    """Return the error that the precision "auto" compares with `MAX_BFLOAT16_ERROR`."""
    exact = _create_torch_backend(network, device, "float32", graphs=False)
    rounded = _create_torch_backend(network, device, "bfloat16", graphs=False)
    return _measure_error(exact, rounded, _build_check_inputs(network, device))


def _should_use_bfloat16(network: Network, exact: TorchBackend, rounded: TorchBackend) -> bool:
    """Return whether bfloat16 is faster and accurate enough on game positions."""
    planes = _build_check_inputs(network, exact.device)
    error = _measure_error(exact, rounded, planes)
    if error <= MAX_BFLOAT16_ERROR:
        return _is_faster(rounded, exact, planes)
    if exact.device.type == "cuda":
        _LOG.warning(
            "bfloat16 changes this model's outputs by %.3f (limit %g), so it runs in float32, "
            "which is slower.",
            error,
            MAX_BFLOAT16_ERROR,
        )
    return False


def _is_faster(one: TorchBackend, other: Forward, planes: Tensor, min_speedup: float = 1.0) -> bool:
    """Return whether backend `one` is more than `min_speedup` times as fast as `other`.

    Runs are interleaved and only the best times are compared, which is robust to load spikes.
    """
    # Use CPU time, because wall time on a busy machine includes other processes.
    clock = time.thread_time if one.device.type == "cpu" else time.perf_counter
    for backend in (one, other):
        backend(planes)  # warm up: compile or load kernels and allocate memory
    best = [float("inf")] * 2
    started = time.perf_counter()
    for rounds in range(1, _CHECK_ROUNDS + 1):
        for i, backend in enumerate((one, other)):
            start = clock()
            backend(planes)
            best[i] = min(best[i], clock() - start)
        faster, slower = sorted((min_speedup * best[0], best[1]))
        is_clear = rounds >= _MIN_CHECK_ROUNDS and slower > _CLEAR_RATIO * faster
        if is_clear or time.perf_counter() - started > _CHECK_SECONDS:
            break
    return min_speedup * best[0] < best[1]
