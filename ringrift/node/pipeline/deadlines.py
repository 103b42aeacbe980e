"""Says how soon the next games, fits and matches of a configuration usually come, and when they are
late. Pure."""

from collections.abc import Iterable
from itertools import islice, pairwise
from statistics import median
from typing import Final

from msgspec import UNSET

from ringrift.node.pipeline.expiry import work_timeout_s
from ringrift.node.state.state import ClusterState

INTERVAL_SAMPLES: Final = 8
DEADLINE_FACTOR: Final = 4
MIN_DEADLINE_S: Final = 600.0
"""The next of something is late after four times the usual gap, by the last eight, and no sooner
than after ten minutes."""
MAX_SELFPLAY_DEADLINE_S, MAX_EVALUATION_DEADLINE_S = 6 * 3600.0, 24 * 3600.0
"""After so long they are late however seldom they came, or neglect would soon be usual."""


def median_interval_s(times_ms: Iterable[int]) -> float | None:
    """The usual time between two events, None while there were too few."""
    gaps = [(after - before) / 1000 for before, after in pairwise(times_ms)]
    return median(gaps) if len(gaps) >= INTERVAL_SAMPLES else None


def _late_s(times_ms: Iterable[int], first_s: float, most_s: float) -> float:
    """After how long the next of some events is late, `most_s` at most; while their pace is not
    known, after `first_s`."""
    usual_s = median_interval_s(times_ms)
    return min(
        most_s, first_s if usual_s is None else max(MIN_DEADLINE_S, DEADLINE_FACTOR * usual_s)
    )


def recent_shard_times_ms(state: ClusterState, config: str) -> list[int]:
    """When the newest files of games came, oldest first."""
    newest = islice(state.shards.newest_first(config), INTERVAL_SAMPLES + 1)
    return [shard.at_ms for shard in newest][::-1]


def _networks_ms(state: ClusterState, config: str) -> list[int]:
    """When the newest networks were made here, oldest first."""
    newest = islice(state.models.newest_first(config), INTERVAL_SAMPLES + 1)
    return [model.at_ms for model in newest if model.imported is UNSET][::-1]


def selfplay_deadline_s(state: ClusterState, config: str) -> float:
    """After how long without new games these are late."""
    return _late_s(
        recent_shard_times_ms(state, config),
        work_timeout_s("selfplay", config, 1.0),
        MAX_SELFPLAY_DEADLINE_S,
    )


def training_deadline_s(state: ClusterState, config: str) -> float:
    """After how long without a new network the next is late: 8 hours at most, and 16 or 20 on large
    boards. Where many take turns, the rows for a fit take as long to play there as it may run."""
    longest_s = work_timeout_s("training", config, 1.0)
    return _late_s(_networks_ms(state, config), 2 * longest_s, 4 * longest_s)


def evaluation_deadline_s(state: ClusterState, config: str) -> float:
    """After how long without a match the next is late: by how soon there are new networks."""
    return _late_s(
        _networks_ms(state, config),
        work_timeout_s("evaluation", config, 1.0),
        MAX_EVALUATION_DEADLINE_S,
    )
