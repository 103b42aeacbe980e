"""Queue a training job when a configuration has enough new samples."""

from collections.abc import Set as AbstractSet
from itertools import islice, pairwise

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from ringrift.node.pipeline.archive import (
    ArchiveSelection,
    Coverage,
    count_recent_selfplay_samples,
    select_archive_shards,
)
from ringrift.node.pipeline.devices import (
    build_training_requirements,
    can_start_preset,
    is_gpu_only,
)
from ringrift.node.pipeline.expiry import compute_work_timeout_s
from ringrift.node.pipeline.growth import architecture_name, architectures_differ, measure_plateau
from ringrift.node.pipeline.intensity import adjust_training_job
from ringrift.node.runtime.settings import PipelineSettings
from ringrift.node.state.commands import AddWork, Command
from ringrift.node.state.formats import (
    CPU_FALLBACK,
    PRESET_SELECTION,
    WARM_STARTS,
)
from ringrift.node.state.models import MAX_MODELS, ConfigRow, Model, list_eligible_models
from ringrift.node.state.shards import Shard
from ringrift.node.state.state import ClusterState
from ringrift.node.state.work import TRAINING_PRIORITY, Kind, Needs, TrainingWork
from ringrift.train.feedback.regression import rollback_reason
from ringrift.train.stats.window import (
    WARM_START_SAMPLES,
    long_game_factor,
    training_core_count,
    training_threshold,
    window_rows,
)
from ringrift.wire.job import Preset
from ringrift.wire.presets import TRUNKS

MAX_WINDOW_SAMPLES = 10_000_000
"""Upper bound on the training window, which is the largest value that a job accepts."""
MIN_GPU_STEPS = 64
"""Minimum number of optimizer steps to preserve when increasing a GPU job's batch size."""
MAX_JOBS_PER_ROUND = 3
"""Maximum number of training jobs queued per scheduling round.

Each job lists up to 1,500 shards, so the limit keeps the event loop responsive.
"""


def schedule_training(
    state: ClusterState,
    settings: PipelineSettings,
    unreachable: AbstractSet[str] = frozenset(),
    blocked: AbstractSet[str] = frozenset(),
) -> list[Command]:
    """Queue a job for each active configuration that has enough new samples and no open job.

    Files stored only on `unreachable` nodes are skipped. `blocked` nodes cannot currently train.
    After a permanent failure, the next job waits for as many new samples as after a success.
    """
    if len(state.models.rows) >= MAX_MODELS:
        return []
    due = (
        job
        for config in settings.configs
        if state.configs.is_active(config) and _is_training_due(state, config, settings)
        for job in plan_training_job(
            state, state.configs.rows[config], settings, unreachable, blocked, only_if_due=True
        )
    )
    return list(islice(due, MAX_JOBS_PER_ROUND))


def count_required_slots(kind: Kind, slots: int) -> int:
    """Return the slots that an item occupies: a quarter of the node for training, otherwise 1."""
    return training_core_count(slots) if kind == "training" else 1


def count_new_samples(state: ClusterState, config: str) -> int:
    """Count the full-search samples added since the last training job, successful or not."""
    return state.shards.totals_for(config).full_rows - _find_attempted_coverage(state, config).rows


def _find_attempted_coverage(state: ClusterState, config: str) -> Coverage:
    """Return the games and samples that training jobs have covered, successfully or not."""
    row = state.configs.rows[config]
    tried = [Coverage(row.games_fitted, row.rows_fitted)]
    for item in state.work.matching(config, "training"):
        if item.id < (row.training_reset or 0):
            continue  # The parent model or training data changed after this job was queued.
        if item.state in ("failed", "cancelled") and isinstance(item.payload, TrainingWork):
            tried.append(Coverage(item.payload.games_seen, item.payload.rows_seen))
    return Coverage(max(each.games for each in tried), max(each.rows for each in tried))


def _is_training_due(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    return not state.work.live(config, "training") and not needs_more_samples(
        state, config, settings
    )


def needs_more_samples(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    """Return whether the next training job is waiting for more games."""
    return count_new_samples(state, config) < compute_required_new_samples(state, config, settings)


def needs_warm_start(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    """Return whether warm start is enabled and the configuration has no model yet."""
    allowed = state.charter.current.format >= WARM_STARTS
    return settings.warm_start != "" and allowed and not state.models.for_config(config)


def compute_required_new_samples(
    state: ClusterState, config: str, settings: PipelineSettings
) -> int:
    """Return the number of new samples that the next training job requires."""
    available = state.shards.totals_for(config).full_rows
    if available < WARM_START_SAMPLES and needs_warm_start(state, config, settings):
        return WARM_START_SAMPLES
    counted, factor = count_selfplay_samples(state, config, settings)
    threshold = training_threshold(
        counted,
        share=settings.fit_rows_share,
        first=settings.fit_first_rows,
        most=settings.fit_most_rows,
    )
    return round(threshold * factor)


def count_selfplay_samples(
    state: ClusterState, config: str, settings: PipelineSettings
) -> tuple[int, float]:
    """Return the samples that count towards thresholds, and the actual samples per counted one."""
    totals = state.shards.selfplay_totals_for(config)
    factor = long_game_factor(totals.full_rows, totals.games, settings.max_samples_per_game)
    return round(totals.full_rows / factor), factor


def _select_lineage(
    state: ClusterState, config: str, settings: PipelineSettings, unreachable: AbstractSet[str]
) -> tuple[list[Model], Preset | UnsetType]:
    """Return the possible training parents, and the preset to start from if there are none.

    Models with the target architecture are preferred, then those with the newest model's
    architecture, then all models. An unset preset means `tiny`.

    Imports and models from older versions have no recorded architecture. Training continues from
    them, and the resulting model records it.
    """
    models = [model for model in state.models.for_config(config) if not model.rolled_back]
    row = state.configs.rows[config]
    recent = [model for model in models if not row.supersedes(model)] or models
    if state.charter.current.format < PRESET_SELECTION or (
        recent and architecture_name(recent[-1]) is None
    ):
        return models, UNSET
    if wanted := _choose_target_preset(state, config, settings, unreachable):
        matching = [model for model in models if architecture_name(model) == TRUNKS[wanted]]
        if matching or can_start_preset(state, config, wanted, unreachable):
            return matching, wanted
    current = [model for model in models if not architectures_differ(model, recent[-1])]
    kept = state.available_models(frozenset())
    models = current if any(model.sha256 in kept for model in current) else models
    return models, "scout" if can_start_preset(state, config, "scout", unreachable) else UNSET


def _choose_target_preset(
    state: ClusterState, config: str, settings: PipelineSettings, unreachable: AbstractSet[str]
) -> Preset | None:
    """Return the preset to train, or None to keep the current architecture."""
    if settings.network:
        return settings.network
    plateau = measure_plateau(state, config, unreachable) if settings.feedback_growth else None
    return None if plateau is None else plateau.larger


def _can_start_training(
    state: ClusterState, models: list[Model], row: ConfigRow, unreachable: AbstractSet[str]
) -> bool:
    """Return whether a parent model is available or training may start from scratch.

    Training restarts only if no member holds any of `models`, never just because the holders are
    unreachable.
    """
    available, stored = state.available_models(unreachable), state.available_models(frozenset())
    models = list_eligible_models(models, row)
    return any(model.sha256 in available for model in models) or not any(
        model.sha256 in stored for model in models
    )


def plan_training_job(
    state: ClusterState,
    row: ConfigRow,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
    blocked: AbstractSet[str] = frozenset(),
    *,
    only_if_due: bool = False,
) -> list[AddWork]:
    """Return a configuration's next training job, or [] if its games or parent are unavailable.

    With `only_if_due`, also return [] if an unreachable archive shard leaves too few new samples.
    """
    lineage, preset = _select_lineage(state, row.name, settings, unreachable)
    if not _can_start_training(state, lineage, row, unreachable):
        return []
    window, samples, (_, covered, stalled) = _select_window(state, row.name, settings, unreachable)
    if not any(shard.facts.full_rows for shard in window):
        return []
    recent = count_recent_selfplay_samples(state, row.name, stalled)
    if stalled and only_if_due:
        advanced = max(0, covered.rows - _find_attempted_coverage(state, row.name).rows)
        if advanced + recent < compute_required_new_samples(state, row.name, settings):
            return []
    failed = _find_last_failed_job(state, row.name)
    parent, rollback = _choose_parent(
        state, row, lineage, unreachable, may_revert=settings.feedback_regression and failed is None
    )
    from_scratch = parent is None and preset is not UNSET
    # Reset the optimizer after a permanent failure: its state may be lost or have diverged.
    reset_optimizer = parent is not None and (
        (failed is not None and failed.parent == parent.sha256)
        or not state.has_reachable_holder(parent.state_holders, unreachable)
    )
    job = TrainingWork(
        shards=tuple(shard.facts.sha256 for shard in window),
        parent=None if parent is None else parent.sha256,
        parent_state=None if parent is None or reset_optimizer else parent.provenance.state,
        # Every sample is new to a fresh model, but only samples in the window are drawn.
        new_rows=min(
            samples, max(0, covered.rows - (0 if from_scratch else row.rows_fitted)) + recent
        ),
        games_seen=covered.games,
        rows_seen=covered.rows,
        learning_rate=settings.learning_rate,
        batch_size=settings.batch_size,
        max_reuse=settings.max_reuse,
        window_rows=samples,
        rollback=rollback,
        preset=preset if from_scratch else UNSET,
    )
    timeout_s = compute_work_timeout_s("training", row.name, settings.timeout_factor)
    # After a permanent failure, do not restrict the job to the same few GPU nodes.
    needs = (
        Needs()
        if failed is not None
        else build_training_requirements(state, parent, unreachable | blocked)
    )
    if state.charter.current.format >= CPU_FALLBACK:
        needs = Needs(gpu=needs.gpu or is_gpu_only(state, row.name, job, timeout_s))
    if needs.gpu:
        samples = int(job.max_reuse * job.new_rows) // MIN_GPU_STEPS
        largest = max(settings.batch_size, settings.card_batch_size)
        job = replace(job, batch_size=min(largest, max(settings.batch_size, samples)))
    required = compute_required_new_samples(state, row.name, settings)
    job = adjust_training_job(state, row.name, settings, job, required)
    work = AddWork(
        config=row.name,
        priority=TRAINING_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=timeout_s,
        payload=job,
        needs=needs,
    )
    return [work]


def _select_window(
    state: ClusterState, config: str, settings: PipelineSettings, unreachable: AbstractSet[str]
) -> tuple[list[Shard], int, ArchiveSelection]:
    """Return a job's shards, the size of its window and the archive's contribution.

    Archive shards are added to the self-play window. They come first, as the oldest games, so a job
    that is short of memory leaves them out before any self-play game.
    """

    def is_reachable(shard: Shard) -> bool:
        return state.has_reachable_holder(shard.holders, unreachable)

    samples = compute_training_window(state, config, settings)
    selfplay = state.shards.newest(config, samples, is_reachable, archive=False)
    archive = select_archive_shards(
        state,
        config,
        selfplay,
        _find_attempted_coverage(state, config),
        settings.window_start_rows,
        is_reachable,
    )
    window = [*archive.shards, *selfplay]
    if archive.shards:
        samples = min(sum(shard.facts.full_rows for shard in window), MAX_WINDOW_SAMPLES)
    return window, samples, archive


def compute_training_window(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the size of a configuration's self-play window, in full-search samples."""
    counted, factor = count_selfplay_samples(state, config, settings)
    window = round(window_rows(counted, settings.window_start_rows) * factor)
    return min(window, MAX_WINDOW_SAMPLES)


def _find_last_failed_job(state: ClusterState, config: str) -> TrainingWork | None:
    """Return the last finished training job if it failed permanently."""
    ended = [item for item in state.work.matching(config, "training") if not item.live]
    if not ended or ended[-1].state != "failed" or not isinstance(ended[-1].payload, TrainingWork):
        return None
    return ended[-1].payload


def _choose_parent(
    state: ClusterState,
    row: ConfigRow,
    models: list[Model],
    unreachable: AbstractSet[str],
    *,
    may_revert: bool,
) -> tuple[Model | None, str | None]:
    """Return the training parent, and the reason if training reverts to the champion.

    The default is the newest available model, promoted or not, so that no progress is discarded.
    Training never reverts to a champion with a different architecture.
    """
    available = state.available_models(unreachable)
    candidates = [model for model in models if model.sha256 in available]
    newest = next(reversed(list_eligible_models(candidates, row)), None)
    if newest is None or row.champion is None or row.champion == newest.sha256 or not may_revert:
        return newest, None
    _, reason = check_regression(state, row.champion, newest.at_ms)
    if reason is None or all(model.sha256 != row.champion for model in candidates):
        return newest, None
    return state.models.rows[row.champion], reason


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
    models = state.models.for_config(first.config)
    trained = [(index, model) for index, model in enumerate(models) if model.imported is UNSET]
    if trained and architectures_differ(
        trained[-1][1], first
    ):  # Give a new architecture time to catch up.
        return [], None
    reverted = [
        after
        for (index, before), (next_index, after) in pairwise(trained)
        if after.parent != before.sha256
        and after.generation - before.generation == next_index - index  # No retired model between.
    ]
    first_generation = max((first.generation + 1, *(model.generation for model in reverted)))
    challengers = [
        model
        for model in reversed(models)
        if model.generation >= first_generation and champion in model.matches
    ]
    reason = rollback_reason(
        [model.matches[champion].histogram for model in challengers],
        tuple(model.at_ms / 1000 for model in reverted),
        now_ms / 1000,
    )
    return challengers, reason
