"""Compare one result between two architectures."""

import math

import numpy as np

Result = str | np.ndarray

MAX_DIFFERENCE = 1e-4
"""Allows for another order of float32 sums, which changes results by about 1e-6."""


def measure_difference(expected: Result, actual: Result) -> float:
    """Return the largest error relative to the largest value. Text must match exactly."""
    if isinstance(expected, str) or isinstance(actual, str):
        return 0.0 if expected == actual else math.inf
    if expected.shape != actual.shape or not np.isfinite([expected, actual]).all():
        return math.inf
    return float(abs(actual - expected).max() / abs(expected).max())
