"""Measure how much stronger training has made a configuration's newest rated model."""

from collections.abc import Sequence

from ringrift.stats.curve import MAX_POINTS, Estimate
from ringrift.stats.rating import RatingFit
from ringrift.wire.views import MeasuredGainView, ModelView


def find_starting_model(rated: Sequence[ModelView]) -> ModelView:
    """Return the latest imported champion, or else the oldest model."""
    imports = (it for it in reversed(rated) if it.training is None and it.was_champion)
    return next(imports, rated[0])


def measure_leads(fit: RatingFit, models: Sequence[str], start: str) -> dict[str, Estimate]:
    """Return the unsmoothed leads over `start`, for rated models that are not on a curve."""
    leads: dict[str, Estimate] = {}
    for first in range(0, len(models), MAX_POINTS):  # Their covariance grows with the square.
        block = models[first : first + MAX_POINTS]
        for name, error in zip(block, fit.compute_gap_errors(start, block), strict=True):
            own = fit.ratings[name].elo
            reference = fit.ratings[start].elo
            assert own is not None and reference is not None
            leads[name] = Estimate(own - reference, error)
    return leads


def find_latest_gain(rated: Sequence[ModelView]) -> MeasuredGainView | None:
    """Return the gain of the champion's track's newest model, given the rated ones, oldest first.

    The champion would lag, because most models are never tested for promotion.
    """
    if not rated:
        return None
    start = find_starting_model(rated)
    trained = [it for it in rated if it.training is not None and it.generation > start.generation]
    if not trained:
        return None
    track = next((it.track for it in rated if it.status == "champion"), start.track)
    newest = next((it for it in reversed(trained) if it.track == track), trained[-1])
    assert newest.gain is not None
    return MeasuredGainView(
        gain=newest.gain,
        generation=newest.generation,
        games=newest.games_seen,
        start=start.sha256,
        start_generation=start.generation,
    )
