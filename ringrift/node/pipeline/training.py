"""Queue a training job when a configuration has enough new samples."""

from collections.abc import Set as AbstractSet
from itertools import islice, pairwise

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.node.pipeline.devices import (
    can_start_preset,
    is_gpu_only,
    training_requirements,
)
from ringrift.node.pipeline.expiry import work_timeout_s
from ringrift.node.pipeline.growth import architecture_name, architectures_differ, measure_plateau
from ringrift.node.pipeline.quality import estimate_quality
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.commands import AddWork, Command
from ringrift.node.state.formats import (
    CPU_FALLBACK,
    PRESET_SELECTION,
    WARM_STARTS,
)
from ringrift.node.state.models import MAX_MODELS, ConfigRow, Model, eligible_models
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import TRAINING_PRIORITY, Kind, Needs, TrainingWork
from ringrift.train.feedback.regression import rollback_reason
from ringrift.train.stats.window import (
    WARM_START_SAMPLES,
    rows_due,
    training_core_count,
    window_rows,
)
from ringrift.wire.job import Preset
from ringrift.wire.presets import TRUNKS

MAX_WINDOW_SAMPLES = 10_000_000
"""Rows that a fit draws from at most, however many were played: a job takes no larger number."""
MIN_GPU_STEPS = 64
"""A fit has so many at least: large ones only where there are rows enough."""
MAX_JOBS_PER_ROUND = 3
"""Fits of one round: each names up to 1,500 shards, and the event loop is not to wait for all."""


def schedule_training(
    state: ClusterState,
    settings: PipelineSettings,
    unreachable: AbstractSet[str] = frozenset(),
    blocked: AbstractSet[str] = frozenset(),
) -> list[Command]:
    """One training item for every active config that is due and has none open, a few at a time.

    It reads what can be had although some nodes are `away`; those `resting` may not train now. A
    fit that failed for good is tried again only after as many new rows as one that succeeded.
    """
    if len(state.models.rows) >= MAX_MODELS:
        return []
    due = (
        fit
        for config in settings.configs
        if state.configs.is_active(config) and _due(state, config, settings)
        for fit in plan_training_job(
            state, state.configs.rows[config], settings, unreachable, blocked
        )
    )
    return list(islice(due, MAX_JOBS_PER_ROUND))


def slots_required(kind: Kind, slots: int) -> int:
    """How many of a node's compute slots an item of some kind takes: a fit a quarter."""
    return training_core_count(slots) if kind == "training" else 1


def count_new_samples(state: ClusterState, config: str) -> int:
    """Full-search rows of a config since the last fit, or since the last try of one."""
    row = state.configs.rows[config]
    tried = [row.rows_fitted]
    for item in state.work.matching(config, "training"):
        if item.id < (row.training_reset or 0):
            continue  # That job had another parent or other games.
        if item.state in ("failed", "cancelled") and isinstance(item.payload, TrainingWork):
            tried.append(item.payload.rows_seen)
    return state.shards.totals_for(config).full_rows - max(tried)


def _due(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    return not state.work.live(config, "training") and not needs_more_samples(
        state, config, settings
    )


def needs_more_samples(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    """Whether the next fit of a config waits for more games."""
    return count_new_samples(state, config) < required_new_samples(state, config, settings)


def needs_warm_start(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    """Whether a configuration has no network yet and is to learn from a baseline first."""
    allowed = state.charter.current.format >= WARM_STARTS
    return settings.warm_start != "" and allowed and not state.models.for_config(config)


def required_new_samples(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """How many new rows the next fit of a config needs."""
    played = state.shards.totals_for(config).full_rows
    if played < WARM_START_SAMPLES and needs_warm_start(state, config, settings):
        return WARM_START_SAMPLES
    return rows_due(
        played,
        share=settings.fit_rows_share,
        first=settings.fit_first_rows,
        most=settings.fit_most_rows,
    )


def _lineage(
    state: ClusterState, config: str, settings: PipelineSettings, away: AbstractSet[str]
) -> tuple[list[Model], Preset | UnsetType]:
    """The networks that the next fit may go on from, and which architecture it begins with if there
    are none: those of the wanted one, else of the newest, else all. Unset means `tiny`.

    Earlier versions, and those who import networks, do not say which one they have. Such a network
    is gone on from, and the next one says it.
    """
    models = [model for model in state.models.for_config(config) if not model.rolled_back]
    row = state.configs.rows[config]
    recent = [model for model in models if not row.supersedes(model)] or models
    if state.charter.current.format < PRESET_SELECTION or (
        recent and architecture_name(recent[-1]) is None
    ):
        return models, UNSET
    if wanted := _wanted(state, config, settings, away):
        alike = [model for model in models if architecture_name(model) == TRUNKS[wanted]]
        if alike or can_start_preset(state, config, wanted, away):
            return alike, wanted
    current = [model for model in models if not architectures_differ(model, recent[-1])]
    kept = state.available_models(frozenset())
    models = current if any(model.sha256 in kept for model in current) else models
    return models, "scout" if can_start_preset(state, config, "scout", away) else UNSET


def _wanted(
    state: ClusterState, config: str, settings: PipelineSettings, away: AbstractSet[str]
) -> Preset | None:
    """The architecture to train; None where networks are to stay as they are."""
    if settings.network:
        return settings.network
    still = measure_plateau(state, config, away) if settings.feedback_growth else None
    return None if still is None else still.larger


def _has_a_parent(
    state: ClusterState, models: list[Model], row: ConfigRow, away: AbstractSet[str]
) -> bool:
    """Whether a fit can go on from one of `models`. It begins anew only if no machine of the
    cluster has any of them, and not because those that have are away."""
    at_hand, everywhere = state.available_models(away), state.available_models(frozenset())
    models = eligible_models(models, row)
    return any(model.sha256 in at_hand for model in models) or not any(
        model.sha256 in everywhere for model in models
    )


def plan_training_job(
    state: ClusterState,
    row: ConfigRow,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
    blocked: AbstractSet[str] = frozenset(),
) -> list[AddWork]:
    """The next fit of a configuration; none while its games, or its networks, are on machines that
    are away."""
    lineage, preset = _lineage(state, row.name, settings, unreachable)
    if not _has_a_parent(state, lineage, row, unreachable):
        return []
    totals = state.shards.totals_for(row.name)
    rows = training_window(state, row.name, settings)
    window = state.shards.newest(
        row.name, rows, lambda shard: state.has_reachable_holder(shard.holders, unreachable)
    )
    if not window:
        return []
    failed = _failed(state, row.name)
    parent, rollback = _parent(
        state, row, lineage, unreachable, may_return=settings.feedback_regression and failed is None
    )
    begins = parent is None and preset is not UNSET
    # What failed for good may have lacked a file that nobody has any more, or gone astray.
    afresh = parent is not None and (
        (failed is not None and failed.parent == parent.sha256)
        or not state.has_reachable_holder(parent.state_holders, unreachable)
    )
    fit = TrainingWork(
        shards=tuple(shard.facts.sha256 for shard in window),
        parent=None if parent is None else parent.sha256,
        parent_state=None if parent is None or afresh else parent.provenance.state,
        # To a network that begins now all rows are new. What is behind the window is not drawn.
        new_rows=min(rows, totals.full_rows - (0 if begins else row.rows_fitted)),
        games_seen=totals.games,
        rows_seen=totals.full_rows,
        learning_rate=settings.learning_rate,
        batch_size=settings.batch_size,
        max_reuse=_reuse(state, row.name, settings),
        window_rows=rows,
        rollback=rollback,
        preset=preset if begins else UNSET,
    )
    longest = work_timeout_s("training", row.name, settings.timeout_factor)
    # Nor is one that failed for good tried on the same few machines again.
    needs = (
        Needs()
        if failed is not None
        else training_requirements(state, parent, unreachable | blocked)
    )
    if state.charter.current.format >= CPU_FALLBACK:
        needs = Needs(gpu=needs.gpu or is_gpu_only(state, row.name, fit, longest))
    if needs.gpu:
        rows = int(fit.max_reuse * fit.new_rows) // MIN_GPU_STEPS
        largest = max(settings.batch_size, settings.card_batch_size)
        fit = replace(fit, batch_size=min(largest, max(settings.batch_size, rows)))
    work = AddWork(
        config=row.name,
        priority=TRAINING_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=longest,
        payload=fit,
        needs=needs,
    )
    return [work]


def _reuse(state: ClusterState, config: str, settings: PipelineSettings) -> float:
    """How many rows a fit may draw for each new one, by how good the newest games are."""
    if not settings.feedback_quality:
        return settings.max_reuse
    found = estimate_quality(state, config, settings, required_new_samples(state, config, settings))
    return settings.max_reuse * (1.0 if found is None else found.factor)


def training_window(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """How far back the fits of a configuration look, in full-search rows."""
    seen = state.shards.totals_for(config).full_rows
    return min(window_rows(seen, settings.window_start_rows), MAX_WINDOW_SAMPLES)


def _failed(state: ClusterState, config: str) -> TrainingWork | None:
    """The last fit of a config, if it failed for good."""
    ended = [item for item in state.work.matching(config, "training") if not item.live]
    if not ended or ended[-1].state != "failed" or not isinstance(ended[-1].payload, TrainingWork):
        return None
    return ended[-1].payload


def _parent(
    state: ClusterState,
    row: ConfigRow,
    models: list[Model],
    away: AbstractSet[str],
    *,
    may_return: bool,
) -> tuple[Model | None, str | None]:
    """Which of `models` a fit goes on from, and why, if that is not the newest that can be had.

    The newest, promoted or not: what it learned is not learned twice. Nor does a larger network
    return to a smaller champion.
    """
    at_hand = state.available_models(away)
    here = [model for model in models if model.sha256 in at_hand]
    newest = next(reversed(eligible_models(here, row)), None)
    if newest is None or row.champion is None or row.champion == newest.sha256 or not may_return:
        return newest, None
    _, reason = check_regression(state, row.champion, newest.at_ms)
    if reason is None or all(model.sha256 != row.champion for model in here):
        return newest, None
    return state.models.rows[row.champion], reason


def check_regression(
    state: ClusterState, champion: str, now_ms: int
) -> tuple[list[Model], str | None]:
    """The networks that met the champion since it came, or since training last returned to it,
    newest first; and why it is to return to it now, if it is.

    A network whose parent is not the one before it came of such a return.
    """
    first = state.models.rows[champion]
    models = state.models.for_config(first.config)
    own = [(place, model) for place, model in enumerate(models) if model.imported is UNSET]
    if own and architectures_differ(
        own[-1][1], first
    ):  # another architecture is given time to catch up
        return [], None
    returned = [
        after
        for (place, before), (next_place, after) in pairwise(own)
        if after.parent != before.sha256
        and after.generation - before.generation == next_place - place  # none between them left
    ]
    begin = max((first.generation + 1, *(model.generation for model in returned)))
    met = [
        model
        for model in reversed(models)
        if model.generation >= begin and champion in model.matches
    ]
    reason = rollback_reason(
        [model.matches[champion].histogram for model in met],
        tuple(model.at_ms / 1000 for model in returned),
        now_ms / 1000,
    )
    return met, reason
