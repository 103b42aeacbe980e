"""Measure how much stronger training has made a configuration's newest rated model."""

import math
from collections.abc import Sequence

from ringrift.train.stats.rating import RatingFit
from ringrift.wire.views import GainView, MeasuredGainView, ModelView


def find_starting_model(rated: Sequence[ModelView]) -> ModelView:
    """Return the latest imported champion, or else the oldest model."""
    imports = (it for it in reversed(rated) if it.training is None and it.was_champion)
    return next(imports, rated[0])


def measure_latest_gain(rated: Sequence[ModelView], fit: RatingFit) -> MeasuredGainView | None:
    """Compare the newest trained model of the champion's track with the starting model.

    The champion would lag, because most models are never tested for promotion.

    Args:
        rated: The rated models with their points on the curve, oldest first.
        fit: Their ratings.
    """
    if not rated:
        return None
    start = find_starting_model(rated)
    trained = [it for it in rated if it.training is not None and it.generation > start.generation]
    if not trained:
        return None
    track = next((it.track for it in rated if it.status == "champion"), start.track)
    newest = next((it for it in reversed(trained) if it.track == track), trained[-1])
    first, last = (model.smoothed or model.rating for model in (start, newest))
    assert first.elo is not None and last.elo is not None
    # Both overstate the error: one ignores the smoothing, and the other what the ratings share.
    (gap_error,) = fit.compute_gap_errors(newest.sha256, [start.sha256])
    error = min(gap_error, math.hypot(first.standard_error or 0.0, last.standard_error or 0.0))
    return MeasuredGainView(
        gain=GainView(last.elo - first.elo, error),
        generation=newest.generation,
        games=newest.games_seen,
        start=start.sha256,
        start_generation=start.generation,
    )
