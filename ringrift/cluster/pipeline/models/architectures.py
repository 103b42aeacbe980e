"""Summarize resource usage and strength per network architecture."""

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass

from ringrift.cluster.pipeline.cluster.tracks import architecture_name
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.views import ArchitectureView, RatingView


@dataclass(slots=True)
class _Usage:
    networks: int = 0
    games: int = 0
    seconds: float = 0.0
    rating: RatingView | None = None


def summarize_architectures(
    state: ClusterState,
    configs: Iterable[str],
    ratings: Mapping[str, RatingView],
    seconds_per_game: Mapping[str, float],
) -> tuple[ArchitectureView, ...]:
    """Return a summary per configuration and architecture, in order of first use.

    Each model is credited with the games played since its track's previous model. Imported
    models are excluded because they were trained elsewhere.
    """
    views: list[ArchitectureView] = []
    for config in configs:
        sums = dict[str | None, _Usage]()
        seen = Counter[str]()
        for model in state.models.for_config(config):
            training = model.training
            if training is None:
                continue
            name = architecture_name(model)
            usage = sums.get(name) or sums.setdefault(name, _Usage())
            usage.networks += 1
            track = model.track
            if model.games_seen > seen[track]:
                usage.games += model.games_seen - seen[track]
                seen[track] = model.games_seen
            usage.seconds += training.seconds
            for match in model.matches.values():
                usage.seconds += match.seconds
            rating = ratings.get(model.sha256)
            if rating is not None and rating.elo is not None:
                usage.rating = rating
        game_s = seconds_per_game.get(config)
        views += [
            ArchitectureView(
                config=config,
                name=name,
                networks=usage.networks,
                games=usage.games,
                slot_s=None if game_s is None else usage.seconds + usage.games * game_s,
                newest_rating=usage.rating,
            )
            for name, usage in sums.items()
        ]
    return tuple(views)


def estimate_compute_s(models: Iterable[Model], game_s: float) -> Iterator[float]:
    """Yield a configuration's cumulative slot time at each of its models, given oldest first.

    The state keeps no history of self-play time, so every game counts as `game_s`. A removed model
    counts with the training time of its successor.
    """
    games = 0
    generation = 0
    jobs_s = 0.0
    for model in models:
        games = max(games, model.games_seen)
        if model.training is not None:
            jobs_s += model.training.seconds * (model.generation - generation)
        generation = model.generation
        yield jobs_s + games * game_s
        jobs_s += sum(match.seconds for match in model.matches.values())
