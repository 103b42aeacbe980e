"""The Elo curve, as flat records that are derived from a list of models."""

from collections import Counter
from datetime import UTC, datetime

from ringrift.wire.views.base import View
from ringrift.wire.views.models import ModelsView


class CurvePoint(View, frozen=True):
    """A rated model on the Elo curve. Unknown values are None.

    Attributes:
        config: The game configuration.
        track: The training track, such as `main` or `gpu`.
        generation: The model's generation.
        sha256: The model's hash.
        at: When it was published, in Unix seconds.
        games: The configuration's cumulative games.
        compute_hours: The configuration's estimated cumulative slot hours.
        elo: The smoothed rating.
        low: The lower end of its 95% band.
        high: The upper end.
        raw_elo: The rating before smoothing.
        promoted: Whether it holds or has held a title.
        trained: Whether this cluster trained it, rather than importing or transferring it.
        builtin_elo: The built-in model's rating.
        time: `at` in ISO 8601 format, in UTC.
    """

    config: str
    track: str
    generation: int
    sha256: str
    at: float | None
    games: int
    compute_hours: float | None
    elo: float
    low: float
    high: float
    raw_elo: float
    promoted: bool
    trained: bool
    builtin_elo: float | None
    time: str | None = None


def build_curve(view: ModelsView, config: str | None = None) -> list[CurvePoint]:
    """Return the points of one or all game configurations, oldest first within each."""
    points: list[CurvePoint] = []
    games = Counter[str]()
    for model in view.models:
        if config not in (None, model.config):
            continue
        games[model.config] = max(games[model.config], model.games_seen)  # An import records 0.
        rating = model.smoothed or model.rating
        if rating.elo is None or rating.margin is None or model.rating.elo is None:
            continue
        trend = view.trends.get(model.config)
        at = model.published_at
        if at is None and model.age_s is not None:
            at = round(view.at - model.age_s, 3)
        point = CurvePoint(
            config=model.config,
            track=model.track or "main",
            generation=model.generation,
            sha256=model.sha256,
            at=at,
            games=games[model.config],
            compute_hours=None if model.compute_s is None else model.compute_s / 3600,
            elo=rating.elo,
            low=rating.elo - rating.margin,
            high=rating.elo + rating.margin,
            raw_elo=model.rating.elo,
            promoted=model.was_champion or model.held_title,
            trained=model.training is not None,
            builtin_elo=trend.builtin.elo if trend and trend.builtin else None,
            time=None if at is None else _format_time(at),
        )
        points.append(point)
    return points


def _format_time(at: float) -> str | None:
    try:
        return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    except OverflowError, OSError, ValueError:  # A leader's clock was beyond the calendar.
        return None
