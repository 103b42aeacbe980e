"""Protect an imported or transferred model, the seed, from its first training jobs.

The regular schedule starts with a few dozen games, which suits random weights but makes a strong
model worse. Training a seed therefore waits for more games, and its first jobs fine-tune: they skip
the games of the models that it replaced, keep its normalization statistics, and use a lower
learning rate.
"""

import math
from typing import Final, NamedTuple

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.tracks import iter_track
from ringrift.cluster.pipeline.models.parents import find_origin
from ringrift.cluster.state.models import Model, is_trusted
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import MAIN_TRACK, TrainingWork
from ringrift.settings.schema import PipelineSettings

MIN_GAMES: Final = 300
"""The games that a seed's first job waits for. All samples of a game share one outcome."""
MAX_WAIT_FACTOR: Final = 14
"""Limit on that wait, as a multiple of the samples that trigger a first job from random weights.

It applies to the large boards, whose games are long and take many times as long to play.
"""
FINE_TUNING_GAMES: Final = 700
"""The games after a seed's first job until regular training, whose window then holds about 600."""
LEARNING_RATE_FACTOR: Final = 1 / 3
"""A seed has no optimizer state, and the full rate would undo part of its training."""


class Shortfall(NamedTuple):
    """The estimated games and full-search samples that training still waits for."""

    games: int
    samples: int


def find_seed(state: ClusterState, parent: Model | None) -> Model | None:
    """Return the seed that a job on `parent` would fine-tune, or None for regular training."""
    if parent is None:
        return None
    games = state.shards.totals_for(parent.config).games
    for model in state.models.iter_lineage(parent):
        if model.training is None:
            return model if model.is_seed else None
        if games - model.games_seen >= FINE_TUNING_GAMES:
            break
    return None


def is_suitable(state: ClusterState, seed: Model, shard: Shard) -> bool:
    """Return whether a shard was imported, or played after the seed replaced the earlier models."""
    if not shard.item:
        return True
    if shard.index < seed.index:
        return False
    row = state.configs.rows[seed.config]
    player = state.models.rows.get(shard.facts.source)
    if player is None:
        return row.generator is None
    # New games always count, so the wait also ends if the seed never becomes the self-play model.
    if player.sha256 in (seed.sha256, row.generator, row.cpu_generator):
        return True
    return player.generation > seed.generation and not row.supersedes(player)


def estimate_shortfall(
    state: ClusterState, config: str, settings: PipelineSettings, track: str = MAIN_TRACK
) -> Shortfall | None:
    """Return what a track's seed still needs before it is trained, or None if it does not wait."""
    if not state.models.list_imported(config):
        return None
    seed = find_seed(state, _find_next_parent(state, config, track))
    if seed is None:
        return None
    # Shards outside the window are retired, so a longer wait might never end.
    max_samples = min(MAX_WAIT_FACTOR * settings.min_new_samples, settings.window_start_samples)
    games = 0
    samples = 0
    for shard in state.shards.newest_first(config):
        if shard.item and shard.index < seed.index:
            break
        if is_suitable(state, seed, shard):
            games += shard.facts.games
            samples += shard.facts.full_rows
        if games >= MIN_GAMES or samples >= max_samples:
            return None
    if not samples:
        return Shortfall(MIN_GAMES - games, max_samples)
    return Shortfall(
        min(MIN_GAMES - games, math.ceil((max_samples - samples) * games / samples)),
        min(max_samples - samples, math.ceil((MIN_GAMES - games) * samples / games)),
    )


def apply_fine_tuning(job: TrainingWork) -> TrainingWork:
    """Return `job` as a fine-tuning job."""
    # The lower learning rate does not help while the statistics change.
    return replace(job.with_fine_tuning(), learning_rate=job.learning_rate * LEARNING_RATE_FACTOR)


def _find_next_parent(state: ClusterState, config: str, track: str) -> Model | None:
    """Return the model that training normally continues from, without listing all models."""
    row = state.configs.rows[config]
    for model in iter_track(state, config, track):
        if is_trusted(model, row.champion) and not row.supersedes(model):
            return model
    usable = (model for model in iter_track(state, config, track) if not model.rolled_back)
    return next(usable, None) or find_origin(state, config, track)
