"""Divide training time among the tracks that share the same kind of hardware, by their results."""

import math
from collections.abc import Sequence
from itertools import islice
from typing import Final

from ringrift.cluster.pipeline.cluster.tracks import find_champion_track, is_gpu_model, iter_track
from ringrift.cluster.state.state import ClusterState
from ringrift.stats.scores import Score

ELO_PER_HALVING: Final = 100.0
"""A track's share halves for each gap of this size to the best track."""
MIN_WEIGHT: Final = 0.25
"""The least training that a track gets, so that it can still catch up."""
RECENT_MATCHES: Final = 3
_MAX_MODELS: Final = 50
"""Bounds the search for `RECENT_MATCHES`, because most candidates are never evaluated."""


def measure_elo_gap(state: ClusterState, config: str, track: str) -> float | None:
    """Return a track's Elo relative to the champions that it recently played, or None."""
    champion = state.configs.rows[config].champion
    if champion is not None and track == find_champion_track(state, config):
        return 0.0
    matches = (
        model.matches[model.verdict.against].histogram
        for model in islice(iter_track(state, config, track), _MAX_MODELS)
        if model.verdict is not None and model.verdict.against in model.matches
    )
    recent = list(islice(matches, RECENT_MATCHES))
    if not recent:
        return None
    pooled = tuple(map(sum, zip(*recent, strict=True)))
    wins = sum(won * openings for won, openings in enumerate(pooled))
    score = Score(pooled)
    odds = (wins + score.even) / (score.games - wins + 1 - score.even)  # one extra, even game
    return 400 * math.log10(odds * (1 - score.even) / score.even)


def compute_track_weight(
    state: ClusterState, config: str, track: str, active: Sequence[str]
) -> float:
    """Return the multiplier for a track's training samples, from `MIN_WEIGHT` to 1.

    A track is compared only with those on the same kind of hardware, because less training for a
    CPU model would free no time for a GPU model. The growth track is not among the `active` tracks,
    and trains fully.
    """
    if len(active) < 2 or track not in active:
        return 1.0
    own = next(iter_track(state, config, track), None)
    if own is None or (gap := measure_elo_gap(state, config, track)) is None:
        return 1.0
    rivals = [
        measure_elo_gap(state, config, other)
        for other in active
        if (newest := next(iter_track(state, config, other), None)) is not None
        and is_gpu_model(state, newest) == is_gpu_model(state, own)
    ]
    best = max((rival for rival in rivals if rival is not None), default=gap)
    return max(MIN_WEIGHT, min(1.0, 2 ** ((gap - best) / ELO_PER_HALVING)))
