"""Curriculum weights, exploration boosts and training intensity.

A curriculum weight (0.3 to 3) scales a game configuration's share of self-play. An exploration
boost (1 to 2) responds to loss anomalies or stalled training. These often have the same cause, so
the larger boost applies instead of their product.

Training intensity is expressed as `reuse`: samples drawn per new full-search sample, before
augmentation, up to 4. The "intensive" and "high" levels are never selected automatically.
"""

from dataclasses import dataclass
from typing import Literal

from ringrift.engine.config import Config
from ringrift.train.feedback import FeedbackError, clamp, require_in_range
from ringrift.train.feedback.quality import Gate

MIN_WEIGHT = 0.3
MAX_WEIGHT = 3.0
_ALERT_FAILURES = 3


@dataclass(frozen=True, slots=True)
class CurriculumState:
    """A game configuration's base weight and number of consecutive rejected candidates."""

    weight: float = 1.0
    failures: int = 0

    def __post_init__(self) -> None:
        require_in_range("weight", self.weight, MIN_WEIGHT, MAX_WEIGHT)
        require_in_range("failures", self.failures, 0)

    @property
    def multiplier(self) -> float:
        """The multiplier for the self-play share, from 0.3 to 3."""
        return clamp(self.weight * min(2.5, 1 + 0.2 * self.failures), MIN_WEIGHT, MAX_WEIGHT)

    @property
    def needs_attention(self) -> bool:
        """Whether enough candidates were rejected to alert an operator.

        Deprecated: unused, and kept only for compatibility.
        """
        return self.failures >= _ALERT_FAILURES


def after_regression(standing: CurriculumState, elo_drop: float) -> CurriculumState:
    """Return the curriculum state after a statistically significant drop of `elo_drop` >= 0.

    Deprecated: unused, and kept only for compatibility.
    """
    require_in_range("elo_drop", elo_drop, 0)
    factor = 0.70 - 0.30 * min(elo_drop, 150) / 150
    return CurriculumState(
        clamp(standing.weight * factor, MIN_WEIGHT, MAX_WEIGHT), standing.failures
    )


def after_promotion(standing: CurriculumState) -> CurriculumState:
    """Return the curriculum state after a candidate is promoted."""
    return CurriculumState(clamp(standing.weight + 0.1, MIN_WEIGHT, MAX_WEIGHT), 0)


def after_failure(standing: CurriculumState) -> CurriculumState:
    """Return the curriculum state after a candidate is rejected (not merely undecided)."""
    return CurriculumState(standing.weight, standing.failures + 1)


def is_mastered(wins: int, games: int) -> bool | None:
    """Return whether the win rate is at least 85%, or None with fewer than 20 games.

    Deprecated: unused, and kept only for compatibility.
    """
    if not 0 <= wins <= games:
        raise FeedbackError(f"wins must be between 0 and {games}, got {wins}.")
    return wins / games >= 0.85 if games >= 20 else None


def transfer_share(source: Config, target: Config, elo_lead: float | None) -> float | None:
    """Return the fraction of progress on `source` that is expected to transfer to `target`.

    `elo_lead` is Elo(source) - Elo(target). Return None if it is needed but unknown.
    """
    if source == target:
        return 0.0
    if source.board == target.board:
        return 0.60
    if source.players != target.players:
        return 0.0
    if source.board_spec.is_hex == target.board_spec.is_hex:
        return 0.80
    if elo_lead is None:
        return None
    return 0.40 if elo_lead >= 50 else 0.0


def after_propagation(standing: CurriculumState, share: float) -> CurriculumState:
    """Return the curriculum state after a related configuration improves (`transfer_share`)."""
    require_in_range("share", share, 0, 1)
    return CurriculumState(
        clamp(standing.weight * (1 + 0.2 * share), MIN_WEIGHT, MAX_WEIGHT), standing.failures
    )


_MAX_BOOST = 2.0
_MAX_STALL_BOOST = 1.5


def required_exploration_boost(anomalies: int, stalled_fits: int) -> float:
    """Return the exploration boost after consecutive loss anomalies and stalled training jobs."""
    require_in_range("anomalies", anomalies, 0)
    require_in_range("stalled_fits", stalled_fits, 0)
    # The boost is already at its maximum after 25 jobs, and a larger exponent could overflow.
    stall = min(_MAX_STALL_BOOST, 1.1 ** (min(stalled_fits, 25) / 5))
    return max(stall, min(_MAX_BOOST, 1 + 0.15 * anomalies))


def next_boost(boost: float, asked: float, velocity: float | None) -> float:
    """Adjust the exploration boost for the Elo `velocity`, if known, with `asked` as the minimum.

    Deprecated: unused, and kept only for compatibility.
    """
    require_in_range("boost", boost, 1, _MAX_BOOST)
    require_in_range("asked", asked, 1, _MAX_BOOST)
    factor = 1.0
    if velocity is not None and velocity > 2:
        factor = 0.98
    elif velocity is not None and velocity > 0.5:
        factor = 0.90
    elif velocity is not None and velocity < 0:
        factor = 1.05
    return clamp(boost * factor, asked, _MAX_BOOST)


Intensity = Literal["intensive", "hot_path", "high", "accelerated", "normal", "reduced", "paused"]
Trend = Literal["accelerating", "stable", "decelerating", "plateauing"]

MAX_REUSE = 4.0
_PLANS: dict[Intensity, tuple[float, int, float]] = {
    "intensive": (2.0, 512, 1.1),
    "hot_path": (1.5, 1024, 1.2),
    "high": (1.5, 768, 1.05),
    "accelerated": (1.2, 768, 1.1),
    "normal": (1.0, 512, 1.0),
    "reduced": (0.8, 256, 0.9),
    "paused": (0.0, 256, 1.0),
}


@dataclass(frozen=True, slots=True)
class TrainingPlan:
    """Sample reuse, learning rate multiplier and batch size for a training job."""

    reuse: float
    rate: float
    batch: int


def select_intensity(score: float | None, gate: Gate) -> Intensity | None:
    """Choose the training intensity for a data quality score, or None if it is unknown."""
    require_in_range("score", score, 0, 1)
    if score is None or gate == "unknown":
        return None
    if gate != "open":
        return "reduced" if gate == "relaxed" else "paused"
    if score >= 0.9:
        return "hot_path"
    if score >= 0.8:
        return "accelerated"
    return "normal" if score >= 0.65 else "reduced"


def training_plan(
    intensity: Intensity,
    *,
    base_reuse: float,
    velocity: float | None = None,
    trend: Trend | None = None,
) -> TrainingPlan:
    """Return the training plan for `intensity`, where `base_reuse` is the reuse at "normal".

    `velocity` (Elo per hour) and `trend` adjust the plan only if they are known.

    Deprecated: unused, and kept only for compatibility.
    """
    require_in_range("base_reuse", base_reuse, 0, MAX_REUSE)
    factor, batch, rate = _PLANS[intensity]
    reuse = base_reuse * factor
    if velocity is not None:
        if velocity > 2:
            reuse, batch, rate = reuse * 1.5, max(batch, 512), rate * 1.3
        elif velocity > 1:
            reuse, batch, rate = reuse * 1.2, max(batch, 384), rate * 1.1
        elif velocity < 0:
            reuse, rate = reuse * 1.3, rate * 0.6
        elif velocity < 0.5:
            rate *= 0.8
        if trend == "accelerating" and velocity > 0.5:
            rate *= 1.05
    if trend == "plateauing":
        reuse *= 1.15
    elif trend == "decelerating":
        rate *= 0.95
    return TrainingPlan(
        reuse=clamp(reuse, 0, MAX_REUSE),
        rate=clamp(rate, 0.3, 2.5),
        batch=int(clamp(batch, 128, 2048)),
    )
