"""How good the newest training data of a config is, from measurements alone.

The score is confidence x labels x intact x fresh, each in [0, 1]. Age leads to 0, so that no gate
lets old data pass for ever; few games lower the score once.
"""

import math
from dataclasses import dataclass, fields
from typing import Literal

from ringrift.engine.config import Config
from ringrift.train.feedback import clamp, require_in_range

_HALF_LIFE_H = 4.0
_GAMES_TO_HALF = 100
_GATE = 0.50
_RELAXED_GATE = 0.40
_GATE_OF_PLAYERS = {3: 0.05, 4: 0.15}
_GATE_OF_BOARD = {"square8": 0.02, "square19": 0.05, "hexagonal": 0.08}


@dataclass(frozen=True, slots=True, kw_only=True)
class DataMetrics:
    """What was measured of a config's newest data; None where nobody measured.

    `budgets` are (simulations, rows) of full-search rows, `generator_gap` is in Elo, `age_h` in
    hours since the newest game; `target_entropy` (of log choices) and the rest are shares of 1.
    Games whose replay no second engine or reader checked (parity) count half.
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
            require_in_range("simulations of budgets", simulations, 0)
            require_in_range("rows of budgets", rows, 0)


@dataclass(frozen=True, slots=True)
class Quality:
    """The score in [0, 1], or None with the names of the measurements that are missing."""

    score: float | None
    missing: tuple[str, ...]


Gate = Literal["open", "relaxed", "closed", "unknown"]


def data_quality(measures: DataMetrics, wanted_simulations: int) -> Quality:
    """Judge data whose full searches were meant to have `wanted_simulations`.

    Budgets without a single row count as missing.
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
    whole = math.log2(1 + wanted_simulations)
    budget = sum(n * min(1.0, math.log2(1 + sims) / whole) for sims, n in m.budgets) / rows
    # Beyond ten thousand Elo the power overflows and nothing changes any more.
    generator = min(1.0, 2 / (1 + 10 ** (-clamp(m.generator_gap, -1e4, 1e4) / 400)))
    # At 0 soft targets were lost, at 1 they say nothing.
    entropy = clamp(min(m.target_entropy / 0.05, (1 - m.target_entropy) / 0.30), 0, 1)
    labels = 0.40 * budget + 0.35 * generator + 0.25 * entropy
    intact = (1 - m.truncated) * (1 - m.duplicates) * (0.5 + 0.5 * m.parity_checked)
    confidence = 1 - 2 ** (-m.games / _GAMES_TO_HALF)
    return Quality(confidence * labels * intact * 2 ** (-m.age_h / _HALF_LIFE_H), ())


def required_quality(config: Config) -> float:
    """The score from which a config's data may be trained on: .50 to .73."""
    return _GATE + _GATE_OF_PLAYERS.get(config.players, 0.0) + _GATE_OF_BOARD.get(config.board, 0.0)


def quality_gate(
    config: Config, score: float | None, games: int, hours_since_training: float | None
) -> Gate:
    """Whether `score` lets training start.

    "relaxed": below the requirement but at least .40, for a config with under 5,000 games or none
    trained for more than 4 h (None: never). An unknown score is "unknown", which opens nothing.
    """
    require_in_range("score", score, 0, 1)
    if score is None:
        return "unknown"
    if score >= required_quality(config):
        return "open"
    waited = hours_since_training is None or hours_since_training > 4
    return "relaxed" if score >= _RELAXED_GATE and (games < 5000 or waited) else "closed"
