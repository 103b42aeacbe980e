"""Keep a worker's models and search trees within its share of the memory."""

import gc

import psutil

from ringrift.base.allocator import release_free_memory
from ringrift.base.bounded import MIB
from ringrift.base.format import format_limit
from ringrift.player.memory import SearchMemory

MIN_SEARCH_BYTES = 24 * MIB
"""Enough for level 9. A worker uses this even if it exceeds its share, or it could not play."""
_REQUEST_BYTES = 24 * MIB
"""A body of the largest size and its decoded fields."""
_LOAD_COPIES = 8
"""The memory that decoding, checking and converting a model takes, relative to its file."""


class WorkerMemory:
    """Gives search the part of a worker's share that its libraries and models leave.

    That part is measured, because it differs by hundreds of megabytes between PyTorch builds.

    Attributes:
        search: The limit for all models' analyzers.
    """

    def __init__(self, share_bytes: int) -> None:
        self._share_bytes = share_bytes
        self.search = SearchMemory(MIN_SEARCH_BYTES)

    def reset(self) -> None:
        """Discard all analyzers, and measure how much memory is left for new ones."""
        self.search.evict_above(0)
        gc.collect()
        release_free_memory()
        free_bytes = self._share_bytes - _measure_private_bytes() - _REQUEST_BYTES
        self.search.max_bytes = max(MIN_SEARCH_BYTES, free_bytes)

    def find_load_error(self, path: str, file_bytes: int) -> str | None:
        """Return why a model file does not fit beside the loaded models, or None if it does."""
        if (needed := _LOAD_COPIES * file_bytes) <= self.search.max_bytes:
            return None
        return (
            f"Loading {path} takes {format_limit(needed)}, but a worker has only "
            f"{format_limit(self.search.max_bytes)} left. Raise the memory limit or lower "
            "--workers."
        )


def _measure_private_bytes() -> int:
    """Return this process's resident memory, on Linux without the pages of shared libraries."""
    usage = psutil.Process().memory_info()
    return usage.rss - getattr(usage, "shared", 0)
