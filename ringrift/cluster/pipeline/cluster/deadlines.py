"""Estimate when the next shard, model or match is overdue, based on recent intervals."""

from collections.abc import Iterable
from itertools import islice, pairwise
from statistics import median
from typing import Final

from msgspec import UNSET

from ringrift.cluster.pipeline.cluster.expiry import compute_work_timeout_s
from ringrift.cluster.state.state import ClusterState

INTERVAL_SAMPLES: Final = 8
DEADLINE_FACTOR: Final = 4
MIN_DEADLINE_S: Final = 600.0
"""Lower bound on a deadline, which is otherwise four times the median of eight intervals."""
MAX_SELFPLAY_DEADLINE_S = 6 * 3600.0
MAX_EVALUATION_DEADLINE_S = 24 * 3600.0
"""Upper bounds on deadlines, so that persistent starvation never counts as normal."""


def compute_median_interval_s(times_ms: Iterable[int]) -> float | None:
    """Return the median time between events, or None if there are too few."""
    gaps = [(after - before) / 1000 for before, after in pairwise(times_ms)]
    return median(gaps) if len(gaps) >= INTERVAL_SAMPLES else None


def _compute_deadline_s(times_ms: Iterable[int], default_s: float, max_s: float) -> float:
    """Return a deadline of at most `max_s`, using `default_s` until the interval is known."""
    interval_s = compute_median_interval_s(times_ms)
    return min(
        max_s,
        default_s if interval_s is None else max(MIN_DEADLINE_S, DEADLINE_FACTOR * interval_s),
    )


def recent_shard_times_ms(state: ClusterState, config: str) -> list[int]:
    """Return the registration times of the newest self-play shards, oldest first."""
    newest = islice(state.shards.newest_first(config, archive=False), INTERVAL_SAMPLES + 1)
    return [shard.at_ms for shard in newest][::-1]


def _recent_model_times_ms(state: ClusterState, config: str) -> list[int]:
    """Return the publication times of the newest trained models, oldest first."""
    newest = islice(state.models.newest_first(config), INTERVAL_SAMPLES + 1)
    return [model.at_ms for model in newest if model.imported is UNSET][::-1]


def compute_selfplay_deadline_s(state: ClusterState, config: str) -> float:
    """Return the time without new games after which self-play is overdue."""
    return _compute_deadline_s(
        recent_shard_times_ms(state, config),
        compute_work_timeout_s("selfplay", config, 1.0),
        MAX_SELFPLAY_DEADLINE_S,
    )


def compute_training_deadline_s(state: ClusterState, config: str) -> float:
    """Return the time without a new model after which training is overdue.

    The cap is 8 hours, or 16 and 20 hours on the large boards. When many configurations share the
    cluster, generating the samples for those boards can take as long as the training timeout.
    """
    timeout_s = compute_work_timeout_s("training", config, 1.0)
    return _compute_deadline_s(_recent_model_times_ms(state, config), 2 * timeout_s, 4 * timeout_s)


def compute_evaluation_deadline_s(state: ClusterState, config: str) -> float:
    """Return the time without a match after which evaluation is overdue.

    The deadline follows the interval between new models.
    """
    return _compute_deadline_s(
        _recent_model_times_ms(state, config),
        compute_work_timeout_s("evaluation", config, 1.0),
        MAX_EVALUATION_DEADLINE_S,
    )
