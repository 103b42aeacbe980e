"""Smooth the ratings of successive models, and measure their gain per doubling of games.

Both use the covariance of the ratings, because an error that all models share, such as that of an
anchor, moves the whole curve without changing its shape.
"""

import math
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

import numpy as np

from ringrift.stats.rating import RatingFit, Vector
from ringrift.stats.scores import NORMAL_95

MODEL_SPREAD_ELO: Final = 15.0
"""Standard deviation of a model's strength around the curve, from the noise of training."""
MIN_SLOPE_POINTS: Final = 4
WINDOW_DOUBLINGS: Final = (1, 2, 3)
PRECISE_MARGIN_ELO: Final = 20.0
"""A slope with this margin needs no longer window, whose old gains would hide a plateau."""
MAX_POINTS: Final = 120
"""Points that are solved together. The cost is cubic, and distant points add little."""
_OVERLAP: Final = 20
_WALK_SCALES_ELO: Final = (25.0, 50.0, 100.0, 200.0)
_BEND_ELO: Final = 100.0
"""Typical change of the slope per doubling. A constant slope would flatten a run's steep start."""
_VAGUE_ELO: Final = 1000.0
_SURPRISE: Final = 3.0
"""Standard errors beyond which a jump or a slope is believed, although several were tried."""
_DROP_SURPRISE: Final = 2.5
"""The same for a drop, because hiding one costs more than showing a false one."""

_Table = tuple[Vector, Vector, Vector]


class Checkpoint(NamedTuple):
    """A rated model, and the positive number of games that it was trained after."""

    name: str
    games: int


class Estimate(NamedTuple):
    """A value in Elo with its standard error."""

    elo: float
    error: float


class Slope(NamedTuple):
    """The gain per doubling of games, between two game counts."""

    gain: Estimate
    from_games: int
    to_games: int


def smooth_ratings(fit: RatingFit, points: Sequence[Checkpoint]) -> list[Estimate]:
    """Estimate each model's strength from its rating and its neighbors', in order of games."""
    return _smooth_in_blocks(points, lambda block: _tabulate(fit, block))


def smooth_leads(fit: RatingFit, points: Sequence[Checkpoint], reference: str) -> list[Estimate]:
    """Estimate each model's lead over `reference`.

    Subtracting two smoothed ratings would overstate the error, because their shared error cancels.
    """
    reference_elo = fit.ratings[reference].elo
    assert reference_elo is not None

    def tabulate_leads(block: Sequence[Checkpoint]) -> _Table:
        doublings, elos, noise = _tabulate(fit, block)
        shared = fit.compute_covariance([reference, *(it.name for it in block)])[0]
        return doublings, elos - reference_elo, noise - shared[1:, None] - shared[1:] + shared[0]

    return _smooth_in_blocks(points, tabulate_leads)


def _smooth_in_blocks(
    points: Sequence[Checkpoint], tabulate: Callable[[Sequence[Checkpoint]], _Table]
) -> list[Estimate]:
    step = MAX_POINTS - 2 * _OVERLAP
    smoothed: list[Estimate] = []
    for start in range(0, len(points), step):
        first = max(0, start - _OVERLAP)
        block = _smooth_block(*tabulate(points[first : start + step + _OVERLAP]))
        smoothed += block[start - first :][:step]
    return smoothed


def measure_slope(fit: RatingFit, points: Sequence[Checkpoint]) -> Slope | None:
    """Fit the shortest recent window that is conclusive, or else the longest that has points."""
    slope = None
    for doublings in WINDOW_DOUBLINGS:
        recent = [it for it in points if it.games * 2**doublings >= points[-1].games]
        recent = recent[:: -(1 + len(recent) // MAX_POINTS)][::-1]
        if len({it.games for it in recent}) < MIN_SLOPE_POINTS:
            continue
        gain = _fit_line(fit, recent)
        slope = Slope(gain, recent[0].games, recent[-1].games)
        if abs(gain.elo) > _SURPRISE * gain.error or NORMAL_95 * gain.error <= PRECISE_MARGIN_ELO:
            break
    return slope


def _tabulate(fit: RatingFit, points: Sequence[Checkpoint]) -> _Table:
    """Return the doublings since the first point, the ratings and their covariance."""
    doublings = np.log2([it.games / points[0].games for it in points])
    elos = np.array([fit.ratings[it.name].elo for it in points], dtype=np.float64)
    return doublings, elos, fit.compute_covariance([it.name for it in points])


def _fit_line(fit: RatingFit, points: Sequence[Checkpoint]) -> Estimate:
    """Return the generalized least-squares slope. A poor fit widens its error."""
    doublings, elos, noise = _tabulate(fit, points)
    precision = np.linalg.inv(noise + MODEL_SPREAD_ELO**2 * np.eye(len(points)))
    design = np.column_stack([np.ones(len(points)), doublings])
    covariance = np.linalg.inv(design.T @ precision @ design)
    line = covariance @ design.T @ precision @ elos
    residuals = elos - design @ line
    dispersion = max(1.0, float(residuals @ precision @ residuals) / (len(points) - 2))
    return Estimate(float(line[1]), math.sqrt(dispersion * covariance[1, 1]))


def _smooth_block(doublings: Vector, elos: Vector, noise: Vector) -> list[Estimate]:
    """Return the posterior under a random walk with changing drift, of the most likely scale."""
    centered = elos - elos.mean()
    line = _VAGUE_ELO**2 * (1 + np.outer(doublings, doublings))
    walk = np.minimum(doublings[:, None], doublings)
    bend = _BEND_ELO**2 * walk**2 * (3 * np.maximum(doublings[:, None], doublings) - walk) / 6
    base = noise + line + bend + MODEL_SPREAD_ELO**2 * np.eye(len(elos))

    def measure_misfit(total: Vector) -> float:
        log_determinant: float = np.linalg.slogdet(total)[1]
        return log_determinant + float(centered @ np.linalg.inv(total) @ centered)

    total = min((base + scale**2 * walk for scale in _WALK_SCALES_ELO), key=measure_misfit)
    gain = noise @ _allow_jumps(np.linalg.inv(total).astype(np.float64), centered)
    means = elos - gain @ centered
    errors = np.sqrt(np.maximum(0.0, np.diag(noise - gain @ noise)))
    return list(map(Estimate, means.tolist(), errors.tolist(), strict=False))


def _allow_jumps(precision: Vector, elos: Vector) -> Vector:
    """Free each outlier and step that the walk cannot explain, so that a real drop stays sharp."""
    shapes = np.vstack([-np.eye(len(elos)), np.tri(len(elos))])  # Positive amounts are drops.
    for _ in elos:
        responses = shapes @ precision
        information = (responses * shapes).sum(axis=1) + _VAGUE_ELO**-2
        drops = responses @ elos / np.sqrt(information)
        surprises = np.maximum(drops / _DROP_SURPRISE, -drops / _SURPRISE)
        worst = int(np.argmax(surprises))
        if surprises[worst] < 1:
            break
        precision = precision - np.outer(responses[worst], responses[worst]) / information[worst]
    return precision
