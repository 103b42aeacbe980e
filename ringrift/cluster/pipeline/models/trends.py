"""Derive a configuration's Elo curve, trend and lead over the built-in model from its ratings."""

import math
from collections.abc import Sequence
from typing import Final, NamedTuple
from weakref import WeakKeyDictionary

from msgspec.structs import replace

from ringrift.builtin.history import count_builtin_games
from ringrift.cluster.pipeline.models.gains import (
    find_latest_gain,
    find_starting_model,
    measure_leads,
)
from ringrift.stats.curve import (
    Checkpoint,
    Estimate,
    Slope,
    measure_slope,
    smooth_leads,
    smooth_ratings,
)
from ringrift.stats.ladder import load_builtin_rating
from ringrift.stats.rating import RatingFit
from ringrift.wire.views import GainView, ModelView, RatingView, TrendView

MAX_COMPARED_CHAMPIONS: Final = 200
"""More champions than a day has. Their covariance matrix grows with the square."""


class _Curve(NamedTuple):
    smoothed: dict[str, Estimate]
    leads: dict[str, Estimate]
    """The models' leads over the starting model."""
    slope: Slope | None


_curves = WeakKeyDictionary[RatingFit, dict[tuple[str, tuple[Checkpoint, ...]], _Curve]]()
"""Views are rebuilt more often than ratings are fitted. An LRU cache would retain old fits."""


def analyze_ratings(
    config: str, rated: Sequence[ModelView], fit: RatingFit
) -> tuple[list[ModelView], TrendView]:
    """Return a configuration's rated models with their points on the curve, and its trend."""
    champion = next((model for model in rated if model.status == "champion"), None)
    trained = [model for model in rated if model.training is not None and model.games_seen > 0]
    start = find_starting_model(rated).sha256 if rated else ""
    earlier = count_builtin_games(start)
    # Another architecture learns at another speed, so its models are not neighbors.
    lineages: dict[tuple[str, str | None], list[ModelView]] = {}
    for model in trained:
        lineages.setdefault((model.track, model.architecture), []).append(model)
    curves = {key: _fit_curve(fit, models, start, earlier) for key, models in lineages.items()}
    smoothed = {name: it for curve in curves.values() for name, it in curve.smoothed.items()}
    leads = {name: it for curve in curves.values() for name, it in curve.leads.items()}
    leads |= measure_leads(fit, [it.sha256 for it in rated if it.sha256 not in leads], start)
    gap_errors: dict[str, float] = {}
    if champion is not None:
        former = [model.sha256 for model in rated if model.was_champion][-MAX_COMPARED_CHAMPIONS:]
        gap_errors = dict(zip(former, fit.compute_gap_errors(champion.sha256, former), strict=True))

    def annotate(model: ModelView) -> ModelView:
        point = smoothed.get(model.sha256)
        rating = None if point is None else RatingView(*point, games=model.rating.games)
        return replace(
            model,
            smoothed=rating,
            gain=GainView(*leads[model.sha256]),
            champion_gap_error=gap_errors.get(model.sha256),
        )

    trend = _compare_with_builtin(config, rated, champion, fit)
    leading = [model for model in trained if champion and model.track == champion.track] or trained
    if leading and (slope := curves[leading[-1].track, leading[-1].architecture].slope):
        gain = GainView(*slope.gain)
        trend = replace(
            trend,
            per_doubling=gain,
            from_games=slope.from_games - earlier,
            to_games=slope.to_games - earlier,
        )
    rated = list(map(annotate, rated))
    packaged = load_builtin_rating(config)
    latest = find_latest_gain(rated)
    return rated, replace(trend, builtin_model=packaged and packaged.sha256, latest=latest)


def _fit_curve(
    fit: RatingFit, models: Sequence[ModelView], start: str, earlier_games: int
) -> _Curve:
    ordered = sorted(models, key=lambda model: model.games_seen)
    points = tuple(Checkpoint(it.sha256, earlier_games + it.games_seen) for it in ordered)
    known = _curves.setdefault(fit, {})
    if (start, points) not in known:
        names = [it.name for it in points]
        smoothed = zip(names, smooth_ratings(fit, points), strict=True)
        leads = zip(names, smooth_leads(fit, points, start), strict=True)
        known[start, points] = _Curve(dict(smoothed), dict(leads), measure_slope(fit, points))
    return known[start, points]


def _compare_with_builtin(
    config: str, rated: Sequence[ModelView], champion: ModelView | None, fit: RatingFit
) -> TrendView:
    """Use the cluster's rating of this release's built-in model, or else the packaged rating."""
    packaged = load_builtin_rating(config)
    own = next((it for it in rated if packaged and it.sha256 == packaged.sha256), None)
    if own is None:
        return _compare_with_packaged(config, champion, fit)
    if champion is None:
        return TrendView(builtin=own.rating)
    (error,) = fit.compute_gap_errors(champion.sha256, [own.sha256])
    return _build_comparison(champion.rating, own.rating, error)


def _compare_with_packaged(config: str, champion: ModelView | None, fit: RatingFit) -> TrendView:
    packaged = load_builtin_rating(config)
    if packaged is None:
        return TrendView()
    error = math.hypot(packaged.rating.standard_error or 0.0, packaged.anchor_error)
    reference = RatingView(packaged.rating.elo, error, packaged.rating.games)
    if champion is None:
        return TrendView(builtin=reference)
    shared = packaged.anchor_error * fit.inherited.get(champion.sha256, 0.0)
    variance = (champion.rating.standard_error or 0.0) ** 2 + error**2 - 2 * shared
    return _build_comparison(champion.rating, reference, math.sqrt(variance))


def _build_comparison(champion: RatingView, reference: RatingView, error: float) -> TrendView:
    assert champion.elo is not None and reference.elo is not None
    return TrendView(builtin=reference, over_builtin=GainView(champion.elo - reference.elo, error))
