"""Exponential backoff, for every retry loop and circuit breaker."""

_MAX_EXPONENT = 200
"""Keeps the power from overflowing after thousands of failures."""


def compute_backoff_s(failures: int, first_s: float, max_s: float, factor: float = 2.0) -> float:
    """Return the delay after `failures` consecutive failures. The first failure waits `first_s`."""
    exponent = min(max(failures - 1, 0), _MAX_EXPONENT)
    return min(first_s * factor**exponent, max_s)
