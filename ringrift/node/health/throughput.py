"""Measure the rate at which self-play games were stored. Performs no I/O.

A running job's own speed would omit the time that its slot spends on training and matches.
"""

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import pairwise, takewhile
from typing import Final

from ringrift.cluster.state.shards import Shard
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork

RATE_WINDOW_MS: Final = 600_000
"""Long enough to cover several shards of a slow job, and a small node's pause for training."""
MIN_RATE_SPAN_MS: Final = 30_000


@dataclass(frozen=True, slots=True)
class Throughput:
    """Games per second in the cluster, by configuration and by node. None means unknown."""

    total: float | None
    configs: Mapping[str, float | None]
    nodes: Mapping[str, float | None]


def measure_throughput(
    state: ClusterState, observed: Observation, running: RunningWork
) -> Throughput:
    """Return the rates since the first shard of the last ten minutes, which all share one span.

    That shard only starts the measurement, because its games began earlier. A rate without a
    counted shard is unknown while games are being played, and otherwise zero.
    """
    shards = _list_recent_shards(state, observed.now_ms)
    span_ms = _measure_span_ms([shard.at_ms for shard in shards], observed.now_ms)
    by_config = Counter[str]()
    by_node = Counter[str]()
    for shard in shards[1:] if span_ms >= MIN_RATE_SPAN_MS else ():
        by_config[shard.facts.config] += shard.facts.games
        by_node[shard.maker] += shard.facts.games

    def compute_rate(games: int, *, is_playing: bool) -> float | None:
        if games:
            return 1000 * games / span_ms
        # Offline self-play holds no claims, and stores its games later.
        return None if is_playing or observed.leader_id is None else 0.0

    claims = {it: jobs for it, jobs in running.selfplay_by_node.items() if not observed.is_down(it)}
    active = [shard for shard in shards if state.configs.is_active(shard.facts.config)]
    configs = {shard.facts.config for shard in active}.union(*claims.values())
    nodes = {shard.maker for shard in active}.union(claims)
    players = (
        row.id
        for row in state.members.nodes()
        if row.boot_record is not None and "selfplay" in row.boot_record.abilities.kinds
    )
    return Throughput(
        compute_rate(by_config.total(), is_playing=bool(configs)),
        {it: compute_rate(by_config[it], is_playing=it in configs) for it in state.configs.rows},
        {
            node: compute_rate(by_node[node], is_playing=node in nodes)
            for node in nodes.union(by_node, filter(observed.is_alive, players))
        },
    )


def _measure_span_ms(times_ms: Sequence[int], now_ms: int) -> int:
    """Return the time in which the shards after the first were played.

    The games since the last shard are not stored yet, so that time counts only once the next shard
    is overdue. A slow node's rate would otherwise halve between its shards.
    """
    if len(times_ms) < 2:
        return 0
    longest_gap_ms = max(after - before for before, after in pairwise(times_ms))
    return max(times_ms[-1], now_ms - longest_gap_ms) - times_ms[0]


def _list_recent_shards(state: ClusterState, now_ms: int) -> list[Shard]:
    """Return the self-play shards within the window, oldest first."""
    recent: list[Shard] = []
    for config in state.configs.rows:
        newest = state.shards.newest_first(config, archive=False)
        recent += takewhile(lambda shard: now_ms - shard.at_ms <= RATE_WINDOW_MS, newest)
    return sorted((shard for shard in recent if shard.item), key=lambda shard: shard.index)
