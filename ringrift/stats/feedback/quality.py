"""Score the quality of training data and compare the score with a configuration's gate."""

import math
from typing import Literal

from ringrift.engine.config import Config
from ringrift.stats.feedback import clamp, require_in_range

_GATE = 0.50
_RELAXED_GATE = 0.40
_MARGIN_BY_PLAYERS = {3: 0.05, 4: 0.15}
_MARGIN_BY_BOARD = {"square8": 0.02, "square19": 0.05, "hexagonal": 0.08}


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
