"""Count the plateaus of a track, each of which halves its learning rate."""

from itertools import pairwise
from typing import Final

from ringrift.cluster.pipeline.cluster.earlier_games import count_earlier_games
from ringrift.cluster.pipeline.cluster.tracks import find_track
from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState

ANNEALING_SAMPLES_RATIO: Final = 1.5
MIN_ANNEALING_SAMPLES: Final = 10_000_000
"""The learning rate halves if at least this many samples grow by that ratio with no promotion."""
MAX_ANNEALINGS: Final = 3


def count_plateaus(state: ClusterState, reference: Model, track: str, samples: int) -> int:
    """Count a track's long gaps between promotions, including the gap up to `samples` samples."""
    winners = [*state.models.with_verdict(reference.config, "promoted"), reference]
    milestones = sorted(it.rows_seen for it in winners if find_track(state, it) == track)
    totals = state.shards.totals_for(reference.config)
    earlier = count_earlier_games(state, reference.config) * totals.full_rows / max(1, totals.games)
    plateaus = sum(
        start >= MIN_ANNEALING_SAMPLES and end >= ANNEALING_SAMPLES_RATIO * start
        for start, end in pairwise(earlier + it for it in (*milestones, samples))
    )
    return min(MAX_ANNEALINGS, plateaus)
