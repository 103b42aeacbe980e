"""Queue a training job when a configuration has enough new samples."""

import math
from collections.abc import Set as AbstractSet
from itertools import islice

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.costs import size_training_job
from ringrift.cluster.pipeline.cluster.devices import (
    build_training_requirements,
    is_gpu_only,
)
from ringrift.cluster.pipeline.cluster.earlier_games import count_continued_games
from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.pipeline.cluster.scaling import (
    count_lineage_samples,
    count_selfplay_samples,
    scale_batch_size,
    scale_learning_rate,
    scale_settings,
)
from ringrift.cluster.pipeline.cluster.tracks import (
    architecture_name,
    iter_track,
    list_active_tracks,
    list_training_items,
)
from ringrift.cluster.pipeline.feedback.intensity import adjust_training_job
from ringrift.cluster.pipeline.models import growth
from ringrift.cluster.pipeline.models.parents import (
    can_start_training,
    choose_parent,
    find_origin,
    is_stored,
    select_lineage,
)
from ringrift.cluster.pipeline.models.titles import find_reference
from ringrift.cluster.pipeline.training.annealing import count_plateaus
from ringrift.cluster.pipeline.training.archive import (
    ArchiveSelection,
    Coverage,
    count_recent_selfplay_samples,
    select_archive_shards,
)
from ringrift.cluster.pipeline.training.fine_tuning import (
    apply_fine_tuning,
    estimate_shortfall,
    find_seed,
    is_suitable,
)
from ringrift.cluster.pipeline.training.track_weights import compute_track_weight
from ringrift.cluster.pipeline.training.trainers import choose_trainer
from ringrift.cluster.state.commands import AddWork, Command
from ringrift.cluster.state.models import MAX_MODELS, ConfigRow, Model
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import (
    GROWTH_TRACK,
    MAIN_TRACK,
    TRAINING_PRIORITY,
    Needs,
    TrainingWork,
    training_track,
)
from ringrift.settings.schema import PipelineSettings
from ringrift.stats.schedule import (
    WARM_START_SAMPLES,
    training_threshold,
    window_rows,
)
from ringrift.wire.presets import GROWTH_STEPS, find_preset

MAX_WINDOW_SAMPLES = 10_000_000
"""Upper bound on the training window, which is the largest value that a job accepts."""
MIN_GPU_STEPS = 1_000
"""Minimum number of optimizer steps to preserve when increasing a GPU job's batch size.

With few new samples, a GPU has time to spare, and a model learns more from many small steps.
"""
MAX_BACKLOG_ROUNDS = 1.25
"""The maximum rounds of samples that arrive during a `scout` job and count as new for the next."""
MAX_JOBS_PER_ROUND = 3
"""Each job lists its whole window of shards, so more would block the event loop."""
MAX_SHARDS_PER_ROUND = 500
"""A round ends once its jobs list this many shards. Planning takes about 15 ms per 1,000."""


def schedule_training(
    state: ClusterState,
    settings: PipelineSettings,
    unreachable: AbstractSet[str] = frozenset(),
    blocked: AbstractSet[str] = frozenset(),
) -> list[Command]:
    """Queue a job for each track that has enough new samples and no open job.

    Files stored only on `unreachable` nodes are skipped. `blocked` nodes cannot currently train.
    After a permanent failure, the next job waits for as many new samples as after a success.
    """
    if len(state.models.rows) >= MAX_MODELS:
        return []
    due = (
        job
        for config in settings.configs
        if state.configs.is_active(config)
        for track in _list_tracks_with_trial(state, config, settings, unreachable | blocked)
        if _is_training_due(state, config, settings, track)
        for job in plan_training_job(
            state,
            state.configs.rows[config],
            settings,
            unreachable,
            blocked,
            only_if_due=True,
            track=track,
        )
    )
    jobs: list[Command] = []
    shards = 0
    for job in islice(due, MAX_JOBS_PER_ROUND):
        assert isinstance(job.payload, TrainingWork), job
        jobs.append(job)
        shards += len(job.payload.shards)
        if shards >= MAX_SHARDS_PER_ROUND:
            break
    return jobs


def _list_tracks_with_trial(
    state: ClusterState, config: str, settings: PipelineSettings, unavailable: AbstractSet[str]
) -> list[str]:
    tracks = list_active_tracks(state, config, settings, unavailable)
    trial = growth.find_trial(state, config, settings) if settings.feedback_growth else None
    if growth.is_due(state, config, trial):
        tracks.append(GROWTH_TRACK)
    return tracks


def count_new_samples(state: ClusterState, config: str) -> int:
    """Count the full-search samples added since the last training job, successful or not."""
    return state.shards.totals_for(config).full_rows - _find_attempted_coverage(state, config).rows


def _find_attempted_coverage(state: ClusterState, config: str) -> Coverage:
    """Return the games and samples that training jobs have covered, successfully or not."""
    row = state.configs.rows[config]
    tried = [Coverage(row.games_fitted, row.rows_fitted)]
    for item in list_training_items(state, config):
        if item.id < (row.training_reset or 0):
            continue  # The parent model or training data changed after this job was queued.
        if item.state in ("failed", "cancelled") and isinstance(item.payload, TrainingWork):
            tried.append(Coverage(item.payload.games_seen, item.payload.rows_seen))
    return Coverage(max(each.games for each in tried), max(each.rows for each in tried))


def _is_training_due(
    state: ClusterState, config: str, settings: PipelineSettings, track: str
) -> bool:
    items = list_training_items(state, config, track)
    if any(item.live for item in items):
        return False
    if track == MAIN_TRACK:
        return not needs_more_samples(state, config, settings)
    if estimate_shortfall(state, config, settings, track) is not None:
        return False
    newest = next(iter_track(state, config, track), None)
    last_job = max(items[-1].id if items else 0, 0 if newest is None else newest.item)
    required = compute_round_samples(state, config, settings)
    return _count_samples_since(state, config, last_job, required) >= required


def _count_samples_since(state: ClusterState, config: str, index: int, limit: int) -> int:
    """Count up to `limit` full-search samples that were registered after a log index."""
    samples = 0
    for shard in state.shards.newest_first(config):
        if shard.index <= index or samples >= limit:
            break
        samples += shard.facts.full_rows
    return min(samples, limit)


def needs_more_samples(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    """Return whether the next training job is waiting for more games."""
    return count_new_samples(state, config) < compute_required_new_samples(state, config, settings)


def needs_warm_start(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    """Return whether warm start is enabled and the configuration has no model yet."""
    return settings.warm_start != "" and not any(state.models.newest_first(config))


def compute_required_new_samples(
    state: ClusterState, config: str, settings: PipelineSettings
) -> int:
    """Return the number of new samples that the next training job requires."""
    threshold = compute_round_samples(state, config, settings)
    shortfall = estimate_shortfall(state, config, settings)
    if shortfall is None:
        return threshold
    return max(threshold, count_new_samples(state, config) + shortfall.samples)


def compute_round_samples(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the new samples that the regular schedule requires."""
    available = state.shards.totals_for(config).full_rows
    if available < WARM_START_SAMPLES and needs_warm_start(state, config, settings):
        return WARM_START_SAMPLES
    counted, factor = count_selfplay_samples(state, config, settings)
    if count_continued_games(state, config):
        counted = count_lineage_samples(state, config, settings)
    threshold = training_threshold(
        counted,
        share=settings.new_samples_fraction,
        first=settings.min_new_samples,
        most=scale_settings(state, config, settings).max_new_samples,
    )
    return round(threshold * factor)


def compute_round_games(state: ClusterState, config: str, settings: PipelineSettings) -> float:
    """Return the games between two jobs on a single slot, which plays whole shards."""
    totals = state.shards.selfplay_totals_for(config)
    samples = compute_round_samples(state, config, settings)
    return max(settings.games_per_shard, samples * totals.games / max(1, totals.full_rows))


def _limit_backlog(
    state: ClusterState, config: str, settings: PipelineSettings, job: TrainingWork
) -> TrainingWork:
    """Keep a job short while training is slower than self-play.

    Otherwise each job would be longer than the previous one, and self-play would use ever older
    models. The surplus games are still drawn from the window, but less often.
    """
    previous = next(iter_track(state, config, training_track(job)), None)
    totals = state.shards.selfplay_totals_for(config)
    has_imports = any(not state.shards.rows[sha256].item for sha256 in job.shards)
    if previous is None or job.preset or has_imports:
        return job
    games = MAX_BACKLOG_ROUNDS * compute_round_games(state, config, settings)
    backlog = math.ceil(games * totals.full_rows / max(1, totals.games))
    since = _count_samples_since(state, config, previous.index, job.new_rows)
    return replace(job, new_rows=min(job.new_rows, backlog + since))


def plan_training_job(
    state: ClusterState,
    row: ConfigRow,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
    blocked: AbstractSet[str] = frozenset(),
    *,
    only_if_due: bool = False,
    track: str = MAIN_TRACK,
) -> list[AddWork]:
    """Return a track's next training job, or [] if its games or parent are unavailable.

    With `only_if_due`, also return [] if an unreachable archive shard leaves too few new samples.
    """
    lineage, preset = select_lineage(state, row.name, settings, track)
    origin = None if is_stored(state, lineage) else find_origin(state, row.name, track)
    if origin is not None:
        lineage = [origin]
    if not can_start_training(state, lineage, row, unreachable):
        return []
    failed = _find_last_failed_job(state, row.name, track)
    parent, rollback = choose_parent(
        state, row, lineage, unreachable, may_revert=settings.feedback_regression and failed is None
    )
    seed = find_seed(state, parent)
    window, samples, (_, covered, stalled) = _select_window(
        state, row.name, settings, unreachable, seed
    )
    available = sum(shard.facts.full_rows for shard in window)
    if not available:
        return []
    recent = count_recent_selfplay_samples(state, row.name, stalled)
    if stalled and only_if_due and track == MAIN_TRACK:
        advanced = max(0, covered.rows - _find_attempted_coverage(state, row.name).rows)
        if advanced + recent < compute_required_new_samples(state, row.name, settings):
            return []
    is_converted = origin is not None and find_preset(architecture_name(origin)) != preset
    is_new = preset is not UNSET and (parent is None or is_converted)
    # Reset the optimizer after a permanent failure: its state may be lost or have diverged.
    reset_optimizer = parent is not None and (
        is_new
        or (failed is not None and failed.parent == parent.sha256)
        or not state.has_reachable_holder(parent.state_holders, unreachable)
    )
    if track == MAIN_TRACK:
        # Every sample is new to a fresh model, but only samples in the window are drawn.
        new_samples = max(0, covered.rows - (0 if is_new else row.rows_fitted)) + recent
    else:
        last_job = 0 if is_new else lineage[-1].item
        new_samples = _count_samples_since(state, row.name, last_job, samples)
    active = list_active_tracks(state, row.name, settings, unreachable | blocked)
    job = TrainingWork(
        shards=tuple(shard.facts.sha256 for shard in window),
        parent=None if parent is None else parent.sha256,
        parent_state=None if parent is None or reset_optimizer else parent.provenance.state,
        new_rows=min(samples, new_samples, available),
        games_seen=covered.games,
        rows_seen=covered.rows,
        learning_rate=settings.learning_rate,
        batch_size=settings.batch_size,
        max_reuse=settings.max_reuse * compute_track_weight(state, row.name, track, active),
        window_rows=samples,
        rollback=rollback,
        preset=preset if is_new else UNSET,
    )
    if track != MAIN_TRACK:
        job = job.with_track(track)
    if seed is not None:
        job = apply_fine_tuning(job)
    timeout_s = compute_work_timeout_s("training", row.name, settings.timeout_factor)
    # After a permanent failure, do not restrict the job to the same few GPU nodes.
    needs = (
        Needs()
        if failed is not None
        else build_training_requirements(state, parent, unreachable | blocked, job.preset or None)
    )
    needs = Needs(gpu=needs.gpu or is_gpu_only(job))
    if needs.gpu:
        samples = int(job.max_reuse * job.new_rows) // MIN_GPU_STEPS
        largest = max(settings.batch_size, settings.gpu_batch_size)
        job = replace(job, batch_size=min(largest, max(settings.batch_size, samples)))
    network = job.preset or (None if parent is None else find_preset(architecture_name(parent)))
    if network in GROWTH_STEPS and not needs.gpu:
        batch_size = scale_batch_size(state, row.name, settings, unreachable | blocked)
        job = _limit_backlog(state, row.name, settings, replace(job, batch_size=batch_size))
    reference = None if parent is None or is_new else find_reference(state, parent)
    track = training_track(job)
    plateaus = 0 if reference is None else count_plateaus(state, reference, track, job.rows_seen)
    job = scale_learning_rate(state, settings, job, network, plateaus)
    required = compute_round_samples(state, row.name, settings)
    work = AddWork(
        config=row.name,
        priority=TRAINING_PRIORITY,
        max_attempts=settings.max_attempts,
        timeout_s=timeout_s,
        payload=adjust_training_job(state, row.name, settings, job, required),
        needs=needs,
    )
    work = size_training_job(state, work, unreachable | blocked)
    return [replace(work, target=choose_trainer(state, work, unreachable | blocked))]


def _select_window(
    state: ClusterState,
    config: str,
    settings: PipelineSettings,
    unreachable: AbstractSet[str],
    seed: Model | None,
) -> tuple[list[Shard], int, ArchiveSelection]:
    """Return a job's shards, the size of its window and the archive's contribution.

    Archive shards are added to the self-play window. They come first, as the oldest games, so a job
    that is short of memory leaves them out before any self-play game. A job that fine-tunes `seed`
    skips the games of earlier models, unless there are no others.
    """
    reachable = {row.id for row in state.members.nodes()} - unreachable

    def is_reachable(shard: Shard) -> bool:
        holders = shard.holders
        return not reachable.isdisjoint(holders) or state.has_reachable_holder(holders, unreachable)

    samples = compute_training_window(state, config, settings)
    selfplay = state.shards.newest(config, samples, is_reachable, archive=False)
    suitable = [] if seed is None else [it for it in selfplay if is_suitable(state, seed, it)]
    if count := sum(shard.facts.full_rows for shard in suitable):
        selfplay = suitable
        samples = min(samples, count)
    archive = select_archive_shards(
        state,
        config,
        selfplay,
        _find_attempted_coverage(state, config),
        settings.window_start_samples,
        is_reachable,
    )
    window = [*archive.shards, *selfplay]
    if archive.shards:
        samples = min(sum(shard.facts.full_rows for shard in window), MAX_WINDOW_SAMPLES)
    return window, samples, archive


def compute_training_window(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the size of a configuration's self-play window, in full-search samples."""
    _, factor = count_selfplay_samples(state, config, settings)
    counted = count_lineage_samples(state, config, settings)
    window = round(
        window_rows(counted, scale_settings(state, config, settings).window_start_samples) * factor
    )
    return min(window, MAX_WINDOW_SAMPLES)


def _find_last_failed_job(state: ClusterState, config: str, track: str) -> TrainingWork | None:
    """Return the last finished training job if it failed permanently."""
    ended = [item for item in list_training_items(state, config, track) if not item.live]
    if not ended or ended[-1].state != "failed" or not isinstance(ended[-1].payload, TrainingWork):
        return None
    return ended[-1].payload
