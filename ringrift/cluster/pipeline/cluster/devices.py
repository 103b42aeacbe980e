"""Decide which architectures the cluster can train and which jobs require a GPU."""

from collections.abc import Set as AbstractSet
from typing import Final

from ringrift.cluster.state.features import Feature, Features
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import GPU_TRACK, Kind, Needs, TrainingWork
from ringrift.engine.config import Config
from ringrift.wire.job import Preset
from ringrift.wire.presets import (
    GPU_ONLY_PRESETS,
    INTERMEDIATE_PRESETS,
    LARGE_MODEL_BYTES,
    LOOKAHEAD_BOARDS,
    LOOKAHEAD_PRESETS,
)

CORE_FLOPS: Final = 1e11
"""Assumed training FLOPS per CPU core: half the rate measured for `v3` inference."""


def can_start_preset(
    state: ClusterState, config: str, preset: Preset, unreachable: AbstractSet[str]
) -> bool:
    """Return whether the main track can switch to a preset with the reachable nodes."""
    if preset in INTERMEDIATE_PRESETS:
        return state.features.growth_trials
    if preset in LOOKAHEAD_PRESETS:
        return state.features.has(get_lookahead_feature(config))
    if preset not in GPU_ONLY_PRESETS:
        return True
    if state.features.training_tracks or preset == "v5-heavy":
        return False  # These presets are trained on the GPU track.
    return has_gpu_node(state, "training", unreachable)


def get_lookahead_feature(config: str) -> Feature:
    """Return the feature with which every node can compute a board's lookahead."""
    is_small = Config.parse(config).board in LOOKAHEAD_BOARDS
    return Features.small_board_lookahead if is_small else Features.large_board_lookahead


def build_training_requirements(
    state: ClusterState,
    parent: Model | None,
    unreachable: AbstractSet[str],
    preset: Preset | None = None,
) -> Needs:
    """Require a GPU if `parent` or `preset` is large and a reachable training node has one.

    State formats without CPU fallback never require a GPU, because the job could wait forever.
    """
    large = parent is not None and parent.provenance.bytes >= LARGE_MODEL_BYTES
    large |= preset in GPU_ONLY_PRESETS
    can_fall_back = state.features.cpu_fallback
    return Needs(gpu=large and can_fall_back and has_gpu_node(state, "training", unreachable))


def is_gpu_only(state: ClusterState, config: str, work: TrainingWork, timeout_s: float) -> bool:
    """Return whether a job must not fall back to the CPU, where it would time out."""
    if state.features.training_tracks:
        return work.track == GPU_TRACK  # Other jobs are limited by their measured cost.
    if work.preset in GPU_ONLY_PRESETS:
        return True
    parent = state.models.rows.get(work.parent or "")
    if parent is None or parent.provenance.bytes < LARGE_MODEL_BYTES:
        return False
    cells = Config.parse(config).board_spec.cells
    # One multiply-add per 4-byte weight and cell, tripled to include the backward pass.
    flops_per_sample = 3 * 2 * parent.provenance.bytes / 4 * cells
    return work.max_reuse * work.new_rows * flops_per_sample / CORE_FLOPS > timeout_s


def has_gpu_node(state: ClusterState, kind: Kind, unreachable: AbstractSet[str]) -> bool:
    """Return whether a reachable GPU node accepts this kind of work."""
    boots = [
        row.boot_record
        for row in state.members.nodes()
        if row.is_schedulable and row.id not in unreachable
    ]
    return any(
        boot is not None and boot.abilities.gpu is not None and kind in boot.abilities.kinds
        for boot in boots
    )
