"""Convert the value heads' logits to win probabilities and utilities, in NumPy.

PyTorch would start its thread pool for every leaf, which is many times slower than the network
itself on a busy machine.
"""

from typing import cast

import numpy as np
from numpy.typing import NDArray

from ringrift.train.search.tree import WIN_SHARE

Floats = NDArray[np.float32]


def compute_utilities(win_logits: Floats, rank_logits: Floats | None) -> tuple[Floats, Floats]:
    """Return the utilities of `forward.utilities`, and the win probabilities.

    Without `rank_logits`, a seat that does not win is equally likely to take any other place.
    """
    wins = _softmax(win_logits)
    players = wins.shape[1]
    if players == 2:
        return wins, wins
    rank_values = np.linspace(1 - WIN_SHARE, 0, players, dtype=np.float32)
    if rank_logits is None:
        places = wins * rank_values[0] + (1 - wins) * rank_values[1:].mean()
    else:
        places = _softmax(rank_logits) @ rank_values
    return cast(Floats, WIN_SHARE * wins + places), wins


def _softmax(logits: Floats) -> Floats:
    odds = np.exp(logits - logits.max(axis=-1, keepdims=True))
    return np.divide(odds, odds.sum(axis=-1, keepdims=True))
