"""Build work items that an operator queues manually."""

from collections.abc import Set as AbstractSet

import msgspec

from ringrift import builtin
from ringrift.cluster.pipeline.cluster.costs import size_match
from ringrift.cluster.pipeline.cluster.scaling import is_mature
from ringrift.cluster.pipeline.evaluation.tournament import build_rating_match
from ringrift.cluster.pipeline.selfplay.selfplay_jobs import build_selfplay_item
from ringrift.cluster.pipeline.training.training_jobs import (
    needs_warm_start,
    plan_training_job,
)
from ringrift.cluster.state.commands import AddWork
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Needs, TrainingWork, payload_kind
from ringrift.node.api.references import (
    read_builtin_model,
    resolve_config,
    resolve_member,
    resolve_model,
)
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.actions import (
    AddEvaluation,
    AddSelfplay,
    AddTraining,
)
from ringrift.wire.http.requests import RequestError

WorkRequest = AddSelfplay | AddTraining | AddEvaluation


def build_manual_work(
    state: ClusterState,
    request: WorkRequest,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
    by: str,
) -> AddWork:
    """Build a work item from the pipeline's defaults and the request's overrides."""
    config = resolve_config(state, request.config).name
    match request:
        case AddSelfplay(games=games):
            deep = is_mature(state, config, settings)
            work = build_selfplay_item(config, settings, deep=deep)
            payload = msgspec.structs.replace(work.payload, games=games)
            if needs_warm_start(state, config, settings):
                payload = msgspec.structs.replace(payload, teacher=settings.warm_start)
            work = msgspec.structs.replace(work, payload=payload)
        case AddTraining():
            work = _build_training(state, request, settings, unreachable)
        case AddEvaluation():
            work = size_match(state, _build_evaluation(state, request, settings), unreachable)
    if request.node is not None:
        # The operator's choice of node overrides the hardware requirements.
        target = _resolve_capable_node(state, request.node, work)
        work = msgspec.structs.replace(work, target=target, needs=Needs())
    priority = work.priority if request.priority is None else request.priority
    return msgspec.structs.replace(work, priority=priority, by=by)


def _resolve_capable_node(state: ClusterState, given: str, work: AddWork) -> str:
    row, kind = state.members.rows[resolve_member(state, given)], payload_kind(work.payload)
    if row.boot_record is not None and kind not in row.boot_record.abilities.kinds:
        raise RequestError(
            400,
            f"{row.name} does not run {kind} jobs (see its worker.kinds setting). "
            "Choose another node or omit --node",
        )
    return row.id


def _build_training(
    state: ClusterState,
    request: AddTraining,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
) -> AddWork:
    config = request.config
    possible = plan_training_job(state, resolve_config(state, config), settings, unreachable)
    if not possible:
        raise RequestError(409, f"No reachable node has the games and models of {config}")
    (work,) = possible
    assert isinstance(work.payload, TrainingWork)
    # The job would fail on every attempt, and open the circuit breakers of healthy nodes.
    if work.payload.max_reuse * work.payload.new_rows < 1:
        raise RequestError(
            409,
            f"{config} has no new samples since its last training job. "
            "Retry once self-play has stored more games",
        )
    return work


def _resolve_opponent(state: ClusterState, config: str, name: str) -> str:
    if name == builtin.NAME:
        sha256 = read_builtin_model(config).sha256
        # An import would make it a candidate, which could replace the run that is being measured.
        if sha256 not in state.available_models(frozenset()):
            return builtin.get_baseline_name(sha256)
    # Only job processes know which baselines exist.
    return name if "-" in name else resolve_model(state, config, name)


def _build_evaluation(
    state: ClusterState, request: AddEvaluation, settings: PipelineSettings
) -> AddWork:
    config = request.config
    model = request.model or state.configs.rows[config].champion
    if model is None:
        raise RequestError(409, f"{config} has no champion yet; choose a model with --model")
    candidate = resolve_model(state, config, model)
    opponent = _resolve_opponent(state, config, request.opponent)
    if candidate == opponent:
        raise RequestError(409, "A model cannot be evaluated against itself")
    row, openings = state.models.rows[candidate], request.openings or settings.evaluation_openings
    if row.verdict is None:
        raise RequestError(409, f"{candidate[:12]} is being evaluated; retry once it has a verdict")
    return build_rating_match(state, row, opponent, openings, settings, "manual")
