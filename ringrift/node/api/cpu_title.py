"""Build the command for an operator's promotion or rollback of the CPU champion, and report it."""

from ringrift.cluster.pipeline.cluster.tracks import can_serve_on_cpu
from ringrift.cluster.pipeline.models.cpu_champions import (
    find_cpu_champion,
    find_previous_cpu_champion,
    has_gpu_champion,
)
from ringrift.cluster.pipeline.models.titles import find_holder
from ringrift.cluster.state import commands
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CHAMPION, CPU_CHAMPION
from ringrift.node.api.references import resolve_config, resolve_model
from ringrift.wire.actions import SetChampion
from ringrift.wire.http.requests import RequestError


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
    if not has_gpu_champion(state, config):
        return None
    if model:
        promotion = commands.SetChampion(
            config=config, model=model, reason=request.reason, title=CPU_CHAMPION, by=by
        )
        return promotion, model
    previous = find_previous_cpu_champion(state, row)
    holder = find_holder(state, config, CPU_CHAMPION)
    if previous is None or holder is None:
        raise RequestError(
            409,
            f"{config} has no earlier CPU champion. Choose a model with "
            f"`ringrift promote {config} MODEL --title cpu-champion`",
        )
    rollback = commands.RollBack(
        config=config,
        champion=holder.sha256,
        reason=request.reason,
        title=CPU_CHAMPION,
        restored=previous.sha256,
        by=by,
    )
    return rollback, previous.sha256


def find_holders(state: ClusterState, config: str) -> dict[str, Model | None]:
    """Return each title's holder, by the title's name in messages."""
    row = resolve_config(state, config)
    return {
        "The champion": find_holder(state, config, CHAMPION),
        f"The served model ({CPU_CHAMPION})": find_cpu_champion(state, row),
    }


def describe_title_changes(before: dict[str, Model | None], after: dict[str, Model | None]) -> str:
    """Return a sentence on each title, given `find_holders` before and after a rollback."""
    sentences: list[str] = []
    for title in before:
        old, new = (_describe_holder(holders[title]) for holders in (before, after))
        change = f"stays {old}" if old == new else f"changes from {old} to {new}"
        sentences.append(f"{title} {change}")
    return ". ".join(sentences)


def _describe_holder(model: Model | None) -> str:
    return "none" if model is None else f"generation {model.generation}"
