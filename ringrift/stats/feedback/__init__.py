"""Pure formulas that adjust self-play and training in response to measurements.

`quality` scores training data, `curriculum` sets weights and training intensity, `regression`
grades regressions and decides on rollbacks, `boosts` responds to training problems, and `shares`
divides self-play among game configurations.

All modules follow three rules:
    - A missing measurement is None and propagates to results instead of becoming a default.
    - Products are clamped to a documented range.
    - Velocity is measured in Elo per hour.
"""

import math


class FeedbackError(ValueError):
    """A measurement is out of range."""


def require_in_range(name: str, value: float | None, low: float, high: float = math.inf) -> None:
    """Raise FeedbackError if `value` is NaN or outside [low, high]. None is allowed."""
    if value is not None and not low <= value <= high:
        raise FeedbackError(f"{name} must be between {low:g} and {high:g}, got {value}.")


def clamp(value: float, low: float, high: float) -> float:
    """Limit `value` to [low, high]."""
    return min(high, max(low, value))
