"""Decide which game configurations start from their built-in model.

The model becomes champion without a match, so games start immediately, and a successor must beat
it. A cluster that trains another architecture starts that one from the built-in model too.

A configuration that already has models may be far behind, after a trial run from random weights or
an upgrade. There, the built-in model is an ordinary candidate, and the promotion test decides.
"""

from collections.abc import Mapping

from ringrift import builtin
from ringrift.builtin.history import count_builtin_games
from ringrift.cluster.state.state import ClusterState
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.ladder import load_builtin_rating
from ringrift.wire.views import TrendView


def list_configs_awaiting_builtin(state: ClusterState, settings: PipelineSettings) -> list[str]:
    """Return the active configurations whose first champion will be the built-in model."""
    return [it for it in _list_builtin_configs(state, settings) if _is_unstarted(state, it)]


def list_configs_behind_builtin(
    state: ClusterState, settings: PipelineSettings, trends: Mapping[str, TrendView]
) -> list[str]:
    """Return the started configurations whose champion is clearly weaker, or that have none.

    A close champion is not challenged, because a promotion restarts training from the winner. An
    earlier built-in model needs no rating, because a match confirmed each replacement. The
    challenge waits for an upgrade to finish, so that every node can load the model.
    """

    def is_behind(config: str) -> bool:
        champion = state.configs.rows[config].champion
        if champion is None or _is_earlier_builtin(config, champion):
            return True
        lead = trends[config].over_builtin if config in trends else None
        return lead is not None and lead.elo + lead.margin < 0

    started = [it for it in _list_builtin_configs(state, settings) if not _is_unstarted(state, it)]
    return list(filter(is_behind, started)) if state.features.is_newest else []


def _is_earlier_builtin(config: str, model: str) -> bool:
    current = load_builtin_rating(config)
    return current is not None and model != current.sha256 and count_builtin_games(model) > 0


def _list_builtin_configs(state: ClusterState, settings: PipelineSettings) -> list[str]:
    if settings.initial_models != "builtin" or settings.warm_start:
        return []
    return list(filter(state.configs.is_active, settings.configs))


def _is_unstarted(state: ClusterState, config: str) -> bool:
    """Return whether there has been no model, or only a built-in one that is not promoted yet."""
    generation = state.configs.rows[config].generation
    if generation != 1:
        return generation == 0
    candidates = state.models.with_verdict(config, None)
    return any(it.imported and it.imported.source == builtin.NAME for it in candidates)
