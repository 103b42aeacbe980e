"""Schedule training on archive shards, which hold imported games without search results.

An archive can be far larger than the training window and weaker than recent self-play, so it is
kept outside the window. Consecutive training jobs each add one part of the archive to their window
until all of it has been used. Afterward, it only fills up a window that is still small.

No extra state is needed: `games_fitted` counts games from the oldest shard, so a job that reports
fewer games than the total leaves the newest shards for the next job. That position
never passes an archive shard whose holders are unreachable. Until they return, training follows
the self-play games that were registered since the previous job.
"""

from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import Final, NamedTuple

from ringrift.cluster.pipeline.cluster.tracks import iter_track, list_training_items
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import MAIN_TRACK, MAX_TRAINING_SHARDS
from ringrift.wire.archive import is_archive_run

PART_SIZE_FACTOR: Final = 10
"""Archive samples per training job, as a multiple of `pipeline.window_start_samples`."""
MAX_ARCHIVE_SHARDS: Final = 12_000
"""Limit that `ringrift import` enforces. It leaves half of the usual index size for self-play."""


class Coverage(NamedTuple):
    """A number of games and full-search samples, counted from a configuration's oldest shard."""

    games: int
    rows: int


class ArchiveSelection(NamedTuple):
    """The archive's contribution to a training job.

    Attributes:
        shards: The archive shards to train on.
        covered: The totals that the job covers. These exclude the shards left for later jobs.
        stalled: The shards left for later jobs, if the first of them is unreachable.
    """

    shards: list[Shard]
    covered: Coverage
    stalled: Sequence[Shard] = ()


def is_archive(shard: Shard) -> bool:
    """Return whether a shard holds imported games without search results."""
    return is_archive_run(shard.facts.run_id)


def select_archive_shards(
    state: ClusterState,
    config: str,
    selfplay: Sequence[Shard],
    attempted: Coverage,
    window_start_samples: int,
    usable: Callable[[Shard], bool],
) -> ArchiveSelection:
    """Choose the archive shards for a training job.

    Args:
        state: The cluster state.
        config: The game configuration.
        selfplay: The job's self-play window.
        attempted: What earlier jobs have covered.
        window_start_samples: The size below which a window is filled up from the archive.
        usable: Returns whether a shard's file is available.
    """
    totals = state.shards.totals_for(config)
    room = MAX_TRAINING_SHARDS - len(selfplay)
    if room == 0 or state.shards.selfplay_totals_for(config).games == totals.games:
        return ArchiveSelection([], Coverage(totals.games, totals.full_rows))
    untrained = _list_newest_shards(state, config, totals.games - attempted.games)

    def is_lost(shard: Shard) -> bool:
        return not state.has_reachable_holder(shard.holders, frozenset())

    max_samples = PART_SIZE_FACTOR * window_start_samples
    part, deferred = _take_part(untrained, max_samples, room, usable, is_lost)
    covered = Coverage(
        totals.games - sum(shard.facts.games for shard in deferred),
        totals.full_rows - sum(shard.facts.full_rows for shard in deferred),
    )
    missing = window_start_samples - sum(shard.facts.full_rows for shard in selfplay)
    missing -= sum(shard.facts.decisions for shard in part)
    filler: list[Shard] = []
    taken = {shard.facts.sha256 for shard in part}
    for shard in state.shards.newest_first(config):
        if missing <= 0 or len(filler) + len(part) >= room:
            break
        if is_archive(shard) and shard.facts.sha256 not in taken and usable(shard):
            filler.append(shard)
            missing -= shard.facts.decisions
    stalled = deferred if deferred and not usable(deferred[0]) else ()
    return ArchiveSelection([*reversed(filler), *part], covered, stalled)


def _list_newest_shards(state: ClusterState, config: str, games: int) -> list[Shard]:
    """Return the shards that hold the newest `games` games, oldest first."""
    newest: list[Shard] = []
    for shard in state.shards.newest_first(config):
        if games <= 0:
            break
        newest.append(shard)
        games -= shard.facts.games
    return newest[::-1]


def _take_part(
    untrained: Sequence[Shard],
    max_samples: int,
    max_shards: int,
    usable: Callable[[Shard], bool],
    is_lost: Callable[[Shard], bool],
) -> tuple[list[Shard], Sequence[Shard]]:
    """Return the oldest archive shards up to the limits, and the shards left for later jobs.

    A job needs policy targets, so shards without any have a budget of their own. Those beyond that
    budget are not trained on. An unreachable shard ends the part, and a lost shard is skipped.
    """
    part: list[Shard] = []
    samples = value_only_samples = 0
    for position, shard in enumerate(untrained):
        if not is_archive(shard) or is_lost(shard):
            continue
        if shard.facts.full_rows:
            if samples >= max_samples or len(part) >= max_shards or not usable(shard):
                return part, untrained[position:]
            samples += shard.facts.decisions
            part.append(shard)
        elif value_only_samples < max_samples and len(part) < max_shards // 2:
            if not usable(shard):
                return part, untrained[position:]
            value_only_samples += shard.facts.decisions
            part.append(shard)
    return part, ()


def count_recent_selfplay_samples(state: ClusterState, config: str, shards: Sequence[Shard]) -> int:
    """Count the self-play samples in `shards` that were registered after the last training job."""
    # An item's ID is its log index. Once the item is archived, its model approximates the time.
    model = next(iter_track(state, config, MAIN_TRACK), None)
    last_index = max(
        (item.id for item in list_training_items(state, config)),
        default=0 if model is None else model.index,
    )
    recent = takewhile(lambda shard: shard.index > last_index, reversed(shards))
    return sum(shard.facts.full_rows for shard in recent if not is_archive(shard))
