"""Feedback: from measured signals to what is played, weighted and trained next.

`quality` judges data; `curriculum` answers progress and trouble with weights, exploration and a
training plan measured in rows; `regression` says whether a model got worse and what follows;
`shares` divides selfplay among the configs and gives each item its search budget.

Every function is pure: no clock, disk, randomness, torch or numba; times and ages are handed in.
Four rules hold throughout: an unknown measurement is None and makes unknown what hangs on it, never
a default; products are clamped, with the clamp stated; velocity is Elo per hour everywhere; what
grows stale falls towards 0, not to a floor that some gate lets through.
"""

import math


class FeedbackError(ValueError):
    """A measurement that cannot be: one sentence that names it and its range."""


def require_in_range(name: str, value: float | None, low: float, high: float = math.inf) -> None:
    """Refuse a known `value` outside low..high, and NaN."""
    if value is not None and not low <= value <= high:
        raise FeedbackError(f"{name} is {value}; it must be from {low:g} to {high:g}.")


def clamp(value: float, low: float, high: float) -> float:
    """The number nearest to `value` in low..high."""
    return min(high, max(low, value))
