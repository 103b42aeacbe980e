"""GPU assignment and GPU errors of a job."""

import os
import socket
from collections.abc import Sequence
from pathlib import Path
from typing import Final

VISIBLE_DEVICES_VARIABLE: Final = "CUDA_VISIBLE_DEVICES"
"""Environment variable that selects the GPUs available to a process."""
PROCESS_GROUP_VARIABLE: Final = "RINGRIFT_PROCESS_GROUP"
"""Environment variable holding the rank, world size, micro-batch count and shared directory."""
OUT_OF_MEMORY_MESSAGE: Final = "GPU out of memory"
GPU_FULL_PATTERNS: Final = ("out of memory", "_ALLOC_FAILED")
"""The driver, cuBLAS and cuDNN report a full GPU only in the text of a `RuntimeError`."""


class GpuError(ValueError):
    """A job cannot use its GPU."""


class GpuUnavailableError(GpuError):
    """PyTorch cannot use the assigned GPU, so the node should stop scheduling work on it."""

    def __init__(self, gpu: str) -> None:
        super().__init__(format_cuda_unavailable(gpu))
        self.gpu = gpu


class GpuOutOfMemoryError(GpuError):
    """A rank ran out of GPU memory, so all ranks must restart with smaller micro-batches."""

    def __init__(self, samples: int) -> None:
        super().__init__(f"{OUT_OF_MEMORY_MESSAGE} with a micro-batch of {samples} samples")


class GpuFullError(GpuError):
    """The inference server lacks GPU memory for a job, which can succeed later."""


def is_gpu_full(error: Exception) -> bool:
    """Return whether work failed because this process, or its server, lacked GPU memory."""
    if isinstance(error, RuntimeError):
        return any(pattern in str(error) for pattern in GPU_FULL_PATTERNS)
    return isinstance(error, GpuFullError)


def assigned_gpus() -> tuple[str, ...]:
    """Return the GPUs assigned to this process."""
    return tuple(filter(None, os.environ.get(VISIBLE_DEVICES_VARIABLE, "").split(",")))


def build_rank_environment(
    gpus: Sequence[str], rank: int, folder: Path, micro_batches: int = 1
) -> dict[str, str]:
    """Return one local rank's variables, which bind Gloo and NCCL to the loopback interface."""
    loopback = next(name for _, name in socket.if_nameindex() if name.startswith("lo"))
    return {
        "GLOO_SOCKET_IFNAME": loopback,
        "NCCL_SOCKET_IFNAME": f"={loopback}",
        VISIBLE_DEVICES_VARIABLE: gpus[rank],
        PROCESS_GROUP_VARIABLE: f"{rank} {len(gpus)} {micro_batches} {folder.absolute()}",
    }


def format_cuda_unavailable(gpu: str) -> str:
    """Return the message shown when PyTorch cannot use a GPU."""
    return f"PyTorch cannot use CUDA on GPU {gpu}"
