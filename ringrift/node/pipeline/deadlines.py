"""Says how soon the next games, fits and matches of a configuration usually come, and when they are
late. Pure."""

from collections.abc import Iterable
from itertools import islice, pairwise
from statistics import median
from typing import Final

from msgspec import UNSET

from ringrift.node.pipeline.expiry import timeout_s
from ringrift.node.state.state import ClusterState

USUAL_GAPS: Final = 8
LATE_FACTOR: Final = 4
LATE_S: Final = 600.0
"""The next of something is late after four times the usual gap, by the last eight, and no sooner
than after ten minutes."""
GAMES_S, MATCH_S = 6 * 3600.0, 24 * 3600.0
"""After so long they are late however seldom they came, or neglect would soon be usual."""


def usual_gap_s(times_ms: Iterable[int]) -> float | None:
    """The usual time between two events, None while there were too few."""
    gaps = [(after - before) / 1000 for before, after in pairwise(times_ms)]
    return median(gaps) if len(gaps) >= USUAL_GAPS else None


def _late_s(times_ms: Iterable[int], first_s: float, most_s: float) -> float:
    """After how long the next of some events is late, `most_s` at most; while their pace is not
    known, after `first_s`."""
    usual_s = usual_gap_s(times_ms)
    return min(most_s, first_s if usual_s is None else max(LATE_S, LATE_FACTOR * usual_s))


def games_ms(state: ClusterState, config: str) -> list[int]:
    """When the newest files of games came, oldest first."""
    newest = islice(state.shards.newest_first(config), USUAL_GAPS + 1)
    return [shard.at_ms for shard in newest][::-1]


def _networks_ms(state: ClusterState, config: str) -> list[int]:
    """When the newest networks were made here, oldest first."""
    newest = islice(state.models.newest_first(config), USUAL_GAPS + 1)
    return [model.at_ms for model in newest if model.imported is UNSET][::-1]


def games_late_s(state: ClusterState, config: str) -> float:
    """After how long without new games these are late."""
    return _late_s(games_ms(state, config), timeout_s("selfplay", config, 1.0), GAMES_S)


def fit_late_s(state: ClusterState, config: str) -> float:
    """After how long without a new network the next is late: 8 hours at most, and 16 or 20 on large
    boards. Where many take turns, the rows for a fit take as long to play there as it may run."""
    longest_s = timeout_s("training", config, 1.0)
    return _late_s(_networks_ms(state, config), 2 * longest_s, 4 * longest_s)


def match_late_s(state: ClusterState, config: str) -> float:
    """After how long without a match the next is late: by how soon there are new networks."""
    return _late_s(_networks_ms(state, config), timeout_s("evaluation", config, 1.0), MATCH_S)
