"""Estimate how fast a rating rises, and classify its pace.

Velocity is Elo per hour of compute time, so downtime does not lower it. Unknown values are None.
"""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal

from ringrift.stats.scores import NORMAL_95

STALLED_BELOW = 2.0
PLATEAU_BELOW = 10.0
FAST_ABOVE = 50.0
"""Velocity thresholds in Elo per hour."""

Pace = Literal["unknown", "stalled", "plateau", "steady", "fast"]


@dataclass(frozen=True, slots=True)
class Snapshot:
    """A rating and its positive standard error after `hours` of compute time."""

    hours: float
    elo: float
    standard_error: float

    def __post_init__(self) -> None:
        if not self.standard_error > 0 or not math.isfinite(self.elo + self.hours):
            raise ValueError(
                f"Invalid snapshot at hour {self.hours}: expected a finite rating and a positive "
                f"error, got {self.elo} ± {self.standard_error}."
            )


@dataclass(frozen=True, slots=True)
class Velocity:
    """Elo gained per hour, with its standard error."""

    elo_per_hour: float
    standard_error: float

    @property
    def low(self) -> float:
        """Lower 95% bound."""
        return self.elo_per_hour - NORMAL_95 * self.standard_error

    @property
    def high(self) -> float:
        """Upper 95% bound."""
        return self.elo_per_hour + NORMAL_95 * self.standard_error


def velocity(snapshots: Sequence[Snapshot]) -> Velocity | None:
    """Estimate Elo per hour by inverse-variance weighted least squares.

    If the snapshots scatter more than their errors explain, the error is scaled up by the Birge
    (1932) ratio. Snapshots are treated as independent, because a shared anchor error shifts the
    line without changing its slope.

    Args:
        snapshots: Ratings over time, in any order.

    Returns:
        The slope and its error, or None with fewer than two distinct times.
    """
    if len({snapshot.hours for snapshot in snapshots}) < 2:
        return None
    weights = [1 / snapshot.standard_error**2 for snapshot in snapshots]
    total = sum(weights)
    pairs = list(zip(weights, snapshots, strict=True))
    hours = sum(w * s.hours for w, s in pairs) / total
    elo = sum(w * s.elo for w, s in pairs) / total
    spread = sum(w * (s.hours - hours) ** 2 for w, s in pairs)
    slope = sum(w * (s.hours - hours) * (s.elo - elo) for w, s in pairs) / spread
    scatter = sum(w * (s.elo - elo - slope * (s.hours - hours)) ** 2 for w, s in pairs)
    freedom = len(snapshots) - 2
    excess = max(1.0, scatter / freedom) if freedom > 0 else 1.0
    return Velocity(slope, math.sqrt(excess / spread))


def pace(now: Velocity | None) -> Pace:
    """Classify a velocity by its 95% bounds, returning "steady" if they are inconclusive."""
    if now is None:
        return "unknown"
    if now.high < STALLED_BELOW:
        return "stalled"
    if now.high < PLATEAU_BELOW:
        return "plateau"
    return "fast" if now.low > FAST_ABOVE else "steady"
