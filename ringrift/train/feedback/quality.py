"""Score the quality of training data and compare the score with a configuration's gate."""

import math
from dataclasses import dataclass, fields
from typing import Literal

from ringrift.engine.config import Config
from ringrift.train.feedback import clamp, require_in_range

_HALF_LIFE_H = 4.0
_HALF_CONFIDENCE_GAMES = 100
_GATE = 0.50
_RELAXED_GATE = 0.40
_MARGIN_BY_PLAYERS = {3: 0.05, 4: 0.15}
_MARGIN_BY_BOARD = {"square8": 0.02, "square19": 0.05, "hexagonal": 0.08}


@dataclass(frozen=True, slots=True, kw_only=True)
class DataMetrics:
    """Measurements of recent training data. Missing measurements are None.

    Attributes:
        games: Number of games.
        budgets: (simulations, sample count) pairs for the full-search samples.
        generator_gap: Relative Elo of the self-play model. Negative values lower the score.
        target_entropy: Policy entropy divided by log(choices).
        truncated: Fraction of truncated games.
        duplicates: Fraction of duplicate data.
        parity_checked: Fraction of games verified by an independent replay. Others count half.
        age_h: Hours since the newest game.
    """

    games: int | None
    budgets: tuple[tuple[int, int], ...] | None
    generator_gap: float | None
    target_entropy: float | None
    truncated: float | None
    duplicates: float | None
    parity_checked: float | None
    age_h: float | None

    def __post_init__(self) -> None:
        require_in_range("games", self.games, 0)
        require_in_range("age_h", self.age_h, 0)
        require_in_range("generator_gap", self.generator_gap, -math.inf)
        for name in ("target_entropy", "truncated", "duplicates", "parity_checked"):
            require_in_range(name, getattr(self, name), 0, 1)
        for simulations, rows in self.budgets or ():
            require_in_range("budget simulations", simulations, 0)
            require_in_range("budget samples", rows, 0)


@dataclass(frozen=True, slots=True)
class Quality:
    """A score in [0, 1], or None and the names of the missing measurements."""

    score: float | None
    missing: tuple[str, ...]


Gate = Literal["open", "relaxed", "closed", "unknown"]


def score_search_budget(simulations: float, wanted_simulations: float) -> float:
    """Score a search budget from 0 to 1, logarithmically up to `wanted_simulations`."""
    return min(1.0, math.log2(1 + simulations) / math.log2(1 + wanted_simulations))


def score_labels(budget: float, elo_gap: float, entropy: float) -> float:
    """Score the policy targets of some games from 0 to 1.

    Args:
        budget: The result of `score_search_budget`.
        elo_gap: Relative Elo of the self-play model. Negative values lower the score.
        entropy: Mean policy entropy divided by log(choices).
    """
    # Clamp to avoid overflow. The result saturates long before 10,000 Elo.
    strength = min(1.0, 2 / (1 + 10 ** (-clamp(elo_gap, -1e4, 1e4) / 400)))
    # Penalize both one-hot targets (entropy 0) and uniform targets (entropy 1).
    information = clamp(min(entropy / 0.05, (1 - entropy) / 0.30), 0, 1)
    return 0.40 * budget + 0.35 * strength + 0.25 * information


def data_quality(measures: DataMetrics, wanted_simulations: int) -> Quality:
    """Score data against a target of `wanted_simulations` per full search.

    The score is the product of confidence, label quality, integrity and freshness, each in [0, 1].
    `measures.budgets` is treated as missing if its sample counts sum to 0.

    Deprecated: unused, and kept only for compatibility.
    """
    require_in_range("wanted_simulations", wanted_simulations, 1)
    m = measures
    missing = tuple(f.name for f in fields(m) if getattr(m, f.name) is None)
    rows = sum(count for _, count in m.budgets or ())
    if m.budgets is not None and rows == 0:
        missing += ("budgets",)
    if missing:
        return Quality(None, missing)
    assert m.budgets is not None and m.generator_gap is not None and m.target_entropy is not None
    assert m.truncated is not None and m.duplicates is not None and m.parity_checked is not None
    assert m.age_h is not None and m.games is not None
    budget = sum(n * score_search_budget(sims, wanted_simulations) for sims, n in m.budgets) / rows
    labels = score_labels(budget, m.generator_gap, m.target_entropy)
    intact = (1 - m.truncated) * (1 - m.duplicates) * (0.5 + 0.5 * m.parity_checked)
    confidence = 1 - 2 ** (-m.games / _HALF_CONFIDENCE_GAMES)
    return Quality(confidence * labels * intact * 2 ** (-m.age_h / _HALF_LIFE_H), ())


def required_quality(config: Config) -> float:
    """Return the minimum quality score for training, from 0.50 to 0.73."""
    return (
        _GATE
        + _MARGIN_BY_PLAYERS.get(config.players, 0.0)
        + _MARGIN_BY_BOARD.get(config.board, 0.0)
    )


def quality_gate(
    config: Config, score: float | None, games: int, hours_since_training: float | None
) -> Gate:
    """Decide whether the data quality allows training to start.

    A score of at least 0.40 that misses the requirement gives "relaxed" if there are fewer than
    5,000 games, or no training has run for over 4 hours (None means never). A missing score gives
    "unknown", which does not open the gate.
    """
    require_in_range("score", score, 0, 1)
    if score is None:
        return "unknown"
    if score >= required_quality(config):
        return "open"
    waited = hours_since_training is None or hours_since_training > 4
    return "relaxed" if score >= _RELAXED_GATE and (games < 5000 or waited) else "closed"
