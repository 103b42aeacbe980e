"""Decide which game configurations start from their built-in model.

The model is imported like any other, so it generates games immediately and becomes champion after
its baseline matches. A cluster that trains another architecture starts that one from random
weights, on the built-in model's games.
"""

from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.state import ClusterState


def list_configs_awaiting_builtin(state: ClusterState, settings: PipelineSettings) -> list[str]:
    """Return the active configurations that have never had a model, and will get the built-in one.

    Nodes of earlier releases would damage the model in its first training jobs, so a cluster that
    includes one starts as that release does.
    """
    if settings.initial_models != "builtin" or settings.warm_start:
        return []
    unstarted = [
        config
        for config in settings.configs
        if state.configs.is_active(config) and state.configs.rows[config].generation == 0
    ]
    return unstarted if state.expected_features.builtin_models else []
