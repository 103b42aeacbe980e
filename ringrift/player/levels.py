"""The ten difficulty levels of `ringrift play`, the Python API and the web game.

This module imports no heavy packages.
"""

from dataclasses import dataclass
from typing import Final

from ringrift.engine.board_sizes import is_large_board
from ringrift.engine.config import EngineError


@dataclass(frozen=True, slots=True)
class Level:
    """How strongly a model plays.

    Attributes:
        simulations: The search budget per move. With 1, the move is sampled from the policy.
        temperature: How far the choice may stray from the best move. A move is played in proportion
            to its probability raised to the power of 1 / `temperature`, so mistakes are moves that
            the model considers second best, and rarely moves that it rules out.
        large_board_simulations: The budget on the large boards, if it is lower. A simulation takes
            about five times as long there.
        avoids_early_wins: Whether to pass over a win in the first turns, so that a beginner gets a
            game.
        keeps_time: Whether a slower network gets fewer simulations. It is served because it won at
            equal time, so it still plays better.
    """

    simulations: int
    temperature: float
    large_board_simulations: int | None = None
    avoids_early_wins: bool = False
    keeps_time: bool = False

    def get_simulations(self, config: str, cost: float = 1.0) -> int:
        """Return the search budget for a network that takes `cost` times as long as `scout`."""
        simulations = self.simulations
        if self.large_board_simulations is not None and is_large_board(config):
            simulations = self.large_board_simulations
        if not self.keeps_time:
            return simulations
        return max(MIN_TACTICAL_SIMULATIONS, round(simulations / cost))


# Level 10 takes up to about a second on one core.
LEVELS: Final = {
    1: Level(1, 5.0, avoids_early_wins=True),
    2: Level(1, 3.3, avoids_early_wins=True),
    3: Level(1, 2.1, avoids_early_wins=True),
    4: Level(1, 1.3, avoids_early_wins=True),
    5: Level(1, 0.25),
    6: Level(4, 0.5),
    7: Level(28, 0.5),
    8: Level(176, 0.5, large_board_simulations=104, keeps_time=True),
    9: Level(1024, 0.5, large_board_simulations=448, keeps_time=True),
    10: Level(10240, 0.5, large_board_simulations=1792, keeps_time=True),
}
MIN_LEVEL: Final = min(LEVELS)
MAX_LEVEL: Final = max(LEVELS)
MIN_TACTICAL_SIMULATIONS: Final = LEVELS[7].simulations
"""From this budget, the engine checks each move for one-turn wins and losses."""


def get_level(number: int) -> Level:
    """Return a difficulty level. Raises `EngineError` if there is none with that number."""
    if number not in LEVELS:
        raise EngineError(f"Invalid level {number!r}: expected {MIN_LEVEL} to {MAX_LEVEL}.")
    return LEVELS[number]
