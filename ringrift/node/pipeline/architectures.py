"""Adds up what the networks of each architecture have had, and says how strong they became."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from ringrift.node.pipeline.growth import architecture_name
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import ArchitectureView, RatingView


@dataclass(slots=True)
class _Sum:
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
    """Each architecture of some configurations, in the order in which they came.

    A network has had the games that came since the one before it; those that were imported were
    trained elsewhere, and do not count.
    """
    views: list[ArchitectureView] = []
    for config in configs:
        sums, seen = dict[str | None, _Sum](), 0
        for model in state.models.for_config(config):
            if model.training is None:
                continue
            found = sums.setdefault(architecture_name(model), _Sum())
            found.networks += 1
            found.games += max(0, model.games_seen - seen)
            found.seconds += model.training.seconds
            found.seconds += sum(match.seconds for match in model.matches.values())
            seen = max(seen, model.games_seen)
            rating = ratings.get(model.sha256)
            if rating is not None and rating.elo is not None:
                found.rating = rating
        a_game = seconds_per_game.get(config)
        views += [
            ArchitectureView(
                config=config,
                name=name,
                networks=found.networks,
                games=found.games,
                slot_s=None if a_game is None else found.seconds + found.games * a_game,
                newest_rating=found.rating,
            )
            for name, found in sums.items()
        ]
    return tuple(views)
