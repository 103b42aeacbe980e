"""Classify a configuration's models into tracks, which train concurrently on the same games.

- The main track is the model that CPUs train and play. `pipeline.network` selects its architecture.
- The GPU track is a larger model that is trained while a GPU node is available.
- The growth track tries a slightly larger CPU model from time to time (see `models.growth`).
- Each preset in `pipeline.extra_networks` has a track with the preset's name.

All tracks compete for the same titles.
"""

import heapq
from collections.abc import Iterator
from collections.abc import Set as AbstractSet
from typing import Final

from ringrift.cluster.pipeline.cluster.devices import has_gpu_node
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CPU_CHAMPION, get_title
from ringrift.cluster.state.work import GPU_TRACK, GROWTH_TRACK, MAIN_TRACK, Item, training_track
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.job import Preset
from ringrift.wire.presets import GPU_ONLY_PRESETS, SERVABLE_PRESETS, find_preset

DEFAULT_GPU_PRESET: Final[Preset] = "v3"


def architecture_name(model: Model) -> str | None:
    """Return a model's architecture, or None for imports and models from older versions."""
    return model.provenance.architecture or None


def architectures_differ(one: Model, other: Model) -> bool:
    """Return whether two models are known to have different architectures."""
    return len({architecture_name(one), architecture_name(other)} - {None}) > 1


def is_gpu_model(state: ClusterState, model: Model) -> bool:
    """Return whether only GPU nodes should play a model."""
    return state.needs_gpu(model)


def can_serve_on_cpu(state: ClusterState, model: Model) -> bool:
    """Return whether a model is fast enough for the CPU title, whichever device trained it."""
    is_fast = find_preset(architecture_name(model)) in SERVABLE_PRESETS
    return is_fast or not is_gpu_model(state, model)


def find_track(state: ClusterState, model: Model) -> str:
    """Return a model's track.

    Large imported or older models belong to the GPU track, and a served winner of the growth track
    to the main track.
    """
    if model.track == GROWTH_TRACK:
        served = get_title(state.configs, model.config, CPU_CHAMPION).holder
        return MAIN_TRACK if model.sha256 == served else GROWTH_TRACK
    return model.track or (GPU_TRACK if is_gpu_model(state, model) else MAIN_TRACK)


def iter_track(state: ClusterState, config: str, track: str) -> Iterator[Model]:
    """Iterate lazily over a track's models, newest first."""
    examples = state.models.list_examples(config)
    recorded = {model.track for model in examples if find_track(state, model) == track}
    if track in (MAIN_TRACK, GROWTH_TRACK):
        recorded.add(GROWTH_TRACK)  # Its examples cannot represent the one model that is served.
    models = heapq.merge(
        *(state.models.newest_of_track(config, name) for name in recorded),
        key=lambda model: (model.generation, model.sha256),
        reverse=True,
    )
    return (model for model in models if find_track(state, model) == track)


def find_champion_track(state: ClusterState, config: str) -> str:
    """Return the track whose candidates are expected to beat the champion."""
    champion = state.models.rows.get(state.configs.rows[config].champion or "")
    return MAIN_TRACK if champion is None else find_track(state, champion)


def list_training_items(state: ClusterState, config: str, track: str = MAIN_TRACK) -> list[Item]:
    """Return a track's training and transfer items, in any state, oldest first."""
    items = state.work.matching(config, "training")
    return [item for item in items if training_track(item.payload) == track]


def list_active_tracks(
    state: ClusterState, config: str, settings: PipelineSettings, unreachable: AbstractSet[str]
) -> list[str]:
    """Return the tracks to train. The others start once the configuration has a first model."""
    if not state.configs.rows[config].generation:
        return [MAIN_TRACK]
    tracks = [MAIN_TRACK]
    if allows_gpu_track(settings) and has_gpu_node(state, "training", unreachable):
        tracks.append(GPU_TRACK)
    extra = (name for name in settings.extra_networks if name != settings.network)
    return [*tracks, *dict.fromkeys(extra)]


def allows_gpu_track(settings: PipelineSettings) -> bool:
    """Return whether the operator has not pinned a CPU architecture."""
    return not settings.network or settings.network in GPU_ONLY_PRESETS
