"""Scale the learning settings, which suit a few cores, to a configuration's self-play throughput.

Throughput is measured in search effort rather than in samples. Otherwise a larger search budget
would lower the measurement that raised it.
"""

import math
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Final

from msgspec import UNSET
from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.devices import has_gpu_node
from ringrift.cluster.pipeline.cluster.earlier_games import count_earlier_games
from ringrift.cluster.pipeline.cluster.tracks import find_track, iter_track
from ringrift.cluster.pipeline.shared import BEST_FIRST_COST, scale_search_budget
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import GPU_TRACK, TrainingWork
from ringrift.settings.schema import MAX_SIMULATIONS, PipelineSettings
from ringrift.stats.schedule import MAX_SAMPLES_PER_GAME, compute_batch_size, long_game_factor
from ringrift.wire.job import ENDLESS_GAMES, Preset

BASE_DECISIONS_PER_S: Final = 1_200.0
"""The decisions per second, at the configured budget, up to which nothing is scaled."""
MAX_SCALE: Final = 64
MAX_WINDOW_START: Final = 250_000
"""KataGo's initial window, which was tuned for dozens of GPUs."""
YOUNG_JOBS_PER_THREAD: Final = 1.7
MATURE_JOBS_PER_THREAD: Final = 4.0
"""The self-play jobs that one training thread keeps up with, for the cheap and the deep search."""
MAX_TRAINING_THREADS: Final = 8
MAX_SURPLUS_SIMULATIONS: Final = 384
"""KataGo averages about 400 simulations per move."""
TIMED_JOBS: Final = 10
MIN_TIMED_JOB_S: Final = 30.0
"""A shorter training job mostly measures its own startup, so it is only a lower bound."""
MIN_SPAN_S: Final = 60
MAX_SPAN_S: Final = 600
"""The period over which throughput is measured."""
MAX_SAMPLED_SHARDS: Final = 128
"""Shards of that period that are read. More would not change a result that is a power of two."""
MAX_SKIPPED_IMPORTS: Final = 1_000
"""Bounds the search for the newest self-play shard after a large import."""
_WIDTHS: Final[dict[Preset | None, int]] = {
    "v2": 96,
    "v3": 192,
    "v4": 128,
    "v5": 160,
    "v5-heavy": 160,
    "v5-heavy-large": 256,
}
_TUNED_WIDTH: Final = 32
"""The channel count that the default learning rate was tuned for."""


def _measure_simulation_rate(state: ClusterState, config: str) -> float:
    """Return the recent simulations per second of full searches, or 0 if that is unknown."""
    recent = islice(state.shards.newest_first(config, archive=False), MAX_SKIPPED_IMPORTS)
    newest = next((shard for shard in recent if shard.item), None)
    if newest is None:
        return 0.0
    sample, step = state.shards.sample_before(newest, 1000 * MAX_SPAN_S, MAX_SAMPLED_SHARDS)
    span_s = simulations = latest = 0.0
    for shard in sample:
        if not shard.item:
            continue  # imported
        # A shard's games were played before it was registered, so the oldest shard does not count.
        span_s = (newest.at_ms - shard.at_ms) / 1000
        simulations += step * latest
        quality = shard.facts.quality
        latest = shard.facts.full_rows * (0 if quality is UNSET else quality.simulations or 0)
    return simulations / span_s if span_s >= MIN_SPAN_S else 0.0


def _convert_to_scale(simulation_rate: float, settings: PipelineSettings) -> int:
    """Return a throughput as a multiple of the base rate, rounded down to a power of two."""
    decisions = simulation_rate / (settings.full_simulations * settings.full_fraction)
    return _round_scale(decisions / BASE_DECISIONS_PER_S)


def _round_scale(ratio: float) -> int:
    return min(MAX_SCALE, 1 << max(0, int(ratio).bit_length() - 1))


def measure_training_capacity(state: ClusterState, config: str) -> float | None:
    """Return the samples per second that training can use, if that is known.

    The GPU track counts even while a small model plays, because it needs games to overtake it.
    """
    generator = state.models.rows.get(state.configs.rows[config].generator or "")
    if generator is None:
        return None
    tracks = {find_track(state, generator)}
    if has_gpu_node(state, "training", frozenset()):
        tracks.add(GPU_TRACK)
    models = (it for track in tracks for it in islice(iter_track(state, config, track), TIMED_JOBS))
    jobs = [it.training for it in models if it.training is not None and it.training.seconds]
    if not any(job.seconds >= MIN_TIMED_JOB_S for job in jobs):
        return None
    return max(job.rows_drawn / job.seconds for job in jobs) or None


def scale_settings(
    state: ClusterState, config: str, settings: PipelineSettings
) -> PipelineSettings:
    """Return the settings with the cadence, window, item size and search budget scaled."""
    rate = _measure_simulation_rate(state, config) if settings.scale_with_throughput else 0.0
    is_deep = rate > 0 and is_mature(state, config, settings)
    scale = _convert_to_scale(rate * (BEST_FIRST_COST if is_deep else 1), settings)
    if scale == 1:
        return settings
    search = 1
    simulations = scale_search_budget(settings, config, is_deep).full_simulations
    if (capacity := measure_training_capacity(state, config)) is not None:
        # Games that training cannot use would only fill the disks. Rounding down keeps it busy.
        affordable = min(MAX_SURPLUS_SIMULATIONS, rate * settings.max_reuse / capacity)
        search = max(1, int(affordable / simulations))
    # A young run's rounds are short on any hardware, and a wider window would keep its worst games.
    counted, _ = count_selfplay_samples(state, config, settings)
    rounds = _round_scale(settings.new_samples_fraction * counted / settings.max_new_samples)
    samples = max(1, min(scale // search, rounds))
    window = settings.window_start_samples
    return replace(
        settings,
        max_new_samples=settings.max_new_samples * samples,
        window_start_samples=max(window, min(MAX_WINDOW_START, window * samples)),
        selfplay_games_per_item=min(ENDLESS_GAMES, settings.selfplay_games_per_item * samples),
        games_per_shard=min(ENDLESS_GAMES, settings.games_per_shard * samples),
        full_simulations=min(MAX_SIMULATIONS, settings.full_simulations * search),
        cheap_simulations=min(MAX_SIMULATIONS, settings.cheap_simulations * search),
    )


def limit_threads(slots: int) -> int:
    """Return the most threads on which a node with `slots` slots trains a small model."""
    return max(1, slots // 2)


def scale_batch_size(
    state: ClusterState, config: str, settings: PipelineSettings, unavailable: AbstractSet[str]
) -> int:
    """Return the batch size of a `scout` network, which decides the number of its threads."""
    if not settings.scale_with_throughput:
        return settings.batch_size
    playing = sum(item.claim is not None for item in state.work.live(config, "selfplay"))
    nodes = (it for it in state.members.nodes() if it.is_schedulable and it.id not in unavailable)
    trainers = (it.boot_record.abilities for it in nodes if it.boot_record is not None)
    slots = max((it.slots for it in trainers if "training" in it.kinds), default=1)
    is_deep = is_mature(state, config, settings)
    needed = math.ceil(playing / (MATURE_JOBS_PER_THREAD if is_deep else YOUNG_JOBS_PER_THREAD))
    threads = min(needed, limit_threads(slots), MAX_TRAINING_THREADS)
    return max(settings.batch_size, compute_batch_size(threads) if threads > 1 else 0)


def count_selfplay_samples(
    state: ClusterState, config: str, settings: PipelineSettings
) -> tuple[int, float]:
    """Return the samples that count towards thresholds, and the actual samples per counted one."""
    totals = state.shards.selfplay_totals_for(config)
    factor = long_game_factor(totals.full_rows, totals.games, settings.max_samples_per_game)
    return round(totals.full_rows / factor), factor


def count_lineage_samples(state: ClusterState, config: str, settings: PipelineSettings) -> int:
    """Return the samples that count towards thresholds, including those of a built-in model."""
    counted, _ = count_selfplay_samples(state, config, settings)
    per_game = min(settings.max_samples_per_game, MAX_SAMPLES_PER_GAME)
    return counted + per_game * count_earlier_games(state, config)


def is_mature(state: ClusterState, config: str, settings: PipelineSettings) -> bool:
    """Return whether a configuration's self-play uses the served search.

    A young model learns more from many cheap games, and a mature model has little left to learn
    from them.
    """
    if not state.features.deep_selfplay:
        return False
    return 0 < settings.deep_search_samples <= count_lineage_samples(state, config, settings)


def get_width_factor(preset: Preset | None) -> float:
    """Return the factor by which a preset's width scales the default learning rate."""
    return _TUNED_WIDTH / _WIDTHS.get(preset, _TUNED_WIDTH)


def scale_learning_rate(
    state: ClusterState,
    settings: PipelineSettings,
    work: TrainingWork,
    preset: Preset | None,
    plateaus: int,
) -> TrainingWork:
    """Adapt the learning rate, which is tuned for `scout`, to a job's batch size and network.

    Adam's best rate grows with the square root of the batch size (Malladi et al. 2022) and falls in
    proportion to the network's width (Yang et al. 2022). It also halves after each plateau.
    """
    if not settings.scale_with_throughput:
        return work
    factor = math.sqrt(work.batch_size / settings.batch_size)
    factor *= get_width_factor(preset)
    factor /= 2**plateaus
    return replace(work, learning_rate=min(1.0, work.learning_rate * factor))
