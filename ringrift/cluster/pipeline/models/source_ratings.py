"""Estimate the Elo of the models that played a training window, for sample weighting.

The estimates use only matches against the anchor baseline. They are coarser than the fitted
ratings, but depend on the replicated state alone and are cheap enough for the event loop.
"""

import math
from collections.abc import Iterable
from typing import Final

from ringrift.cluster.pipeline.models.ratings import ANCHOR, ANCHOR_ELO
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import RATING_PREFIX, SourceElo
from ringrift.stats.scores import Histogram

UNRATED_ELO: Final = 400
"""The rating that gets the lowest sample weight."""
HASH_PREFIX_LENGTH: Final = 12


def estimate_source_elos(
    state: ClusterState, config: str, shards: Iterable[str]
) -> tuple[SourceElo, ...]:
    """Return the Elo of each model that played `shards`, keyed by a prefix of its hash.

    A model that has not played the anchor gets the rating of the last earlier model that has.
    """
    sources = {state.shards.rows[sha256].facts.source for sha256 in shards}
    elos = dict.fromkeys(sorted(sources), UNRATED_ELO)
    latest = None
    for model in state.models.for_config(config):
        # A manually promoted model meets the anchor only in a rating match.
        latest = model.matches.get(ANCHOR) or model.matches.get(RATING_PREFIX + ANCHOR, latest)
        if latest is not None and model.sha256 in sources:
            elos[model.sha256] = _estimate_elo(latest.histogram)
    return tuple((source[:HASH_PREFIX_LENGTH], elo) for source, elo in elos.items())


def _estimate_elo(histogram: Histogram) -> int:
    seats = len(histogram) - 1
    wins = sum(won * openings for won, openings in enumerate(histogram))
    losses = seats * sum(histogram) - wins
    # Half a game on each side keeps a perfect score finite.
    odds = (seats - 1) * (wins + 0.5) / (losses + 0.5)
    return round(ANCHOR_ELO + 400 * math.log10(odds))
