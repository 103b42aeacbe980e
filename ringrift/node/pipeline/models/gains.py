"""Measure how much stronger training has made a configuration's newest rated model."""

from collections.abc import Mapping, Sequence

from ringrift.train.stats.curve import Estimate
from ringrift.train.stats.rating import RatingFit
from ringrift.wire.views import GainView, MeasuredGainView, ModelView


def find_starting_model(rated: Sequence[ModelView]) -> ModelView:
    """Return the latest imported champion, or else the oldest model."""
    imports = (it for it in reversed(rated) if it.training is None and it.was_champion)
    return next(imports, rated[0])


def measure_latest_gain(
    rated: Sequence[ModelView], leads: Mapping[str, Estimate], fit: RatingFit
) -> MeasuredGainView | None:
    """Compare the newest trained model of the champion's track with the starting model.

    The champion would lag, because most models are never tested for promotion.

    Args:
        rated: The rated models, oldest first.
        leads: The smoothed leads over the starting model, for the models on a curve.
        fit: The ratings.
    """
    if not rated:
        return None
    start = find_starting_model(rated)
    trained = [it for it in rated if it.training is not None and it.generation > start.generation]
    if not trained:
        return None
    track = next((it.track for it in rated if it.status == "champion"), start.track)
    newest = next((it for it in reversed(trained) if it.track == track), trained[-1])
    lead = leads.get(newest.sha256)
    if lead is None:
        assert newest.rating.elo is not None and start.rating.elo is not None
        (error,) = fit.compute_gap_errors(newest.sha256, [start.sha256])
        lead = Estimate(newest.rating.elo - start.rating.elo, error)
    return MeasuredGainView(
        gain=GainView(*lead),
        generation=newest.generation,
        games=newest.games_seen,
        start=start.sha256,
        start_generation=start.generation,
    )
