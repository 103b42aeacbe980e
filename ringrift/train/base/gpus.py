"""The graphics cards that a job was given, and how it says that it cannot use one."""

import os
from typing import Final

VISIBLE_DEVICES_VARIABLE: Final = "CUDA_VISIBLE_DEVICES"
"""The variable by which NVIDIA's library is told which cards a process has."""


class GpuError(ValueError):
    """A job cannot use its card; one sentence."""


OUT_OF_MEMORY_MESSAGE: Final = "the memory of a graphics card is too small"
"""How a process of several says that it needs smaller batches."""


def assigned_gpus() -> tuple[str, ...]:
    """The graphics cards that this process was given."""
    return tuple(filter(None, os.environ.get(VISIBLE_DEVICES_VARIABLE, "").split(",")))


def format_cuda_unavailable(card: str) -> str:
    """What a job says when torch cannot compute on its card."""
    return f"PyTorch cannot use card {card} for CUDA"
