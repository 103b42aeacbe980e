"""Derive a game configuration's curves from its models and shards. The step is the game count."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from ringrift.wire.files import ShardView
from ringrift.wire.job import VICTORY_TYPES
from ringrift.wire.views import ModelView

MIN_POINT_GAMES: Final = 200
MIN_POINT_S: Final = 10.0
"""The least that one point of a game statistic or speed covers. Smaller groups are mostly noise."""


class Point(NamedTuple):
    """A value after `games` games, at a time in Unix seconds."""

    games: int
    at: float
    value: float


Series = dict[str, list[Point]]


def build_series(models: Sequence[ModelView], shards: Sequence[ShardView], games: int) -> Series:
    """Return the points of each tag, oldest first.

    Args:
        models: The configuration's models, oldest first.
        shards: Its stored shards, oldest first.
        games: Its total games, which include those of retired shards.
    """
    series = defaultdict[str, dict[int, Point]](dict)
    for tag, point in (*_list_model_points(models), *_list_game_points(shards, games)):
        series[tag][point.games] = point
    return {tag: sorted(points.values()) for tag, points in series.items()}


def _list_model_points(models: Sequence[ModelView]) -> Iterator[tuple[str, Point]]:
    for model in models:
        if model.training is None and model.generation > 1:
            continue  # A later import has no game count.
        suffix = f"/{model.track}" if model.track else ""
        for tag, value in _list_model_values(model).items():
            if value is not None:
                yield f"{tag}{suffix}", Point(model.games_seen, model.published_at or 0.0, value)


def _list_model_values(model: ModelView) -> dict[str, float | None]:
    # Each match shifts all ratings slightly, and rounding spares most of them from being rewritten.
    values: dict[str, float | None] = {
        f"elo/{name}": None if rating is None or rating.elo is None else round(rating.elo)
        for name, rating in (("rating", model.rating), ("gain", model.gain))
    }
    if (job := model.training) is not None:
        values |= {
            "loss/policy_training": job.policy_loss,
            "loss/policy_validation": job.holdout_policy_loss,
            "loss/value_training": job.value_loss,
            "loss/value_validation": job.holdout_value_loss,
            "speed/training_samples_per_s": job.rows_drawn / job.seconds if job.seconds else None,
        }
    return values


def _list_game_points(shards: Sequence[ShardView], total: int) -> Iterator[tuple[str, Point]]:
    games = total - sum(shard.games for shard in shards)
    group: list[ShardView] = []
    group_games = 0
    previous_at: float | None = None
    for shard in shards:
        games += shard.games
        if shard.imported_from is not None:
            continue
        group.append(shard)
        group_games += shard.games
        span_s = shard.at - (group[0].at if previous_at is None else previous_at)
        if group_games < MIN_POINT_GAMES or span_s < MIN_POINT_S:
            continue
        values = _summarize_games(group)
        if previous_at is not None:
            values["speed/games_per_hour"] = 3600 * group_games / span_s
        yield from ((tag, Point(games, shard.at, value)) for tag, value in values.items())
        group = []
        group_games = 0
        previous_at = shard.at


def _summarize_games(shards: Sequence[ShardView]) -> dict[str, float]:
    games = sum(shard.games for shard in shards)
    values = {"games/samples_per_game": sum(shard.samples for shard in shards) / games}
    seat_wins = list(map(sum, zip(*filter(None, (it.seat_wins for it in shards)), strict=True)))
    if standard_games := sum(seat_wins):
        for seat, wins in enumerate(seat_wins, 1):
            values[f"games/seat_{seat}_wins"] = wins / standard_games
    victories = [shard.victories for shard in shards if shard.victories]
    if known_games := sum(sum(each.values()) for each in victories):
        for name in VICTORY_TYPES:
            values[f"games/won_by_{name}"] = sum(it.get(name, 0) for it in victories) / known_games
    return values
