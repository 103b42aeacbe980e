"""The results and limits of analyzing a position. This module imports no heavy packages."""

from dataclasses import dataclass

DEFAULT_SIMULATIONS = 64
MAX_SIMULATIONS = 8192
"""The largest budget in a request. On the largest board, its tree can take about 1 GB."""


@dataclass(frozen=True, slots=True)
class RankedMove:
    """A searched move and its evaluation.

    Attributes:
        move: The whole move in canonical notation, as accepted by `Game.play`.
        win_probability: The estimated probability that the player who makes this move wins.
            Under the pie rule, it assumes that seat 2 swaps sides if that is better for it.
        visits: The number of simulations spent on the move. With few visits, the estimate is rough.
            A move that wins in this turn needs none, and reports the whole budget.
    """

    move: str
    win_probability: float
    visits: int


@dataclass(frozen=True, slots=True)
class Analysis:
    """A model's evaluation of a position.

    Probabilities come from the model's win head, averaged over the searched positions. They predict
    the results of self-play, and are not calibrated for other opponents.

    Attributes:
        moves: The searched moves, best first: about 16 at most, and none if the game is over. They
            are ordered by visits, so a rarely visited move can have a higher estimate than the
            best one. With three or four players, search also values a better final rank.
        win_probabilities: Each seat's probability of winning after the best move, starting with
            seat 1. They sum to 1, and are exact if the game is over or the engine has found a
            win in this turn or the next.
        forced: Whether there is exactly one legal move.
        timed_out: Whether the time limit ended the search before it had used its budget.
    """

    moves: tuple[RankedMove, ...]
    win_probabilities: tuple[float, ...]
    forced: bool
    timed_out: bool = False
