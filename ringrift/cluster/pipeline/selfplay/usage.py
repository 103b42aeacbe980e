"""Account for the compute time that each configuration's self-play has used in the last hour.

A shard records its cost: the slot-seconds of its node's scarcer device, the cores or the GPUs.
Shards without a cost are charged the current slot time per game.
"""

import math
from collections import Counter, defaultdict, deque
from collections.abc import Iterable, Mapping, Sequence
from itertools import islice
from typing import Final, NamedTuple

from ringrift.cluster.pipeline.cluster.costs import estimate_simulation_cost_s
from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import SelfplayWork
from ringrift.engine.config import Config

HOUR_MS: Final = 3_600_000
USAGE_MEMORY_MS: Final = HOUR_MS // 2
"""Usage whose weight falls linearly over an hour sums to this much time."""
REFRESH_INTERVAL_MS: Final = 10_000
"""How long shares are cached. Their inputs change slowly and take milliseconds to collect."""
MAX_FRESH_CLAIMS: Final = 1_000
"""With more live items, recent usage is weighted only once per `REFRESH_INTERVAL_MS`.

So many items take milliseconds to visit, and each one hardly changes the sum.
"""
MAX_RECENT_SHARDS: Final = 1_000
"""Recent shards per configuration beyond which those with nearly the same time are merged."""
MAX_SHARDS_PER_UPDATE: Final = 100
"""Shards read per configuration in one update, limited to avoid blocking the event loop."""
_DEFAULT_GAME_S = 1.0
_SMALLEST_BOARD_CELLS = 61
"""Assumed seconds per game on the smallest board, and its cell count."""


class _ShardGroup(NamedTuple):
    """Shards that were registered at about the same time. `cost_s` covers `priced_games`."""

    at_ms: int
    games: int
    priced_games: int
    cost_s: float
    shards: int = 1

    @staticmethod
    def from_shard(shard: Shard) -> _ShardGroup:
        games = shard.facts.games
        cost_ms = shard.facts.cost_ms or 0
        return _ShardGroup(shard.at_ms, games, games if cost_ms else 0, cost_ms / 1000)

    def merge(self, later: _ShardGroup) -> _ShardGroup:
        return _ShardGroup(
            self.at_ms,
            self.games + later.games,
            self.priced_games + later.priced_games,
            self.cost_s + later.cost_s,
            self.shards + later.shards,
        )

    def compute_cost_s(self, seconds_per_game: float) -> float:
        return self.cost_s + (self.games - self.priced_games) * seconds_per_game


class RecentUsage:
    """The self-play of the last hour by configuration, excluding imports.

    Attributes:
        weighted_cost_s: The cost of finished and running games, which decays linearly with the time
            since each game started. With a hard cutoff, configurations that ran together would all
            become due together again.
        cost_per_simulation: The result of `estimate_simulation_cost_s`, where it is known.
    """

    def __init__(self) -> None:
        self.weighted_cost_s: dict[str, float] = {}
        self.cost_per_simulation: dict[str, float] = {}
        self._shards = defaultdict[str, deque[_ShardGroup]](deque)
        self._saved_games = Counter[int]()
        self._weighted_ms = -math.inf
        self._last_index = defaultdict[str, int](int)

    def update(
        self,
        state: ClusterState,
        configs: Sequence[str],
        now_ms: int,
        seconds_per_game: Mapping[str, float],
    ) -> None:
        """Add shards registered since the last update and discard those older than an hour."""
        for config in configs:
            self._count_shards(state, config, now_ms - HOUR_MS)
        is_small = state.work.live_count <= MAX_FRESH_CLAIMS
        if is_small or abs(now_ms - self._weighted_ms) >= REFRESH_INTERVAL_MS:
            self._weighted_ms = now_ms
            self.weighted_cost_s.clear()
            self._forget_finished_items(state)
            game_s = estimate_missing(seconds_per_game, configs)
            for config in configs:
                self.weighted_cost_s[config] = self._weigh(state, config, now_ms, game_s[config])

    def measure_shares(
        self, configs: Iterable[str], seconds_per_game: Mapping[str, float]
    ) -> dict[str, float]:
        """Return each configuration's part of the cost, or {} if any cost is unknown."""
        spent: dict[str, float] = {}
        for config in configs:
            groups = self._shards[config]
            is_priced = all(group.priced_games == group.games for group in groups)
            if not is_priced and config not in seconds_per_game:
                return {}
            game_s = seconds_per_game.get(config, 0.0)
            spent[config] = sum(group.compute_cost_s(game_s) for group in groups)
        total = sum(spent.values())
        return {config: part / total for config, part in spent.items()} if total else {}

    def _count_shards(self, state: ClusterState, config: str, since_ms: int) -> None:
        recent = self._shards[config]
        last_index = self._last_index[config]
        new: list[_ShardGroup] = []
        for shard in islice(state.shards.newest_first(config), MAX_SHARDS_PER_UPDATE):
            if shard.index <= last_index or shard.at_ms <= since_ms:
                break
            self._last_index[config] = max(self._last_index[config], shard.index)
            if shard.item:
                new.append(_ShardGroup.from_shard(shard))
                self._saved_games[shard.item] += shard.facts.games
        for group in reversed(new):
            is_crowded = len(recent) >= MAX_RECENT_SHARDS
            if is_crowded and group.at_ms - recent[-1].at_ms < REFRESH_INTERVAL_MS:
                group = recent.pop().merge(group)
            recent.append(group)
        while recent and recent[0].at_ms <= since_ms:
            recent.popleft()
        if new and (cost_s := estimate_simulation_cost_s(state, config)):
            self.cost_per_simulation[config] = cost_s

    def _forget_finished_items(self, state: ClusterState) -> None:
        for number in list(self._saved_games):
            item = state.work.rows.get(number)
            if item is None or item.state != "claimed":
                del self._saved_games[number]

    def _weigh(self, state: ClusterState, config: str, now_ms: int, game_s: float) -> float:
        simulation_s = self.cost_per_simulation.get(config)
        cost_s = 0.0
        for item in state.work.select("claimed", "selfplay", config):
            work = item.payload
            assert isinstance(work, SelfplayWork) and item.claim is not None, item
            age_ms = max(0, now_ms - item.claim.at_ms)
            price_s = game_s if simulation_s is None else simulation_s * work.full_simulations
            unsaved = max(0, work.games - self._saved_games[item.id])
            cost_s += unsaved * price_s * max(0.0, 1 - age_ms / HOUR_MS)
        for at_ms, games, priced_games, priced_s, shards in self._shards[config]:
            group_s = priced_s + (games - priced_games) * game_s
            age_ms = now_ms - at_ms + 1000 * group_s / shards
            cost_s += group_s * max(0.0, 1 - age_ms / HOUR_MS)
        return cost_s


def estimate_missing(per_game: Mapping[str, float], configs: Iterable[str]) -> dict[str, float]:
    """Return a time per game for every configuration. Unmeasured ones follow the board size."""
    # A board with twice the cells has about twice the moves, and each takes twice as long.
    sizes = {config: Config.parse(config).board_spec.cells ** 2 for config in configs}
    normalized = [per_game[config] / size for config, size in sizes.items() if config in per_game]
    average = (
        sum(normalized) / len(normalized)
        if normalized
        else _DEFAULT_GAME_S / _SMALLEST_BOARD_CELLS**2
    )
    return {config: per_game.get(config, average * size) for config, size in sizes.items()}
