"""Curriculum weights, exploration boosts and training intensity.

A curriculum weight (0.3 to 3) scales a game configuration's share of self-play. An exploration
boost (1 to 1.5) responds to stalled training.

Training intensity follows data quality.
"""

from dataclasses import dataclass
from typing import Literal

from ringrift.engine.config import Config
from ringrift.stats.feedback import clamp, require_in_range
from ringrift.stats.feedback.quality import Gate

MIN_WEIGHT = 0.3
MAX_WEIGHT = 3.0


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


def after_promotion(standing: CurriculumState) -> CurriculumState:
    """Return the curriculum state after a candidate is promoted."""
    return CurriculumState(clamp(standing.weight + 0.1, MIN_WEIGHT, MAX_WEIGHT), 0)


def after_failure(standing: CurriculumState) -> CurriculumState:
    """Return the curriculum state after a candidate is rejected (not merely undecided)."""
    return CurriculumState(standing.weight, standing.failures + 1)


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


_MAX_STALL_BOOST = 1.5


def required_exploration_boost(stalled_jobs: int) -> float:
    """Return the exploration boost after consecutive stalled training jobs."""
    require_in_range("stalled_jobs", stalled_jobs, 0)
    # The boost is already at its maximum after 25 jobs, and a larger exponent could overflow.
    return min(_MAX_STALL_BOOST, 1.1 ** (min(stalled_jobs, 25) / 5))


Intensity = Literal["hot_path", "accelerated", "normal", "reduced", "paused"]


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
