"""Which rows a fit trains on, how often and in which order: pure functions of dataset and seed.

Thirteen strategies say how much a row counts beside the others, by facts about it. A strategy that
needs a fact nobody gave is an error, never equal weights, which nobody would notice.
"""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.state import CHAIN_CAPTURE, PHASE
from ringrift.train.data.dataset import Dataset, DatasetError

# Cheap searches teach the value only, and less often than a full row by this.
CHEAP_ROW_WEIGHT = 0.1


def row_weights(data: Dataset, strategy: NDArray[np.float32]) -> NDArray[np.float64]:
    """How often each row is drawn relative to a plain full one, [N]; 0 for held-out games.

    `strategy` [N] multiplies, scaled to a mean of 1. Raises DatasetError without any full row to
    learn from.
    """
    learned = ~data.held_out
    full = data.full & learned
    if not full.any():
        raise DatasetError("shards hold no full-search decision to learn from; play more games.")
    weights = np.where(data.full, 1.0, CHEAP_ROW_WEIGHT)
    return np.where(learned, weights * strategy / strategy[learned].mean(), 0.0)


def draw_rows(weights: NDArray[np.float64], budget: int, *, seed: int) -> NDArray[np.int64]:
    """`budget` rows in order: passes over all rows, each as often as its weight says in the mean.

    A weight of 1.3 is drawn once in every pass and a second time in three of ten. Not all weights
    may be 0.
    """
    rng, drawn = np.random.default_rng(seed), np.zeros(0, np.int64)
    while len(drawn) < budget:
        times = np.floor(weights + rng.random(len(weights))).astype(np.int64)
        one_pass = rng.permutation(np.repeat(np.arange(len(weights)), times))
        drawn = np.concatenate([drawn, one_pass])
    return drawn[:budget]


Array = NDArray[np.float32]

# By phase, in the order of `engine.state.PHASE_NAMES`.
_PHASES = np.array([0.8, 1.0, 1.2, 1.3, 1.5, 1.5, 1.5], dtype=np.float32)
# By how much the source of a policy can be trusted: search, a bare policy, anything else.
SOURCES = {"high": 3.0, "medium": 1.5, "base": 1.0}
_CHAIN_START, _CHAIN_REST = 2.0, 0.5


class WeightingError(ValueError):
    """A strategy that is unknown or lacks a fact: one sentence that names it."""


@dataclass(frozen=True, slots=True, eq=False)
class SampleFeatures:
    """What is known of N rows; None is unknown.

    `progress`: turn of the game / turns it had, in [0, 1]. `phase`: as in `engine.state`. `source`:
    a key of `SOURCES`. `chain_start`: the first segment of a capture chain (rows of later segments
    have the phase of one). `quality`: of the game, in [0, 1]. `opponent_elo`: Elo of the strongest
    other seat. `stored`: a weight computed before.
    """

    rows: int
    progress: Array | None = None
    phase: NDArray[np.int64] | None = None
    source: NDArray[np.str_] | None = None
    chain_start: NDArray[np.bool_] | None = None
    quality: Array | None = None
    opponent_elo: Array | None = None
    stored: Array | None = None


FeatureLookup = Callable[[str], NDArray[Any]]
"""Looks a fact up by name; raises WeightingError where it is unknown."""


def strategy_weights(strategy: str, facts: SampleFeatures) -> Array:
    """[N] weights of a strategy by name; raises WeightingError naming what is missing."""
    if strategy not in STRATEGIES:
        known = ", ".join(STRATEGIES)
        raise WeightingError(f"weighting {strategy!r} is unknown; use one of {known}.")

    def fact(name: str) -> NDArray[Any]:
        found: NDArray[Any] | None = getattr(facts, name)
        if found is None:
            raise WeightingError(
                f"weighting {strategy} needs {name} of every row, which is unknown here; choose "
                "another weighting."
            )
        if len(found) != facts.rows:
            raise WeightingError(f"{name} is given for {len(found)} rows of {facts.rows}.")
        return found

    weights = np.ones(facts.rows, dtype=np.float32)
    for factor in STRATEGIES[strategy]:
        weights = weights * _FACTORS[factor](fact).astype(np.float32)
    return weights


def _trusted(names: NDArray[Any]) -> NDArray[Any]:
    weights = np.zeros(len(names))
    for name, weight in SOURCES.items():
        weights[names == name] = weight
    if not weights.all():
        odd = str(names[weights == 0][0])
        raise WeightingError(f"source {odd!r} is none of {', '.join(SOURCES)}.")
    return weights


def _chained(start: NDArray[Any], phase: NDArray[Any]) -> NDArray[Any]:
    rest = (phase == CHAIN_CAPTURE) & ~start
    return np.where(start, _CHAIN_START, np.where(rest, _CHAIN_REST, 1.0))


def _strength(elo: NDArray[Any]) -> NDArray[Any]:
    return np.clip((elo - 400) / 1600, 0, 1)


_FACTORS: dict[str, Callable[[FeatureLookup], NDArray[Any]]] = {
    "late": lambda fact: 0.5 + 0.5 * fact("progress"),
    "phase": lambda fact: _PHASES[fact("phase")],
    "source": lambda fact: _trusted(fact("source")),
    "chain": lambda fact: _chained(fact("chain_start"), fact("phase")),
    "quality": lambda fact: 0.5 + 1.5 * fact("quality"),
    "opponent": lambda fact: 0.5 + 1.5 * _strength(fact("opponent_elo")),
    "quality of opponent": lambda fact: 0.7 + 0.6 * _strength(fact("opponent_elo")),
    "stored": lambda fact: fact("stored"),
}

STRATEGIES: dict[str, tuple[str, ...]] = {
    "uniform": (),
    "late_game": ("late",),
    "phase_emphasis": ("phase",),
    "combined": ("late", "phase"),
    "source": ("source",),
    "combined_source": ("late", "phase", "source"),
    "chain_emphasis": ("chain",),
    "combined_chain": ("late", "phase", "source", "chain"),
    "quality": ("quality",),
    "opponent_elo": ("opponent",),
    "quality_combined": ("quality", "quality of opponent", "late", "source"),
    "precomputed": ("stored",),
    "precomputed_combined": ("stored", "late", "phase"),
}


def extract_features(data: Dataset) -> SampleFeatures:
    """The facts that a dataset knows of its rows; quality, Elo and stored weights are not there."""
    rows = np.arange(data.rows)
    phase = data.states[:, PHASE].astype(np.int64)
    game = data.game
    chained = np.append(phase[1:] == CHAIN_CAPTURE, False) & (np.append(game[1:], -1) == game)
    # Weights and the untrained network played with search; other names are baselines'.
    searched = [len(name) == 64 or name == b"untrained" for name in data.source.tolist()]
    return SampleFeatures(
        rows=data.rows,
        progress=(data.turn_numbers(rows) / data.turns[game]).astype(np.float32),
        phase=phase,
        source=np.where(searched, "high", "base")[game],
        chain_start=chained & (phase != CHAIN_CAPTURE),
    )
