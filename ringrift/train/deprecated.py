"""Released formulas that ringrift does not use.

`old_names.py` keeps them importable under their released names. No module may import this one.
"""

import math
from dataclasses import dataclass, fields
from typing import Literal

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.train.feedback import FeedbackError, clamp, require_in_range
from ringrift.train.feedback.boosts import MAX_BOOST
from ringrift.train.feedback.curriculum import MAX_WEIGHT, MIN_WEIGHT, CurriculumState, Intensity
from ringrift.train.feedback.quality import score_labels, score_search_budget
from ringrift.train.feedback.regression import Severity
from ringrift.train.feedback.shares import GOAL_ELO

Trend = Literal["accelerating", "stable", "decelerating", "plateauing"]
MAX_REUSE = 4.0
HORIZON_TURNS = 2
_PLANS: dict[Intensity, tuple[float, int, float]] = {
    "intensive": (2.0, 512, 1.1),
    "hot_path": (1.5, 1024, 1.2),
    "high": (1.5, 768, 1.05),
    "accelerated": (1.2, 768, 1.1),
    "normal": (1.0, 512, 1.0),
    "reduced": (0.8, 256, 0.9),
    "paused": (0.0, 256, 1.0),
}
_HALF_LIFE_H = 4.0
_HALF_CONFIDENCE_GAMES = 100
_INTENSITY_BUDGET: dict[Intensity, float] = {
    "intensive": 1.75,
    "hot_path": 1.5,
    "high": 1.5,
    "accelerated": 1.25,
    "normal": 1.0,
    "reduced": 0.75,
    "paused": 0.5,
}


def after_regression(standing: CurriculumState, elo_drop: float) -> CurriculumState:
    """Return the curriculum state after a statistically significant drop of `elo_drop` >= 0."""
    require_in_range("elo_drop", elo_drop, 0)
    factor = 0.70 - 0.30 * min(elo_drop, 150) / 150
    return CurriculumState(
        clamp(standing.weight * factor, MIN_WEIGHT, MAX_WEIGHT), standing.failures
    )


def is_mastered(wins: int, games: int) -> bool | None:
    """Return whether the win rate is at least 85%, or None with fewer than 20 games."""
    if not 0 <= wins <= games:
        raise FeedbackError(f"wins must be between 0 and {games}, got {wins}.")
    return wins / games >= 0.85 if games >= 20 else None


def next_boost(boost: float, asked: float, velocity: float | None) -> float:
    """Adjust the exploration boost for a known Elo `velocity`, with `asked` as the minimum."""
    require_in_range("boost", boost, 1, MAX_BOOST)
    require_in_range("asked", asked, 1, MAX_BOOST)
    factor = 1.0
    if velocity is not None and velocity > 2:
        factor = 0.98
    elif velocity is not None and velocity > 0.5:
        factor = 0.90
    elif velocity is not None and velocity < 0:
        factor = 1.05
    return clamp(boost * factor, asked, MAX_BOOST)


@dataclass(frozen=True, slots=True)
class TrainingPlan:
    """Sample reuse, learning rate multiplier and batch size for a training job."""

    reuse: float
    rate: float
    batch: int


def training_plan(
    intensity: Intensity,
    *,
    base_reuse: float,
    velocity: float | None = None,
    trend: Trend | None = None,
) -> TrainingPlan:
    """Return the training plan for `intensity`, where `base_reuse` is the reuse at "normal".

    `velocity` (Elo per hour) and `trend` adjust the plan only if they are known.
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


@dataclass(frozen=True, slots=True, kw_only=True)
class DataMetrics:
    """Measurements of recent training data. Missing measurements are None.

    Attributes:
        games: Number of games.
        budgets: (simulations, sample count) pairs for the full-search samples.
        generator_gap: Relative Elo of the self-play model. Negative values lower the score.
        target_entropy: Policy entropy divided by log(choices).
        truncated: Fraction of truncated games.
        duplicates: Fraction of duplicate data.
        parity_checked: Fraction of games verified by an independent replay. Others count half.
        age_h: Hours since the newest game.
    """

    games: int | None
    budgets: tuple[tuple[int, int], ...] | None
    generator_gap: float | None
    target_entropy: float | None
    truncated: float | None
    duplicates: float | None
    parity_checked: float | None
    age_h: float | None

    def __post_init__(self) -> None:
        require_in_range("games", self.games, 0)
        require_in_range("age_h", self.age_h, 0)
        require_in_range("generator_gap", self.generator_gap, -math.inf)
        for name in ("target_entropy", "truncated", "duplicates", "parity_checked"):
            require_in_range(name, getattr(self, name), 0, 1)
        for simulations, rows in self.budgets or ():
            require_in_range("budget simulations", simulations, 0)
            require_in_range("budget samples", rows, 0)


@dataclass(frozen=True, slots=True)
class Quality:
    """A score in [0, 1], or None and the names of the missing measurements."""

    score: float | None
    missing: tuple[str, ...]


def data_quality(measures: DataMetrics, wanted_simulations: int) -> Quality:
    """Score data against a target of `wanted_simulations` per full search.

    The score is the product of confidence, label quality, integrity and freshness, each in [0, 1].
    `measures.budgets` is treated as missing if its sample counts sum to 0.
    """
    require_in_range("wanted_simulations", wanted_simulations, 1)
    m = measures
    missing = tuple(f.name for f in fields(m) if getattr(m, f.name) is None)
    rows = sum(count for _, count in m.budgets or ())
    if m.budgets is not None and rows == 0:
        missing += ("budgets",)
    if missing:
        return Quality(None, missing)
    assert m.budgets is not None and m.generator_gap is not None and m.target_entropy is not None
    assert m.truncated is not None and m.duplicates is not None and m.parity_checked is not None
    assert m.age_h is not None and m.games is not None
    budget = sum(n * score_search_budget(sims, wanted_simulations) for sims, n in m.budgets) / rows
    labels = score_labels(budget, m.generator_gap, m.target_entropy)
    intact = (1 - m.truncated) * (1 - m.duplicates) * (0.5 + 0.5 * m.parity_checked)
    confidence = 1 - 2 ** (-m.games / _HALF_CONFIDENCE_GAMES)
    return Quality(confidence * labels * intact * 2 ** (-m.age_h / _HALF_LIFE_H), ())


@dataclass(frozen=True, slots=True)
class Response:
    """Self-play adjustments after a regression, returned by `plan_response`."""

    exploration: float
    extra_games: int
    tier_change: int


def plan_response(severity: Severity, consecutive: int, elo_drop: float | None) -> Response:
    """Return the self-play adjustments after `consecutive` regressions in a row."""
    require_in_range("consecutive", consecutive, 0)
    if severity == Severity.NONE:
        return Response(1.0, 0, 0)
    level = severity - 1
    boost = 1.5 + (0.0, 0.2, 0.35, 0.5)[level] + min(0.5, 0.15 * consecutive)
    games = 500 * ((1.0, 1.5, 2.0, 2.5)[level] + 0.3 * consecutive)
    tier = -1 if elo_drop is not None and elo_drop > 50 else 0
    return Response(min(2.0, boost), int(min(2000, games)), tier)


def information_value(elo: float | None, error: float | None) -> float | None:
    """Estimate the value of more games (0 to 1), or return None if the rating is unknown."""
    if elo is None or error is None:
        return None
    gap = clamp((GOAL_ELO - elo) / 500, 0, 1)
    return (0.4 * min(1.0, error / 300) + 0.3 * gap) / 0.7


def search_budget(config: Config, games: int, elo: float | None, intensity: Intensity) -> int:
    """Return a simulation budget for full searches.

    The base is 64, 150 or 200 below 100, 500 or 1,000 games. After that it is 800, rising to 1,600
    at 1800 Elo and 3,200 at 2000 Elo, or 200 if unrated. It is scaled by intensity, and by 0.8 for
    more than two players. Large boards are capped at 800, or 400 below 1,000 games.
    """
    require_in_range("games", games, 0)
    bootstrap = games < 1000
    if bootstrap or elo is None:
        simulations = 64 if games < 100 else 150 if games < 500 else 200
    else:
        simulations = 3200 if elo >= 2000 else 1600 if elo >= 1800 else 800
    wanted = simulations * _INTENSITY_BUDGET[intensity] * (1.0 if config.players <= 2 else 0.8)
    if config.board in ("square19", "hexagonal"):
        wanted = min(wanted, 400 if bootstrap else 800)
    return max(1, round(wanted))


def n_step_value_targets(
    turns: NDArray[np.int64], chances: NDArray[np.float32], outcome: NDArray[np.float32]
) -> NDArray[np.float32]:
    """Return each decision's value target: the search value `HORIZON_TURNS` rounds later.

    Args:
        turns: [samples], non-decreasing turn numbers, counting all players' turns.
        chances: [samples, players], win probabilities after search, by absolute seat.
        outcome: [players], the target to use if the game ends within the horizon.
    """
    players = len(outcome)
    at = np.searchsorted(turns, turns + HORIZON_TURNS * players)
    return np.concatenate([chances, outcome[None]])[at]
