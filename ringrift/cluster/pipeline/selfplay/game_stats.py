"""Summarize how a configuration's recent self-play games ended. Performs no I/O.

The summary depends only on the shard index, so all nodes agree on it, even after a restart.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, zip_longest
from typing import NamedTuple

from msgspec import UNSET

from ringrift.cluster.pipeline.selfplay.outliers import find_outliers
from ringrift.cluster.state.shards import Totals
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.job import VICTORY_TYPES, GameStats
from ringrift.wire.views.configs import GameStatsView

WINDOW_GAMES = 200
"""The games from the standard start in a window. A seat's share has a standard error of 3.5%
or less."""
MAX_SHARDS = 1_000
MAX_UPDATES = 3
"""The shards to read per configuration, which take up to 5 ms, and the configurations to update in
one call. Both are limited to avoid blocking the event loop."""
DOMINANT_SHARE = 0.9


class _ShardStats(NamedTuple):
    games: int
    stats: GameStats


class GameStatsCache:
    """Each configuration's summary, recomputed when its shards change."""

    def __init__(self) -> None:
        self._entries: dict[str, tuple[Totals, GameStatsView | None]] = {}

    def summarize(self, state: ClusterState) -> dict[str, GameStatsView]:
        """Return the summaries of the configurations that have statistics."""
        for config in state.configs.rows:
            self._entries.setdefault(config, (Totals(), None))
        stale = [
            config
            for config, (totals, _) in self._entries.items()
            if totals != state.shards.totals_for(config)
        ]
        for config in stale[:MAX_UPDATES]:
            del self._entries[config]  # Move it to the end, so that configurations take turns.
            totals = state.shards.totals_for(config)
            self._entries[config] = totals, summarize_recent_games(state, config)
        return {config: view for config, (_, view) in self._entries.items() if view is not None}


def summarize_recent_games(state: ClusterState, config: str) -> GameStatsView | None:
    """Summarize the latest window of games, or return None if no recent shard has statistics."""
    window = list(_take_window(_read_shards(state, config)))
    if not window:
        return None
    victories = _sum_columns(shard.stats.victories for shard in window)
    seat_wins = _sum_columns(shard.stats.seat_wins for shard in window)
    measured = [shard for shard in window if shard.stats.moves is not None]
    moves = sum(shard.stats.moves or 0 for shard in measured)
    return GameStatsView(
        games=sum(shard.games for shard in window),
        seat_wins=seat_wins,
        mean_moves=moves / sum(shard.games for shard in measured) if measured else None,
        victories=dict(zip(VICTORY_TYPES, victories, strict=False)),
        dominant_seat=_find_dominant_seat(seat_wins),
        outliers=find_outliers(
            islice(state.shards.newest_first(config, archive=False), MAX_SHARDS)
        ),
    )


def _read_shards(state: ClusterState, config: str) -> Iterator[_ShardStats]:
    """Yield the statistics of this cluster's own shards, newest first."""
    for shard in islice(state.shards.newest_first(config, archive=False), MAX_SHARDS):
        facts = shard.facts
        if facts.stats is not UNSET and not shard.imported_from:
            yield _ShardStats(facts.games, facts.stats)


def _take_window(shards: Iterable[_ShardStats]) -> Iterator[_ShardStats]:
    """Yield shards until they hold `WINDOW_GAMES` games from the standard start."""
    games = 0
    for shard in shards:
        yield shard
        games += sum(shard.stats.seat_wins)
        if games >= WINDOW_GAMES:
            return


def _find_dominant_seat(wins: Sequence[int]) -> int | None:
    is_dominant = sum(wins) >= WINDOW_GAMES and max(wins) >= DOMINANT_SHARE * sum(wins)
    return wins.index(max(wins)) if is_dominant else None


def _sum_columns(rows: Iterable[Sequence[int]]) -> tuple[int, ...]:
    return tuple(map(sum, zip_longest(*rows, fillvalue=0)))
