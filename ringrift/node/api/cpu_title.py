"""Build the command for an operator's promotion or rollback of the CPU champion."""

from ringrift.node.api.references import resolve_config, resolve_model
from ringrift.node.net.access import RequestError
from ringrift.node.pipeline.cluster.tracks import can_serve_on_cpu, is_gpu_model
from ringrift.node.pipeline.models.cpu_champions import find_previous_cpu_champion
from ringrift.node.state import commands
from ringrift.node.state.state import ClusterState
from ringrift.node.state.titles import CPU_CHAMPION
from ringrift.wire.actions import SetChampion


def build_cpu_title_change(
    state: ClusterState, request: SetChampion, by: str
) -> tuple[commands.Command, str] | None:
    """Return the command and the new holder, or None if the request concerns the champion.

    Raises:
        RequestError: The model needs a GPU, or there is no model to restore.
    """
    if request.title != CPU_CHAMPION:
        return None
    config = request.config
    row = resolve_config(state, config)
    model = request.model and resolve_model(state, config, request.model)
    if model and not can_serve_on_cpu(state, state.models.rows[model]):
        raise RequestError(409, f"Model {model[:12]} needs a GPU, so it cannot be the CPU champion")
    if row.champion is None or not is_gpu_model(state, state.models.rows[row.champion]):
        return None
    if model:
        promotion = commands.SetChampion(
            config=config, model=model, reason=request.reason, title=CPU_CHAMPION, by=by
        )
        return promotion, model
    previous = find_previous_cpu_champion(state, row)
    if previous is None or not row.cpu_champion:
        raise RequestError(
            409,
            f"{config} has no earlier CPU champion. Choose a model with "
            f"`ringrift promote {config} MODEL --title cpu-champion`",
        )
    rollback = commands.RollBack(
        config=config,
        champion=row.cpu_champion,
        reason=request.reason,
        title=CPU_CHAMPION,
        restored=previous.sha256,
        by=by,
    )
    return rollback, previous.sha256
