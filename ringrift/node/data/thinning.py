"""Choose the former champions that a nearly full disk may delete. Performs no I/O.

Strength grows with the logarithm of the games, so the models that remain are spread evenly over it.
Every node derives the same order, and so the copies that they keep are those of the same models.
"""

import math
from collections.abc import Iterator, Sequence
from typing import Final

from ringrift.cluster.state.models import Model
from ringrift.cluster.state.state import ClusterState

MIN_THINNED_BYTES: Final = 5_000_000
"""Smaller models would free too little to be worth their loss."""
MAX_SPACING_LEVEL: Final = 12
"""The finest spacing is 4,096 models for each doubling of the games."""


def order_for_thinning(state: ClusterState) -> list[str]:
    """Return the large former champions that may be deleted, the most redundant first."""
    in_use = {model.sha256 for model in state.list_models_in_use()}
    large: dict[str, list[Model]] = {}
    for model in state.list_served_models():
        # An imported model has no place on the scale of games.
        if model.provenance.bytes >= MIN_THINNED_BYTES and model.games_seen:
            large.setdefault(model.config, []).append(model)
    ranked = [entry for models in large.values() for entry in _rank(models)]
    ranked.sort(reverse=True)
    return [sha256 for level, sha256 in ranked if level and sha256 not in in_use]


def _rank(models: Sequence[Model]) -> Iterator[tuple[int, str]]:
    """Yield how often each doubling must be halved until a model is the first of its interval.

    The first model of each doubling has level 0, and is never deleted.
    """
    previous = None
    for model in sorted(models, key=lambda it: (it.games_seen, it.generation)):
        position = int(math.log2(model.games_seen) * 2**MAX_SPACING_LEVEL)
        if previous is None:
            yield 0, model.sha256
        else:
            yield max(0, MAX_SPACING_LEVEL + 1 - (position ^ previous).bit_length()), model.sha256
        previous = position
