"""Find the nodes whose self-play games clearly differ from their peers'. Performs no I/O.

Games depend on the model and the search budget, so only shards that share both are compared.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from operator import attrgetter
from statistics import fmean, median
from typing import Final, NamedTuple

from ringrift.cluster.state.shards import Shard, ShardFacts
from ringrift.wire.views.configs import OutlierView

MIN_GROUP_GAMES: Final = 16
"""The games of one model that give a node a usable mean."""
MIN_GAMES: Final = 96
"""The number of a node's newest comparable games that are compared."""
MIN_DIFFERENT_SHARE: Final = 0.75
STARTUP_GAMES: Final = 128
"""A job plays up to this many games at once, so the first that it finishes are the shortest."""
MIN_STARTUP_LENGTH: Final = 0.8
"""The entropy of the shortest games can be half or twice that of the others. A node's first games
therefore count only once their mean length is this fraction of the mean on all nodes."""


def _read_entropy(facts: ShardFacts) -> float | None:
    return facts.quality.entropy if facts.quality else None


def _read_length(facts: ShardFacts) -> float | None:
    moves = facts.stats.moves if facts.stats else None
    return None if moves is None or facts.first_game < STARTUP_GAMES else moves / facts.games


class _Metric(NamedTuple):
    """A statistic of a shard, and the factor between two nodes that is a clear difference.

    `weigh` returns the number of values that a shard's statistic averages.
    """

    name: str
    read: Callable[[ShardFacts], float | None]
    weigh: Callable[[ShardFacts], int]
    min_ratio: float


# Healthy nodes differ by up to 1.2 in both. A model that returns noise lowers the entropy by 1.7.
_METRICS: Final = (
    _Metric("policy entropy", _read_entropy, attrgetter("full_rows"), 1.4),
    _Metric("game length", _read_length, attrgetter("games"), 1.8),
)


class _Comparison(NamedTuple):
    """One node's games with one model and search budget."""

    games: int
    value: float
    peers_value: float
    differs: bool


def find_outliers(shards: Iterable[Shard]) -> tuple[OutlierView, ...]:
    """Return the nodes that differ from most of their peers. Of two that differ, both are returned.

    Args:
        shards: A configuration's recent shards, newest first.
    """
    groups = defaultdict[tuple[str, int], dict[str, list[ShardFacts]]](dict)
    for shard in shards:
        facts = shard.facts
        simulations = facts.quality.simulations if facts.quality else None
        if simulations and facts.source != "untrained" and not shard.imported_from:
            groups[facts.source, round(simulations)].setdefault(shard.maker, []).append(facts)
    shared = [group for group in groups.values() if len(group) > 1]
    outliers: dict[str, OutlierView] = {}
    for metric in _METRICS:
        by_node = defaultdict[str, list[_Comparison]](list)
        for group in shared:
            for node, comparison in _compare_nodes(group, metric):
                by_node[node].append(comparison)
        for node, comparisons in sorted(by_node.items()):
            if node not in outliers and (
                outlier := _summarize_comparisons(node, metric.name, comparisons)
            ):
                outliers[node] = outlier
    return tuple(outliers.values())


def _compare_nodes(
    group: dict[str, list[ShardFacts]], metric: _Metric
) -> Iterator[tuple[str, _Comparison]]:
    mean_length = _count_decisions_per_game([it for shards in group.values() for it in shards])
    means = {
        node: mean
        for node, shards in group.items()
        if (mean := _average_newest_games(shards, metric, mean_length))
    }
    values = sorted(value for _, value in means.values())
    if len(values) < 2:
        return
    for node, (games, value) in means.items():
        low = bisect_left(values, value / metric.min_ratio)
        similar = bisect_right(values, value * metric.min_ratio) - low
        differs = 2 * (len(values) - similar) > len(values) - 1
        own = bisect_left(values, value)
        peers_value = median(values[:own] + values[own + 1 :]) if differs else value
        yield node, _Comparison(games, value, peers_value, differs)


def _average_newest_games(
    shards: list[ShardFacts], metric: _Metric, mean_length: float
) -> tuple[int, float] | None:
    """Return a node's game count and mean, or None if its games are too few or too short."""
    newest: list[ShardFacts] = []
    games = 0
    total = 0.0
    for facts in shards:
        # A model can stay for hours, and its older games would hide a node's new fault.
        if games < MIN_GAMES and (value := metric.read(facts)) is not None:
            newest.append(facts)
            games += facts.games
            total += metric.weigh(facts) * value
    weight = sum(map(metric.weigh, newest))
    if games < MIN_GROUP_GAMES or not weight:
        return None
    is_starting = all(facts.first_game < STARTUP_GAMES for facts in newest)
    if is_starting and _count_decisions_per_game(newest) < MIN_STARTUP_LENGTH * mean_length:
        return None
    return games, total / weight


def _count_decisions_per_game(shards: list[ShardFacts]) -> float:
    return sum(facts.decisions for facts in shards) / sum(facts.games for facts in shards)


def _summarize_comparisons(
    node: str, metric: str, comparisons: list[_Comparison]
) -> OutlierView | None:
    games = 0
    different: list[_Comparison] = []
    for comparison in comparisons:
        if games < MIN_GAMES:
            games += comparison.games
            different += [comparison] if comparison.differs else []
    weights = [comparison.games for comparison in different]
    if games < MIN_GAMES or sum(weights) < MIN_DIFFERENT_SHARE * games:
        return None
    return OutlierView(
        node=node,
        metric=metric,
        games=sum(weights),
        value=fmean((comparison.value for comparison in different), weights),
        peers_value=fmean((comparison.peers_value for comparison in different), weights),
    )
