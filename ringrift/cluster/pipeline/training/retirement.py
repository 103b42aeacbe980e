"""Remove old shards, dropped shards and surplus models from the state.

Removal is permanent, but its causes can be mistakes: a mistyped window size, or a large import that
pushes good games out of the window. A shard is therefore retired only after it has stayed outside
the training window for `pipeline.undo_grace_s`. The start of that period is stored in the state, so
it survives restarts and elections. A holder that is short of disk space ends the period early.

Archive shards are never retired. They stay until an operator drops them.

Long before a model is removed, its row is compacted: see `evidence.py`.
"""

from collections.abc import Callable, Iterator, Sequence
from collections.abc import Set as AbstractSet
from itertools import islice, takewhile

from msgspec import UNSET

from ringrift.cluster.pipeline.training.training_jobs import compute_training_window
from ringrift.cluster.state.commands import (
    MAX_SHARDS_PER_COMMAND,
    Command,
    CompactModels,
    ForgetShards,
    RetireModels,
    RetireShards,
    ScheduleRetirement,
)
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import TrainingWork
from ringrift.settings.schema import PipelineSettings

RESERVE = 1.25
"""Multiple of the training window that is kept, in case shards inside it are lost."""
MIN_RETIRED_SHARDS = 32
"""Minimum batch size for retiring shards, which avoids many small Raft log entries."""
MAX_RETIRED_SHARDS = 128
"""Maximum batch size for retiring shards. Applying it blocks the event loop for about 8 ms."""
MAX_RETIRED_MODELS = 128
"""Maximum batch size for retiring models, which keeps each entry quick to apply."""
MAX_INDEXED_SHARDS = 18_000
"""Index size above which the oldest shards are retired early to leave room for new games.

It holds the largest training window of all twelve configurations, and takes about 7 MiB.
"""
MAX_KEPT_MODELS = 3_600
"""Model limit, shared by all configurations, above which the older half is thinned out."""
MAX_SERVED_MODELS = 4_800
"""Former champions are thinned only beyond this number, with which the model table cannot fill."""
MAX_REPAIR_S = 14 * 86_400
"""How long withdrawn games are kept while their node stays quarantined."""


def retire(
    state: ClusterState,
    settings: PipelineSettings,
    turn: int,
    now_ms: int,
    crowded: AbstractSet[str] = frozenset(),
) -> list[Command]:
    """Return the removal commands for one configuration, chosen round-robin by `turn`.

    `crowded` has the nodes that are near their disk floor.
    """
    if not state.configs.rows:
        return []
    config = sorted(state.configs.rows)[turn % len(state.configs.rows)]
    cutoff_ms = now_ms - int(1000 * settings.undo_grace_s)
    expired = [
        shard.facts.sha256
        for shard in state.shards.dropped(config)
        if (shard.dropped_at_ms or 0) <= cutoff_ms and not _awaits_repair(state, shard, now_ms)
    ]
    return [
        *(
            RetireModels(models=batch)
            for batch in batch_hashes(_select_surplus_models(state, config), MAX_RETIRED_MODELS)
        ),
        *(ForgetShards(shards=batch, only_dropped=True) for batch in batch_hashes(expired)),
        *_retire_shards(state, config, settings, cutoff_ms, crowded),
    ]


def compact_models(
    state: ClusterState, count_missing_replicas: Callable[[Sequence[str]], int]
) -> list[Command]:
    """Return a command that compacts the models in an evidence file, once it is replicated."""
    file = state.models.find_pending_evidence_file()
    if file is None or not file.copies or count_missing_replicas(file.copies):
        return []
    return [CompactModels(file=file.sha256)]


def batch_hashes(
    hashes: Sequence[str], size: int = MAX_SHARDS_PER_COMMAND
) -> Iterator[tuple[str, ...]]:
    """Split hashes into groups that fit into one command."""
    for start in range(0, len(hashes), size):
        yield tuple(hashes[start : start + size])


def _awaits_repair(state: ClusterState, shard: Shard, now_ms: int) -> bool:
    maker = state.members.rows.get(shard.maker)
    if maker is None or (failed := maker.failed_check) is None:
        return False
    # Games that an operator has dropped since then get only the usual grace period.
    return now_ms - 1000 * MAX_REPAIR_S < (shard.dropped_at_ms or 0) <= failed.at_ms


def _retire_shards(
    state: ClusterState,
    config: str,
    settings: PipelineSettings,
    cutoff_ms: int,
    crowded: AbstractSet[str],
) -> list[Command]:
    """Retire shards whose grace period began by `cutoff_ms`, and keep the schedule current."""
    samples = int(RESERVE * compute_training_window(state, config, settings))
    window = state.shards.newest(config, samples, archive=False)
    outside = state.shards.count(config, archive=False) - len(window)

    def iter_outside() -> Iterator[Shard]:
        return islice(state.shards.oldest_first(config, archive=False), outside)

    def is_crowding() -> bool:
        if not crowded or outside < MIN_RETIRED_SHARDS:
            return False
        return any(not crowded.isdisjoint(shard.holders) for shard in iter_outside())

    scheduled = state.configs.rows[config].retirement
    through = 0 if scheduled is UNSET else scheduled.through
    window_grew = bool(window) and window[0].index <= through
    finished = not outside or next(iter_outside()).index > through
    if window_grew or finished:
        before_window = islice(state.shards.newest_first(config, archive=False), len(window), None)
        wanted = next(before_window).index if outside >= MIN_RETIRED_SHARDS else 0
        if wanted != through:
            return [ScheduleRetirement(config=config, through=wanted)]

    excess = len(state.shards.rows) - MAX_INDEXED_SHARDS
    if scheduled is not UNSET and scheduled.since_ms <= cutoff_ms:
        due = takewhile(lambda shard: shard.index <= through, iter_outside())
    elif state.full or is_crowding():
        due = islice(iter_outside(), MAX_SHARDS_PER_COMMAND)
    elif min(excess, outside) >= MIN_RETIRED_SHARDS:
        due = islice(iter_outside(), excess)
    else:
        return []
    in_use = {
        sha256
        for item in state.work.live(config, "training")
        if isinstance(item.payload, TrainingWork)
        for sha256 in item.payload.shards
    }
    unused = [shard.facts.sha256 for shard in due if shard.facts.sha256 not in in_use]
    return [
        RetireShards(config=config, shards=batch)
        for batch in batch_hashes(unused, MAX_RETIRED_SHARDS)
    ]


def _select_surplus_models(state: ClusterState, config: str) -> list[str]:
    """Select older models for removal, and leave an evenly spaced Elo curve.

    Half of a configuration's quota is for the newest models. Former champions have their own quota.
    Transferred models are kept, because they record where their descendants came from. So are
    their sources, with which `seeding` compares newer champions.
    """
    # Adding a configuration lowers every model quota, but that alone must not delete models.
    if len(state.models.rows) <= MAX_KEPT_MODELS:
        return []
    models = state.models.for_config(config)
    share = MAX_KEPT_MODELS // len(state.configs.rows)
    if len(models) <= share:
        return []
    older = [
        model
        for model in models[: -(share // 2)]
        if model.verdict is not None and model.transferred_from is None
    ]
    served = {model.sha256 for model in state.list_served_models()}
    others = [model for model in older if model.sha256 not in served]
    surplus = [model for model in others if not model.matches][1::2]
    surplus += _select_densest([model for model in others if model.matches], share // 8)
    if len(served) > MAX_SERVED_MODELS:
        champions = [model for model in older if model.sha256 in served]
        surplus += _select_densest(champions, MAX_SERVED_MODELS // len(state.configs.rows))
    # A track that is waiting for a GPU continues from its newest model.
    newest = {model.track: model.sha256 for model in models}.values()
    sources = {
        m.parent
        for name in state.configs.rows
        for m in state.models.list_imported(name)
        if m.config != config
    }
    kept = {*newest, *sources}
    return [model.sha256 for model in surplus if model.sha256 not in kept]


def _select_densest(models: list[Model], limit: int) -> list[Model]:
    """Select the models beyond `limit` whose removal leaves the smallest gaps.

    Removing every second model would halve the oldest part again each time, until none is left.
    """
    gaps = {at: models[at + 1].at_ms - models[at - 1].at_ms for at in range(1, len(models) - 1)}
    chosen: set[int] = set()
    for at in sorted(gaps, key=gaps.__getitem__)[: max(0, len(models) - limit)]:
        if chosen.isdisjoint((at - 1, at + 1)):
            chosen.add(at)
    return [models[at] for at in sorted(chosen)]
