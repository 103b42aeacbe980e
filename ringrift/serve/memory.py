"""Divide a memory limit among the server's request bodies and its workers."""

from dataclasses import dataclass

from ringrift.base.bounded import GIB, MIB
from ringrift.base.format import format_limit, plural

DEFAULT_MAX_WORKERS = 16
"""The web game has at most this many move requests in flight."""
BYTES_PER_DEFAULT_WORKER = GIB
"""Twice what the built-in models need, so that a larger champion fits as well."""
MIN_WORKER_BYTES = 352 * MIB
"""PyTorch's CPU build, the kernels, the twelve built-in models and a level-10 tree."""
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

    def describe_shortage(self) -> str | None:
        """Return a warning if the workers do not fit."""
        missing = self.workers * (MIN_WORKER_BYTES - self.worker_bytes)
        if missing <= 0:
            return None
        needed = SERVER_BYTES + self.buffered_bytes + self.workers * MIN_WORKER_BYTES
        return (
            f"the memory limit is {format_limit(self.total_bytes)}, but the server with "
            f"{plural(self.workers, 'worker')} needs {format_limit(needed)}. Searches will be "
            "shortened, and the kernel may kill a worker. Raise the limit"
            f"{' or lower --workers' if self.workers > 1 else ''}."
        )


def plan_memory(total_bytes: int, cores: int, workers: int | None = None) -> MemoryPlan:
    """Plan for `workers` or, by default, for one worker per core as far as the memory allows."""
    affordable = total_bytes // BYTES_PER_DEFAULT_WORKER
    workers = workers or max(1, min(cores, affordable, DEFAULT_MAX_WORKERS))
    buffered = min(max(total_bytes // _BUFFERED_SHARE, MIN_BUFFERED_BYTES), MAX_BUFFERED_BYTES)
    worker_bytes = max(0, total_bytes - SERVER_BYTES - buffered) // workers
    return MemoryPlan(total_bytes, workers, worker_bytes, buffered)
