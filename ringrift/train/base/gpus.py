"""GPU assignment and GPU errors of a job."""

import os
from typing import Final

VISIBLE_DEVICES_VARIABLE: Final = "CUDA_VISIBLE_DEVICES"
"""Environment variable that selects the GPUs available to a process."""
OUT_OF_MEMORY_MESSAGE: Final = "GPU out of memory"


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


def assigned_gpus() -> tuple[str, ...]:
    """Return the GPUs assigned to this process."""
    return tuple(filter(None, os.environ.get(VISIBLE_DEVICES_VARIABLE, "").split(",")))


def format_cuda_unavailable(card: str) -> str:
    """Return the message shown when PyTorch cannot use a GPU."""
    return f"PyTorch cannot use CUDA on GPU {card}"
