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


LEVELS: Final = {
    1: Level(1, 3.0),
    2: Level(1, 2.0),
    3: Level(1, 1.3),
    4: Level(1, 0.8),
    5: Level(1, 0.3),
    6: Level(4, 1.0),
    7: Level(12, 1.0),
    8: Level(40, 1.0),
    9: Level(160, 1.0),
    10: Level(640, 1.0),
}
MIN_LEVEL: Final = min(LEVELS)
MAX_LEVEL: Final = max(LEVELS)


def get_level(number: int) -> Level:
    """Return a difficulty level. Raises `EngineError` if there is none with that number."""
    if number not in LEVELS:
        raise EngineError(f"Invalid level {number!r}: expected {MIN_LEVEL} to {MAX_LEVEL}.")
    return LEVELS[number]
