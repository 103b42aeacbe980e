"""Choose the model that a training job continues from, or the preset that it starts with."""

from collections.abc import Iterable
from collections.abc import Set as AbstractSet
from itertools import islice, pairwise
from typing import cast

from msgspec import UNSET, UnsetType

from ringrift.cluster.pipeline.cluster.tracks import (
    DEFAULT_GPU_PRESET,
    allows_gpu_track,
    architecture_name,
    architectures_differ,
    find_track,
    is_gpu_model,
)
from ringrift.cluster.pipeline.models.growth import find_trial
from ringrift.cluster.pipeline.models.titles import (
    find_holder,
    find_reference,
    is_replaced_by_import,
)
from ringrift.cluster.state.models import ConfigRow, Model, list_eligible_models
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CHAMPION, CPU_CHAMPION
from ringrift.cluster.state.work import GPU_TRACK, GROWTH_TRACK, MAIN_TRACK
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.feedback.regression import ROLLBACK_WINDOW_S, rollback_reason
from ringrift.wire.job import Preset
from ringrift.wire.presets import GPU_ONLY_PRESETS, find_preset

MAX_LINEAGE_MODELS = 200
"""The newest models of a configuration that are always considered as training parents.

Older models count only while their files are kept, which spares a pass over thousands of them.
"""


def select_lineage(
    state: ClusterState,
    config: str,
    settings: PipelineSettings,
    track: str = MAIN_TRACK,
) -> tuple[list[Model], Preset | UnsetType]:
    """Return the possible training parents, and the preset to start from if there are none.

    The main track prefers the architecture that is set, then that of the served model, and then all
    models. An unset preset means `tiny`. The other tracks start again after an import has won.

    Models from older versions have no recorded architecture. Training continues from them, and the
    resulting model records it.
    """
    models = [
        model
        for model in _list_possible_parents(state, config)
        if not model.rolled_back and find_track(state, model) == track
    ]
    # An import must not change the architecture unless it is promoted.
    recent = list_eligible_models(models, state.configs.rows[config])
    if track != MAIN_TRACK:
        if track == GROWTH_TRACK:
            models, preset = _select_trial_lineage(state, config, models, settings)
        else:
            models, preset = _select_secondary_lineage(models, recent, settings, track)
        is_replaced = bool(models) and is_replaced_by_import(state, models[-1])
        return [] if is_replaced and find_origin(state, config, track) else models, preset
    if recent and architecture_name(recent[-1]) is None:
        return models, UNSET
    served = find_holder(state, config, CPU_CHAMPION)
    has_grown = served is not None and served.track == GROWTH_TRACK and allows_gpu_track(settings)
    if (wanted := settings.network) and not has_grown:
        matching = [model for model in models if find_preset(architecture_name(model)) == wanted]
        if matching or wanted not in GPU_ONLY_PRESETS:
            return matching, wanted
    # If another track's model is served, that track already trains its architecture.
    if served is not None and served in models and architecture_name(served):
        recent = [served]
    current = [model for model in models if not architectures_differ(model, recent[-1])]
    models = current if is_stored(state, current) else models
    return models, "scout"


def find_origin(state: ClusterState, config: str, track: str) -> Model | None:
    """Return the model that a track starts from if it has no stored model of its architecture.

    Only the GPU track starts from a GPU model, which CPUs could not imitate in time. Before the
    first promotion, the self-play model takes the place of the title holder.
    """
    is_on_gpu = track == GPU_TRACK
    holder = find_holder(state, config, CHAMPION if is_on_gpu else CPU_CHAMPION)
    player = state.configs.rows[config].get_selfplay_model(has_gpu=is_on_gpu)
    origin = holder or state.models.rows.get(player or "")
    if origin is None or (is_gpu_model(state, origin) and not is_on_gpu):
        return None
    return origin if is_stored(state, [origin]) else None


def is_stored(state: ClusterState, models: Iterable[Model]) -> bool:
    """Return whether a member holds the file of any of `models`, even if it is unreachable."""
    stored = state.available_models(frozenset())
    return any(model.sha256 in stored for model in models)


def _list_possible_parents(state: ClusterState, config: str) -> list[Model]:
    """Return the newest models and the older ones whose files are kept, oldest first."""
    recent = islice(state.models.newest_first(config), MAX_LINEAGE_MODELS)
    kept = (model for model in state.list_models_in_use() if model.config == config)
    models = {model.sha256: model for model in (*recent, *kept)}
    return sorted(models.values(), key=lambda model: (model.generation, model.sha256))


def _select_secondary_lineage(
    models: list[Model], recent: list[Model], settings: PipelineSettings, track: str
) -> tuple[list[Model], Preset]:
    wanted = (settings.network or settings.gpu_network) if track == GPU_TRACK else track
    if wanted:
        matching = [model for model in models if find_preset(architecture_name(model)) == wanted]
        return matching, cast(Preset, wanted)
    current = [model for model in models if not architectures_differ(model, recent[-1])]
    newest = find_preset(architecture_name(recent[-1])) if recent else None
    return current, newest or DEFAULT_GPU_PRESET


def _select_trial_lineage(
    state: ClusterState, config: str, models: list[Model], settings: PipelineSettings
) -> tuple[list[Model], Preset]:
    trial = find_trial(state, config, settings)
    assert trial is not None, config
    matching = (it for it in models if find_preset(architecture_name(it)) == trial.preset)
    return [model for model in matching if model.games_seen >= trial.start], trial.preset


def can_start_training(
    state: ClusterState, models: list[Model], row: ConfigRow, unreachable: AbstractSet[str]
) -> bool:
    """Return whether a parent model is available or training may start from scratch.

    Training restarts only if no member holds any of `models`, never just because the holders are
    unreachable.
    """
    available = state.available_models(unreachable)
    models = list_eligible_models(models, row)
    return any(model.sha256 in available for model in models) or not is_stored(state, models)


def choose_parent(
    state: ClusterState,
    row: ConfigRow,
    models: list[Model],
    unreachable: AbstractSet[str],
    *,
    may_revert: bool,
) -> tuple[Model | None, str | None]:
    """Return the training parent, and the reason if training reverts to the track's reference.

    The default is the newest available model, promoted or not, so that no progress is discarded.
    Training never reverts to a model with a different architecture.
    """
    available = state.available_models(unreachable)
    candidates = [model for model in models if model.sha256 in available]
    newest = next(reversed(list_eligible_models(candidates, row)), None)
    reference = None if newest is None else find_reference(state, newest)
    if newest is None or reference is None or reference is newest or not may_revert:
        return newest, None
    _, reason = check_regression(state, reference.sha256, newest.at_ms)
    if reason is None or all(model.sha256 != reference.sha256 for model in candidates):
        return newest, None
    return reference, reason


def _list_models_for_regression(
    state: ClusterState, champion: Model, track: str, now_ms: int
) -> list[Model]:
    """Return the models since the champion and within the rollback window, oldest first.

    The list starts at an earlier trained model of the track, to which the next one is compared.
    """
    since_ms = now_ms - 1000 * ROLLBACK_WINDOW_S
    models: list[Model] = []
    for model in state.models.newest_first(champion.config):
        models.append(model)
        is_old = model.generation <= champion.generation and model.at_ms <= since_ms
        if is_old and model.imported is UNSET and find_track(state, model) == track:
            break
    return models[::-1]


def check_regression(
    state: ClusterState, champion: str, now_ms: int
) -> tuple[list[Model], str | None]:
    """Decide whether training should revert to the champion.

    Earlier reversions are recognized by a model whose parent is not its predecessor.

    Returns:
        The candidates tested since the promotion or last reversion, newest first, and the reason to
        revert, or None.
    """
    first = state.models.rows[champion]
    track = find_track(state, first)
    models = _list_models_for_regression(state, first, track, now_ms)
    related = [(index, m) for index, m in enumerate(models) if find_track(state, m) == track]
    trained = [(index, model) for index, model in related if model.imported is UNSET]
    if trained and architectures_differ(trained[-1][1], first):
        return [], None  # It can lose at equal time without having become any weaker.
    reverted = [
        after
        for (index, before), (next_index, after) in pairwise(trained)
        if after.parent != before.sha256
        and not architectures_differ(after, before)
        and after.generation - before.generation == next_index - index  # No retired model between.
    ]
    first_generation = max((first.generation + 1, *(model.generation for model in reverted)))
    challengers = [
        model
        for _, model in reversed(related)
        if model.generation >= first_generation and champion in model.matches
    ]
    reason = rollback_reason(
        [model.matches[champion].histogram for model in challengers],
        tuple(model.at_ms / 1000 for model in reverted),
        now_ms / 1000,
    )
    return challengers, reason
