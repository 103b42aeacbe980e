"""Decide which jobs require a GPU."""

from collections.abc import Set as AbstractSet

from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import GPU_TRACK, Kind, Needs, TrainingWork
from ringrift.wire.job import Preset
from ringrift.wire.presets import (
    GPU_ONLY_PRESETS,
    LARGE_MODEL_BYTES,
)


def build_training_requirements(
    state: ClusterState,
    parent: Model | None,
    unreachable: AbstractSet[str],
    preset: Preset | None = None,
) -> Needs:
    """Require a GPU if `parent` or `preset` is large and a reachable training node has one."""
    large = parent is not None and parent.provenance.bytes >= LARGE_MODEL_BYTES
    large |= preset in GPU_ONLY_PRESETS
    return Needs(gpu=large and has_gpu_node(state, "training", unreachable))


def is_gpu_only(work: TrainingWork) -> bool:
    """Return whether a job must not fall back to the CPU, where it would time out."""
    return work.track == GPU_TRACK  # Other jobs are limited by their measured cost.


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
