"""Score each game of a training window with the formula that scores shards."""

import numpy as np
from numpy.typing import NDArray

from ringrift.stats.feedback.quality import score_labels, score_search_budget
from ringrift.train.data.dataset import Dataset

_HASH_CHUNK_ROWS = 4_096
"""Positions hashed at a time, which bounds the temporary memory."""


def score_games(data: Dataset) -> NDArray[np.float32]:
    """Return each game's quality from 0 to 1.

    The score falls with a search budget below the window's largest, with one-hot or uniform policy
    targets, and with positions that an earlier game in the window also reached.
    """
    searches = [_measure_searches(data, game) for game in range(data.games)]
    wanted = max(1.0, *(simulations for simulations, _ in searches))
    labels = [
        score_labels(score_search_budget(simulations, wanted), 0.0, entropy)
        for simulations, entropy in searches
    ]
    repeated = np.bincount(data.game, _find_repeated_positions(data), data.games)
    distinct = 1 - repeated / np.maximum(1, np.diff(data.starts))
    return (distinct * np.array(labels)).astype(np.float32)


def _measure_searches(data: Dataset, game: int) -> tuple[float, float]:
    """Return the mean simulations and normalized policy entropy of a game's full searches."""
    rows = np.arange(int(data.starts[game]), int(data.starts[game + 1]), dtype=np.int64)
    choices = data.offsets[rows + 1] - data.offsets[rows]
    rows, choices = rows[choices > 1], choices[choices > 1]
    if not len(rows):
        return 0.0, 0.0
    first, end = data.offsets[rows[0]], data.offsets[rows[-1] + 1]
    policy = data.policy[first:end].astype(np.float64)
    # Single-choice policies between these samples add 0 to the sums.
    terms = -policy * np.log(np.maximum(policy, 1e-9))
    entropy = np.add.reduceat(terms, data.offsets[rows] - first) / np.log(choices)
    return float(data.simulations[rows].mean()), float(np.clip(entropy, 0, 1).mean())


def _find_repeated_positions(data: Dataset) -> NDArray[np.bool_]:
    """Return a mask of the samples whose position occurs in an earlier game."""
    rng, width = np.random.default_rng(0), int(data.states.shape[1])
    keys: NDArray[np.uint64] = rng.integers(2**64, size=width, dtype=np.uint64)
    hashes: NDArray[np.uint64] = np.concatenate(
        [
            data.states[start : start + _HASH_CHUNK_ROWS].astype(np.uint64) @ keys
            for start in range(0, data.rows, _HASH_CHUNK_ROWS)
        ]
    )
    _, first, group = np.unique(hashes, return_index=True, return_inverse=True)
    game = data.game
    return game[first[group]] < game
