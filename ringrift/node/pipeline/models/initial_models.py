"""Decide which game configurations start from their built-in model.

The model becomes champion without a match, so games start immediately, and a successor must beat
it. A cluster that trains another architecture starts that one from the built-in model too.
"""

from ringrift import builtin
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.state import ClusterState


def list_configs_awaiting_builtin(state: ClusterState, settings: PipelineSettings) -> list[str]:
    """Return the active configurations whose first champion will be the built-in model.

    Nodes of earlier releases would damage the model in its first training jobs, so a cluster that
    includes one starts as that release does.
    """
    if settings.initial_models != "builtin" or settings.warm_start:
        return []
    unstarted = [
        config
        for config in settings.configs
        if state.configs.is_active(config) and _is_unstarted(state, config)
    ]
    return unstarted if state.expected_features.builtin_models else []


def _is_unstarted(state: ClusterState, config: str) -> bool:
    """Return whether there has been no model, or only a built-in one that is not promoted yet."""
    generation = state.configs.rows[config].generation
    if generation != 1:
        return generation == 0
    candidates = state.models.with_verdict(config, None)
    return any(it.imported and it.imported.source == builtin.NAME for it in candidates)
