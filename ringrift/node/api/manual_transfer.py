"""Validate an operator's request to transfer a model, and build its work item."""

from collections.abc import Set as AbstractSet

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.tracks import architecture_name
from ringrift.cluster.pipeline.models.seeding import (
    build_transfer_item,
    choose_source,
    is_transferable,
)
from ringrift.cluster.state.commands import AddWork
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState
from ringrift.node.api.references import resolve_config, resolve_prefix
from ringrift.settings.schema import PipelineSettings
from ringrift.wire.actions import TransferModel
from ringrift.wire.http.requests import RequestError


def build_manual_transfer(
    state: ClusterState,
    request: TransferModel,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
    by: str,
) -> tuple[AddWork, Model]:
    """Return the transfer item and its source model, or raise `RequestError`."""
    config = resolve_config(state, request.config).name
    if request.source is None:
        source = _choose_related_champion(state, config, unreachable)
    else:
        source = state.models.rows[resolve_prefix(request.source, state.models.rows, "model")]
        _check_source(config, source)
    for model in state.models.for_config(config):
        if model.transferred_from and model.parent == source.sha256:
            raise RequestError(
                409,
                f"Model {source.sha256[:12]} was already transferred as {config} generation "
                f"{model.generation}. Choose another source model",
            )
    return replace(build_transfer_item(config, source, settings, by), by=by), source


def _choose_related_champion(
    state: ClusterState, config: str, unreachable: AbstractSet[str]
) -> Model:
    available = state.available_models(unreachable)
    champions = [
        state.models.rows[row.champion]
        for row in state.configs.rows.values()
        if row.name != config and row.champion is not None and row.champion in available
    ]
    # An untrained transfer is only a copy of another configuration's model.
    sources = [
        model for model in champions if is_transferable(model) and not model.transferred_from
    ]
    if not sources:
        raise RequestError(
            409,
            "No other configuration has a trained or imported scout champion on a reachable "
            "node. Wait for a promotion, or name a source model",
        )
    return choose_source(config, sources)


def _check_source(config: str, source: Model) -> None:
    if source.config == config:
        raise RequestError(
            409,
            f"Model {source.sha256[:12]} already belongs to {config}. Choose a model of another "
            "configuration",
        )
    # Imports before state format 15 have no recorded architecture, so the job checks them.
    if architecture_name(source) is not None and not is_transferable(source):
        raise RequestError(
            409,
            f"Model {source.sha256[:12]} ({architecture_name(source)}) has weights that depend on "
            "its board. Only models of the scout presets can be transferred",
        )
