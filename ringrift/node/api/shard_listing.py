"""List the shard index in pages, each of which takes a bounded time to build."""

import heapq
import re
from bisect import bisect_left
from collections.abc import Iterator
from itertools import islice

from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.files import MAX_LISTED_SHARDS, ShardQuery, ShardsView, ShardView
from ringrift.wire.job import VICTORY_TYPES

MODEL_PATTERN = re.compile(r"[0-9a-f]{4,64}")
CURSOR_PATTERN = re.compile(r"[0-9]{1,18}-[0-9a-f]{64}")


def list_shards(state: ClusterState, query: ShardQuery) -> ShardsView:
    """Return a page of shards, newest first. `query.before` must match `CURSOR_PATTERN`."""
    configs = [name for name in state.configs.rows if query.config in (None, name)]
    listings = [_list_older(state, config, query.before) for config in configs]
    page = list(islice(heapq.merge(*listings, key=_sort_key, reverse=True), MAX_LISTED_SHARDS))
    matching = (shard for shard in page if shard.facts.source.startswith(query.model or ""))
    cursor = "{}-{}".format(*_sort_key(page[-1])) if len(page) == MAX_LISTED_SHARDS else None
    games = {config: state.shards.totals_for(config).games for config in configs}
    return ShardsView(shards=tuple(map(_build_view, matching)), cursor=cursor, games=games)


def _list_older(state: ClusterState, config: str, cursor: str | None) -> Iterator[Shard]:
    rows, hashes = state.shards.rows, state.shards.by_age(config)
    if cursor is not None:
        index, _, sha256 = cursor.partition("-")
        del hashes[bisect_left(hashes, (int(index), sha256), key=lambda it: _sort_key(rows[it])) :]
    return (rows[sha256] for sha256 in reversed(hashes))


def _sort_key(shard: Shard) -> tuple[int, str]:
    return shard.index, shard.facts.sha256


def _build_view(shard: Shard) -> ShardView:
    facts = shard.facts
    stats = facts.stats or None
    return ShardView(
        sha256=facts.sha256,
        bytes=facts.bytes,
        config=facts.config,
        run_id=facts.run_id,
        games=facts.games,
        samples=facts.full_rows,
        model=None if facts.source == "untrained" else facts.source,
        node=shard.maker,
        imported_from=shard.imported_from or None,
        at=shard.at_ms / 1000,
        seat_wins=stats and stats.seat_wins,
        victories=stats and dict(zip(VICTORY_TYPES, stats.victories, strict=False)),
    )
