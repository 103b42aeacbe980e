"""Describe the settings with which a model is trained, for the model's file."""

from ringrift.cluster.pipeline.cluster.earlier_games import count_earlier_games
from ringrift.cluster.pipeline.shared import effective_settings
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item, TrainingWork
from ringrift.settings.differences import list_recipe
from ringrift.settings.schema import Settings
from ringrift.wire.job import Recipe


def build_recipe(state: ClusterState, profile: Settings, item: Item, version: str) -> Recipe | None:
    """Return the recipe of a training item, or None for other work."""
    work = item.payload
    if not isinstance(work, TrainingWork):
        return None
    games = work.games_seen + count_earlier_games(state, item.config)
    settings = list_recipe(effective_settings(state, profile))
    return Recipe(version, games, work.learning_rate, settings)
