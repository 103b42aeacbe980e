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
# Parameters from <malloc.h>. glibc limits the mmap threshold to 32 MiB.
_M_TRIM_THRESHOLD, _M_MMAP_THRESHOLD = -1, -3
_MMAP_THRESHOLD_BYTES = 32 << 20
_TRIM_THRESHOLD_BYTES = 512 << 20
_MIN_RELEASED_BYTES = 1 << 20
"""Above the activations of one position, so that inference still reuses its memory."""


def limit_cpu_usage(threads: int, niceness: int = NICENESS) -> None:
    """Lower this process's priority and set the thread count of libraries imported later."""
    os.nice(max(0, niceness - os.nice(0)))
    for variable in _THREAD_VARIABLES:
        os.environ[variable] = str(threads)


def release_freed_memory() -> None:
    """Configure glibc to return large freed blocks to the OS, for a process with a memory limit.

    By default, it serves ever larger blocks from its heap, which rarely shrinks.
    """
    _configure_allocator(_MIN_RELEASED_BYTES, 4 * _MIN_RELEASED_BYTES)


def retain_freed_memory() -> None:
    """Configure glibc to reuse freed memory. This has no effect with other C libraries.

    By default, large tensors are returned to the OS and then faulted back in. That costs at least
    10% of a training step, and half of self-play inference time on a busy machine.
    """
    _configure_allocator(_MMAP_THRESHOLD_BYTES, _TRIM_THRESHOLD_BYTES)


def _configure_allocator(mmap_threshold_bytes: int, trim_threshold_bytes: int) -> None:
    mallopt = getattr(ctypes.CDLL(None), "mallopt", None)
    if mallopt is not None:
        mallopt(_M_MMAP_THRESHOLD, mmap_threshold_bytes)
        mallopt(_M_TRIM_THRESHOLD, trim_threshold_bytes)
