"""Deterministic weighting and sampling of training data.

A weighting strategy raises an error if it needs a feature that is unavailable. Falling back to
uniform weights would go unnoticed.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.state import CHAIN_CAPTURE, PHASE
from ringrift.train.data.dataset import Dataset, DatasetError
from ringrift.train.data.game_quality import score_games

# Relative sampling weight of cheap-search samples, which have no policy target.
CHEAP_ROW_WEIGHT = 0.1
NO_FULL_SAMPLES = "The shards contain no full-search samples. Play more games."


def row_weights(data: Dataset, strategy: NDArray[np.float32]) -> NDArray[np.float64]:
    """Return sampling weights relative to a full-search sample, with 0 for validation games.

    `strategy` contains per-sample multipliers, which are normalized to a mean of 1.

    Raises:
        DatasetError: The training set has no full-search samples.
    """
    is_training = ~data.held_out
    full = data.full & is_training
    if not full.any():
        raise DatasetError(NO_FULL_SAMPLES)
    weights = np.where(data.full, 1.0, CHEAP_ROW_WEIGHT)
    return np.where(is_training, weights * strategy / strategy[is_training].mean(), 0.0)


def draw_rows(weights: NDArray[np.float64], budget: int, *, seed: int) -> NDArray[np.int64]:
    """Draw `budget` sample indices in shuffled, weighted passes over the dataset.

    A sample with weight 1.3 appears once per pass, and a second time with probability 0.3. At least
    one weight must be positive.
    """
    rng, drawn = np.random.default_rng(seed), np.zeros(0, np.int64)
    while len(drawn) < budget:
        times = np.floor(weights + rng.random(len(weights))).astype(np.int64)
        one_pass = rng.permutation(np.repeat(np.arange(len(weights)), times))
        drawn = np.concatenate([drawn, one_pass])
    return drawn[:budget]


def draw_uniformly(full: int, cheap: int, budget: int, *, seed: int) -> NDArray[np.int64]:
    """Like `draw_rows` for `full` full-search samples followed by `cheap` others, with no strategy.

    Time and memory depend on `budget` instead of the number of samples.

    Raises:
        DatasetError: `full` is 0.
    """
    if not full:
        raise DatasetError(NO_FULL_SAMPLES)
    rng, drawn = np.random.default_rng(seed), np.empty(budget, np.int64)
    cheap_share = CHEAP_ROW_WEIGHT * cheap / (full + CHEAP_ROW_WEIGHT * cheap)
    is_cheap = rng.permutation(budget) < int(cheap_share * budget + rng.random())
    for mask, first, count in ((~is_cheap, 0, full), (is_cheap, full, cheap)):
        wanted = int(mask.sum())
        passes = [
            rng.choice(count, min(count, wanted - done), replace=False)
            for done in range(0, wanted, max(1, count))
        ]
        drawn[mask] = first + np.concatenate([np.zeros(0, np.int64), *passes])
    return drawn


Array = NDArray[np.float32]

# Weight per phase, in the order of `engine.state.PHASE_NAMES`.
_PHASES = np.array([0.8, 1.0, 1.2, 1.3, 1.5, 1.5, 1.5], dtype=np.float32)
# Weight per policy source: search, a raw network policy, or anything else.
SOURCES = {"high": 3.0, "medium": 1.5, "base": 1.0}
_CHAIN_START, _CHAIN_REST = 2.0, 0.5


class WeightingError(ValueError):
    """A weighting strategy is unknown or needs an unavailable feature."""


@dataclass(frozen=True, slots=True, eq=False)
class SampleFeatures:
    """Per-sample inputs to the weighting strategies. Unavailable features are None.

    Attributes:
        rows: Number of samples.
        progress: Turn number divided by game length, in [0, 1].
        phase: Turn phase, as defined in `engine.state`.
        source: A key of `SOURCES`.
        chain_start: Whether the sample starts a capture chain. `phase` identifies later segments.
        quality: Game quality in [0, 1].
        opponent_elo: Rating of the strongest opponent.
    """

    rows: int
    progress: Array | None = None
    phase: NDArray[np.int64] | None = None
    source: NDArray[np.str_] | None = None
    chain_start: NDArray[np.bool_] | None = None
    quality: Array | None = None
    opponent_elo: Array | None = None


FeatureLookup = Callable[[str], NDArray[Any]]
"""Function that returns a feature by name, or raises WeightingError if it is unavailable."""


def strategy_weights(strategy: str, facts: SampleFeatures) -> Array:
    """Return the named strategy's per-sample weights, or raise WeightingError."""
    if strategy not in STRATEGIES:
        known = ", ".join(STRATEGIES)
        raise WeightingError(f"Unknown weighting {strategy!r}: expected one of {known}.")

    def feature(name: str) -> NDArray[Any]:
        found: NDArray[Any] | None = getattr(facts, name)
        if found is None:
            raise WeightingError(
                f"Weighting {strategy} needs {name}, which is not available for these samples. "
                "Choose another weighting."
            )
        if len(found) != facts.rows:
            raise WeightingError(f"Feature {name} has {len(found)} values, expected {facts.rows}.")
        return found

    weights = np.ones(facts.rows, dtype=np.float32)
    for factor in STRATEGIES[strategy]:
        weights = weights * _FACTORS[factor](feature).astype(np.float32)
    return weights


def _source_weights(names: NDArray[Any]) -> NDArray[Any]:
    weights = np.zeros(len(names))
    for name, weight in SOURCES.items():
        weights[names == name] = weight
    if not weights.all():
        unknown = str(names[weights == 0][0])
        raise WeightingError(f"Unknown source {unknown!r}: expected one of {', '.join(SOURCES)}.")
    return weights


def _chain_weights(start: NDArray[Any], phase: NDArray[Any]) -> NDArray[Any]:
    rest = (phase == CHAIN_CAPTURE) & ~start
    return np.where(start, _CHAIN_START, np.where(rest, _CHAIN_REST, 1.0))


def _normalize_elo(elo: NDArray[Any]) -> NDArray[Any]:
    return np.clip((elo - 400) / 1600, 0, 1)


_FACTORS: dict[str, Callable[[FeatureLookup], NDArray[Any]]] = {
    "late": lambda feature: 0.5 + 0.5 * feature("progress"),
    "phase": lambda feature: _PHASES[feature("phase")],
    "source": lambda feature: _source_weights(feature("source")),
    "chain": lambda feature: _chain_weights(feature("chain_start"), feature("phase")),
    "quality": lambda feature: 0.5 + 1.5 * feature("quality"),
    "opponent": lambda feature: 0.5 + 1.5 * _normalize_elo(feature("opponent_elo")),
    "quality of opponent": lambda feature: 0.7 + 0.6 * _normalize_elo(feature("opponent_elo")),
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
}


def extract_features(data: Dataset) -> SampleFeatures:
    """Extract the features that are cheap to compute, leaving the others unavailable."""
    rows = np.arange(data.rows)
    phase = data.states[:, PHASE].astype(np.int64)
    game = data.game
    chained = np.append(phase[1:] == CHAIN_CAPTURE, False) & (np.append(game[1:], -1) == game)
    return SampleFeatures(
        rows=data.rows,
        progress=(data.turn_numbers(rows) / data.turns[game]).astype(np.float32),
        phase=phase,
        # Moves from warm-start games and imported records were not searched.
        source=np.where(data.simulations > 0, "high", "base"),
        chain_start=chained & (phase != CHAIN_CAPTURE),
    )


def compute_strategy_weights(strategy: str, data: Dataset, source_elos: Mapping[str, int]) -> Array:
    """Return the named strategy's per-sample weights for a dataset.

    Args:
        strategy: A key of `STRATEGIES`.
        data: The training window.
        source_elos: The Elo of each self-play model, keyed by a prefix of its hash. A model is its
            own opponent. Games from other sources get the lowest of these ratings.

    Raises:
        WeightingError: The strategy is unknown, or needs ratings that are not available.
    """
    features = extract_features(data)
    if "quality" in STRATEGIES.get(strategy, ()):
        features = replace(features, quality=score_games(data)[data.game])
    if source_elos:
        length, lowest = max(map(len, source_elos)), min(source_elos.values())
        elos = [source_elos.get(name.decode()[:length], lowest) for name in data.source.tolist()]
        features = replace(features, opponent_elo=np.array(elos, np.float32)[data.game])
    return strategy_weights(strategy, features)
