"""What measured trouble and progress change: curriculum weights, exploration, training intensity.

How much a config counts in selfplay is a multiplier around 1, within .3 and 3. How much more
selfplay explores when learning is in trouble is a factor from 1 to 2: anomalies and a stall are
often the same trouble, so the larger boost counts, not their product.

How hard to train is measured in rows, never in epochs: `reuse` is rows drawn (before augmentation)
a new full-search row, at most 4. The intensities "intensive" and "high" are asked for, never
concluded.
"""

from dataclasses import dataclass
from typing import Literal

from ringrift.engine.config import Config
from ringrift.train.feedback import FeedbackError, clamp, require_in_range
from ringrift.train.feedback.quality import Gate

MIN_WEIGHT = 0.3
MAX_WEIGHT = 3.0
_ESCALATES_AFTER = 3


@dataclass(frozen=True, slots=True)
class CurriculumState:
    """A config's weight before failures are counted, and its failed promotions in a row."""

    weight: float = 1.0
    failures: int = 0

    def __post_init__(self) -> None:
        require_in_range("weight", self.weight, MIN_WEIGHT, MAX_WEIGHT)
        require_in_range("failures", self.failures, 0)

    @property
    def multiplier(self) -> float:
        """What selfplay shares are multiplied by, .3 to 3."""
        return clamp(self.weight * min(2.5, 1 + 0.2 * self.failures), MIN_WEIGHT, MAX_WEIGHT)

    @property
    def needs_attention(self) -> bool:
        """Whether failing has lasted so long that somebody should look."""
        return self.failures >= _ESCALATES_AFTER


def after_regression(standing: CurriculumState, elo_drop: float) -> CurriculumState:
    """`elo_drop` is positive and shown to be one (`regression.severity`)."""
    require_in_range("elo_drop", elo_drop, 0)
    factor = 0.70 - 0.30 * min(elo_drop, 150) / 150
    return CurriculumState(
        clamp(standing.weight * factor, MIN_WEIGHT, MAX_WEIGHT), standing.failures
    )


def after_promotion(standing: CurriculumState) -> CurriculumState:
    """A candidate of the config became champion."""
    return CurriculumState(clamp(standing.weight + 0.1, MIN_WEIGHT, MAX_WEIGHT), 0)


def after_failure(standing: CurriculumState) -> CurriculumState:
    """A candidate was rejected; "undecided" is no failure."""
    return CurriculumState(standing.weight, standing.failures + 1)


def is_mastered(wins: int, games: int) -> bool | None:
    """Whether an opponent teaches no more; None until 20 games tell."""
    if not 0 <= wins <= games:
        raise FeedbackError(f"wins is {wins}; it must be from 0 to the {games} games.")
    return wins / games >= 0.85 if games >= 20 else None


def transfer_share(source: Config, target: Config, elo_lead: float | None) -> float | None:
    """The share of `source`'s progress that is worth trying on `target`.

    `elo_lead` is Elo(source) - Elo(target); None is returned when it decides and is unknown.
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
    """Another config made progress, of which `share` (`propagation`) concerns this one."""
    require_in_range("share", share, 0, 1)
    return CurriculumState(
        clamp(standing.weight * (1 + 0.2 * share), MIN_WEIGHT, MAX_WEIGHT), standing.failures
    )


_MOST = 2.0
_MOST_BY_STALL = 1.5


def required_exploration_boost(anomalies: int, stalled_fits: int) -> float:
    """The boost that `anomalies` in a row and `stalled_fits` in a row ask for."""
    require_in_range("anomalies", anomalies, 0)
    require_in_range("stalled_fits", stalled_fits, 0)
    # Twenty-five stalled fits are beyond the limit; the power of more could overflow.
    stall = min(_MOST_BY_STALL, 1.1 ** (min(stalled_fits, 25) / 5))
    return max(stall, min(_MOST, 1 + 0.15 * anomalies))


def next_boost(boost: float, asked: float, velocity: float | None) -> float:
    """The boost after a fit: it decays with `velocity` (None: holds), not below what is `asked`."""
    require_in_range("boost", boost, 1, _MOST)
    require_in_range("asked", asked, 1, _MOST)
    factor = 1.0
    if velocity is not None and velocity > 2:
        factor = 0.98
    elif velocity is not None and velocity > 0.5:
        factor = 0.90
    elif velocity is not None and velocity < 0:
        factor = 1.05
    return clamp(boost * factor, asked, _MOST)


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
    """Rows drawn a new row, the factor of the configured learning rate, rows a step."""

    reuse: float
    rate: float
    batch: int


def select_intensity(score: float | None, gate: Gate) -> Intensity | None:
    """What data of quality `score` behind `gate` earn; None while the quality is unknown."""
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
    """The plan for `intensity` where "normal" draws `base_reuse` rows a new row.

    `velocity` is in Elo/h; unknown (None), like an unknown trend, it amplifies nothing.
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
