"""The stages that only `ringrift doctor gpu` runs. They find GPUs that work, but work badly."""

from typing import Final

import torch
from torch import Tensor

from ringrift.base.format import format_size
from ringrift.base.processes import PYTHON, existing_cwd
from ringrift.base.subprocesses import run_command
from ringrift.builtin import get_model_path
from ringrift.engine.config import Config
from ringrift.train.base.cuda import (
    GRAPH_BATCH_SIZES,
    GraphedForward,
    get_graph_memory_limit,
    is_gpu_usable,
)
from ringrift.train.inference.autotune import (
    MAX_BFLOAT16_ERROR,
    has_native_bfloat16,
    measure_bfloat16_error,
)
from ringrift.train.network.weights import load_weights

_CONFIG: Final = "hex8_2p"
_MIN_TF32_CAPABILITY: Final = (8, 0)
_PRODUCT_SIZE: Final = 512
"""Large enough for cuBLAS to prefer tensor cores."""
_ROWS_AT_MEMORY_LIMIT: Final = 700
"""The largest graph then needs 0.98 times the limit with its buffer, and all graphs 1.6 times."""
_MAX_RESERVED_RATIO: Final = 1.25
_SECOND_PROCESS_TIMEOUT_S: Final = 120.0
_SECOND_PROCESS_SCRIPT: Final = """
from ringrift.train.base.cuda import is_gpu_usable
raise SystemExit(not is_gpu_usable())
"""


class DiagnosticError(ValueError):
    """The GPU computes correctly, but would be slow or could not be shared."""


def check_precision() -> None:
    """Check that a trained model can use bfloat16, and that float32 uses tensor cores."""
    device = torch.device("cuda")
    if not has_native_bfloat16(device):
        return
    _, network = load_weights(get_model_path(_CONFIG), Config.parse(_CONFIG), None)
    error = measure_bfloat16_error(network, device)
    if not error <= MAX_BFLOAT16_ERROR:
        raise DiagnosticError(
            f"bfloat16 changes the built-in model's outputs by {error:.3f} "
            f"(limit {MAX_BFLOAT16_ERROR:g}), so inference may use float32"
        )
    # Inference has enabled TF32, whose 10-bit mantissa rounds these values to 1.
    matrix = torch.full((_PRODUCT_SIZE, _PRODUCT_SIZE), 1 + 2**-12, device=device)
    is_rounded = float((matrix @ matrix)[0, 0]) == _PRODUCT_SIZE
    if torch.cuda.get_device_capability() >= _MIN_TF32_CAPABILITY and not is_rounded:
        raise DiagnosticError("float32 matrix products do not use TF32 tensor cores")


def check_graph_memory() -> None:
    """Check that the graphs of a memory-hungry model stay within their limit as batches grow."""
    limit_bytes = get_graph_memory_limit()
    width = int(limit_bytes / _ROWS_AT_MEMORY_LIMIT) // torch.float32.itemsize

    def forward(inputs: Tensor) -> tuple[Tensor, Tensor]:
        return inputs.expand(-1, width).exp().sum(1), inputs

    graphed = GraphedForward(forward)
    torch.cuda.empty_cache()
    before = torch.cuda.memory_reserved()
    for rows in GRAPH_BATCH_SIZES:
        graphed(torch.zeros(rows, 1, device="cuda"))
    torch.cuda.empty_cache()
    reserved_bytes = torch.cuda.memory_reserved() - before
    if reserved_bytes > _MAX_RESERVED_RATIO * limit_bytes:
        raise DiagnosticError(
            f"CUDA graphs reserved {format_size(reserved_bytes)} instead of "
            f"{format_size(limit_bytes)}, which may leave too little for training"
        )


def check_sharing() -> None:
    """Check that a second process can use the GPU, as training does beside inference."""
    if not is_gpu_usable():
        raise DiagnosticError("this process cannot use the GPU")
    command = [*PYTHON, "-c", _SECOND_PROCESS_SCRIPT]
    if run_command(command, timeout_s=_SECOND_PROCESS_TIMEOUT_S, cwd=existing_cwd()).returncode:
        raise DiagnosticError("a second process cannot use the GPU, as in exclusive-process mode")
