"""The ten difficulty levels of `ringrift play`, the Python API and the web game.

This module imports no heavy packages.
"""

from dataclasses import dataclass
from typing import Final

from ringrift.engine.config import EngineError


@dataclass(frozen=True, slots=True)
class Level:
    """How strongly a model plays.

    Attributes:
        simulations: The search budget per move. With 1, the move is sampled from the policy.
        temperature: How far the choice may stray from the best move. A move is played in proportion
            to its probability raised to the power of 1 / `temperature`, so mistakes are moves that
            the model considers second best, and rarely moves that it rules out.
    """

    simulations: int
    temperature: float


# Each level is about 125 Elo above the previous one on square8_2p, where the range is narrowest.
LEVELS: Final = {
    1: Level(1, 5.0),
    2: Level(1, 2.7),
    3: Level(1, 1.8),
    4: Level(1, 1.15),
    5: Level(1, 0.25),
    6: Level(4, 0.5),
    7: Level(16, 0.5),
    8: Level(48, 0.5),
    9: Level(160, 0.5),
    10: Level(512, 0.5),
}
MIN_LEVEL: Final = min(LEVELS)
MAX_LEVEL: Final = max(LEVELS)


def get_level(number: int) -> Level:
    """Return a difficulty level. Raises `EngineError` if there is none with that number."""
    if number not in LEVELS:
        raise EngineError(f"Invalid level {number!r}: expected {MIN_LEVEL} to {MAX_LEVEL}.")
    return LEVELS[number]
