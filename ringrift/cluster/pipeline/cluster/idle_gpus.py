"""Explain why a GPU has no job."""

from ringrift.cluster.pipeline.cluster.tracks import (
    allows_gpu_track,
    is_gpu_model,
    iter_track,
)
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import GPU_TRACK
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.presets import describe_architecture


def explain_idle_gpu(state: ClusterState, settings: PipelineSettings, node: Member) -> str:
    """Return the most likely reason that one of a node's GPUs is idle."""
    if node.boot_record is None or node.boot_record.abilities.gpu is None:
        return "the node cannot use it; run `ringrift doctor` there"
    if node.is_quarantined:
        return "the node is quarantined"
    if not node.is_schedulable:
        return f"the node is {state.node_mode(node.id)}"
    if "selfplay" not in node.boot_record.abilities.kinds:
        return "waiting for work; worker.kinds excludes self-play"
    rows = [row for row in state.configs.rows.values() if row.mode == "active"]
    if not rows:
        return "no game configuration is active"
    generators = [state.models.rows[row.generator] for row in rows if row.generator]
    if any(is_gpu_model(state, model) for model in generators):
        return "waiting for self-play with a GPU model"
    if not allows_gpu_track(settings):
        return f"pipeline.network pins {settings.network}, so no larger model is trained"
    for row in rows:
        if (newest := next(iter_track(state, row.name, GPU_TRACK), None)) is not None:
            name = describe_architecture(newest.provenance.architecture or None)
            return f"self-play runs on CPUs while {name} is clearly weaker than the champion"
    return "waiting for enough games to train a larger model"
