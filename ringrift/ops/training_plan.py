"""State what a new cluster will train, for `ringrift init`."""

import os
from contextlib import suppress

from msgspec.structs import replace

from ringrift.base.format import join_names
from ringrift.client import Client, ClientError
from ringrift.cluster.pipeline.shared import (
    CONFIGS_SETTING,
    awaits_initial_configs,
    effective_section,
    with_json_values,
)
from ringrift.cluster.state.state import ClusterState
from ringrift.engine.config import CONFIGS
from ringrift.node.lifecycle.recovery import inspect_log, require_identity
from ringrift.settings.directory import NodePaths, note_profile_change
from ringrift.settings.location.contents import is_unserved
from ringrift.settings.profile import load_settings
from ringrift.settings.schema import PipelineSettings

_DESCRIBED = ("configs", "initial_models")


def read_training_settings(paths: NodePaths, profile: str) -> PipelineSettings:
    """Return the settings that a running node uses, or that a stopped voter will use."""
    settings = note_profile_change(paths, load_settings(profile, os.environ))
    if not is_unserved(paths.socket):  # The node may have other variables than this process.
        with suppress(ClientError), Client(paths.socket) as client:
            values = {each.name: each.value for each in client.settings().settings}
            described = {field: values[f"pipeline.{field}"] for field in _DESCRIBED}
            return with_json_values(settings.pipeline, described)
    has_started = require_identity(paths).boot > 0
    state = inspect_log(paths).state if has_started else ClusterState()
    pipeline = settings.pipeline
    if awaits_initial_configs(state, settings):
        pipeline = replace(pipeline, configs=tuple(config.name for config in CONFIGS))
    return effective_section(state, pipeline)


def describe_training(pipeline: PipelineSettings, options: str) -> str:
    """Name the game configurations and their start, and the command that trains all of them."""
    is_builtin = pipeline.initial_models == "builtin"
    start = "the built-in models" if is_builtin else "random weights"
    if len(pipeline.configs) == len(CONFIGS):
        return f"The cluster trains all {len(CONFIGS)} game configurations, from {start}."
    changes = f"{CONFIGS_SETTING}=all{'' if is_builtin else ' pipeline.initial_models=builtin'}"
    return (
        f"The cluster trains only {join_names(pipeline.configs, len(CONFIGS))}, from {start}. To "
        f"train all {len(CONFIGS)} game configurations from the built-in models, run "
        f"`ringrift config set {changes}{options}`."
    )
