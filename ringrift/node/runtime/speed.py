"""Measure the arithmetic speed of one CPU core, which limits the work that a node claims."""

import time
from functools import cache

import numpy as np

_SIZE, _MATRICES, _ROUNDS = 60, 100, 5
"""Matrices this small are multiplied on one thread by every BLAS library."""


@cache
def measure_core_gflops() -> int:
    """Return the best of several timed matrix products, in GFLOP/s. This takes milliseconds."""
    matrices = np.ones((_MATRICES, _SIZE, _SIZE), np.float32)
    out, seconds = np.empty_like(matrices), list[float]()
    for _ in range(_ROUNDS):
        started = time.perf_counter()
        np.matmul(matrices, matrices, out=out)
        seconds.append(time.perf_counter() - started)
    return max(1, round(2 * _MATRICES * _SIZE**3 / max(min(seconds), 1e-6) / 1e9))
