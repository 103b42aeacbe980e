"""Divide a memory limit among the server's request bodies and its workers."""

from dataclasses import dataclass
from importlib.metadata import distribution

from ringrift.base.bounded import GIB, MIB
from ringrift.base.format import format_limit, plural

DEFAULT_MAX_WORKERS = 16
"""The web game has at most this many move requests in flight."""
BYTES_PER_DEFAULT_WORKER = GIB
"""Twice what the built-in models need, so that a larger champion fits as well."""
MIN_WORKER_BYTES = 352 * MIB
"""PyTorch's CPU build, the kernels, the twelve built-in models and a level-10 tree."""
CUDA_BUILD_BYTES = 120 * MIB
"""A worker's extra memory with a CUDA build, which loads its libraries even without a GPU."""
SERVER_BYTES = 128 * MIB
"""The server process, a health check, and the pages of shared libraries that are in use."""
MIN_BUFFERED_BYTES = 32 * MIB
MAX_BUFFERED_BYTES = 512 * MIB
_BUFFERED_SHARE = 16


@dataclass(frozen=True, slots=True)
class MemoryPlan:
    """How the server uses `total_bytes`.

    Attributes:
        worker_bytes: The share of each worker.
        buffered_bytes: The limit on the bodies of all requests in progress.
    """

    total_bytes: int
    workers: int
    worker_bytes: int
    buffered_bytes: int

    def describe_shortage(self, *, has_cuda: bool) -> str | None:
        """Return a warning if the workers do not fit, with or without PyTorch's CUDA build."""
        min_worker_bytes = MIN_WORKER_BYTES + (CUDA_BUILD_BYTES if has_cuda else 0)
        if self.worker_bytes >= min_worker_bytes:
            return None
        needed = SERVER_BYTES + self.workers * min_worker_bytes
        needed += _limit_buffer(needed // (_BUFFERED_SHARE - 1))
        return (
            f"the memory limit is {format_limit(self.total_bytes)}, but the server with "
            f"{plural(self.workers, 'worker')} needs {format_limit(needed)}. Searches will be "
            "shortened, and the kernel may kill a worker. Raise the limit"
            f"{' or lower --workers' if self.workers > 1 else ''}."
        )


def has_cuda_build() -> bool:
    """Return whether the installed PyTorch is a CUDA build for Linux, without importing it."""
    return distribution("torch").locate_file("torch/lib/libtorch_cuda.so").exists()


def _limit_buffer(size_bytes: int) -> int:
    return min(max(size_bytes, MIN_BUFFERED_BYTES), MAX_BUFFERED_BYTES)


def plan_memory(total_bytes: int, cores: int, workers: int | None = None) -> MemoryPlan:
    """Plan for `workers` or, by default, for one worker per core as far as the memory allows."""
    affordable = total_bytes // BYTES_PER_DEFAULT_WORKER
    workers = workers or max(1, min(cores, affordable, DEFAULT_MAX_WORKERS))
    buffered = _limit_buffer(total_bytes // _BUFFERED_SHARE)
    worker_bytes = max(0, total_bytes - SERVER_BYTES - buffered) // workers
    return MemoryPlan(total_bytes, workers, worker_bytes, buffered)
