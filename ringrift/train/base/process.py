"""Configure the priority, threads and allocator of a compute process."""

import ctypes
import os

NICENESS = 10
_THREAD_VARIABLES = (
    "OMP_NUM_THREADS",
    "MKL_NUM_THREADS",
    "OPENBLAS_NUM_THREADS",
    "NUMBA_NUM_THREADS",
)
# Names and numbers of <malloc.h>; the first may not be larger than this.
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
_LARGEST_ON_HEAP = 32 << 20
_KEPT_BYTES = 512 << 20


def give_way(threads: int, niceness: int = NICENESS) -> None:
    """Lower this process's priority and hold the libraries it has yet to import to `threads`."""
    os.nice(max(0, niceness - os.nice(0)))
    for variable in _THREAD_VARIABLES:
        os.environ[variable] = str(threads)


def keep_memory() -> None:
    """Have glibc keep what is freed for the next step; other libraries do as they like.

    By default a tensor of some megabytes goes back to the system and comes anew, page by page: a
    tenth or more of the time of a training step (docs/networks.md), and on a busy machine half of
    the time in which selfplay judges positions.
    """
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_M_MMAP_THRESHOLD, _LARGEST_ON_HEAP)
        mallopt(_M_TRIM_THRESHOLD, _KEPT_BYTES)
