"""The registry of baseline players that models are evaluated against.

A name identifies both strength and version. Any change to weights, sampling, budgets or tie-breaks
creates a new player with its own rating: the next version of heuristic-2 is named heuristic-2v2,
and heuristic-2 is either left unchanged or removed.
"""

from collections.abc import Callable
from typing import Protocol

from ringrift.engine.compiler.jit import kernel
from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.heuristic import (
    HEURISTIC_NAME,
    REPLY_NAME,
    TURN_NAME,
    ReplyPlayer,
    StepwisePlayer,
    TurnPlayer,
)
from ringrift.engine.rng import Rng, randbelow
from ringrift.engine.state import Moves, Row, Tables

RANDOM_NAME = "random-1"


@kernel
def random_choice(t: Tables, s: Row, moves: Moves, n: int, rng: Rng) -> int:
    """Return a uniformly random index into the first `n` moves."""
    return randbelow(rng, n)


class RandomPlayer:
    """A player that chooses uniformly among the legal moves."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        return random_choice(self._tables, s, moves, len(moves), rng)


class Baseline(Protocol):
    """A player that needs no model. Instances are not thread-safe."""

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        """Return the index of the chosen move. The result depends only on the arguments.

        Args:
            s: The position. It must not contain a partially chosen recovery.
            moves: All legal moves in that position.
            rng: Random state. This is the only argument that is modified.
        """
        ...


_BASELINES: dict[str, Callable[[Tables], Baseline]] = {
    RANDOM_NAME: RandomPlayer,
    HEURISTIC_NAME: StepwisePlayer,
    TURN_NAME: TurnPlayer,
    REPLY_NAME: ReplyPlayer,
}

BASELINES = tuple(_BASELINES)
"""Baseline names, from weakest to strongest."""


def find_baseline(name: str) -> Callable[[Tables], Baseline]:
    """Return the factory for the named baseline.

    Raises:
        EngineError: The name is not in `BASELINES`.
    """
    if name not in _BASELINES:
        raise EngineError(
            f"Unknown player {quote_truncated(name)}: expected one of {', '.join(BASELINES)}."
        )
    return _BASELINES[name]
