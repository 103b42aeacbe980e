"""Baseline players by name: what every network is measured against.

A name carries strength and version. Any change to weights, sampling, budgets or tie-breaks makes a
new player with a new rating: the next version of heuristic-2 is called heuristic-2v2, and
heuristic-2 stays what it was or goes.
"""

from collections.abc import Callable
from typing import Protocol

from ringrift.engine.config import EngineError, quote_truncated
from ringrift.engine.heuristic import (
    HEURISTIC_NAME,
    REPLY_NAME,
    TURN_NAME,
    ReplyPlayer,
    StepwisePlayer,
    TurnPlayer,
)
from ringrift.engine.jit import kernel
from ringrift.engine.rng import Rng, randbelow
from ringrift.engine.state import Moves, Row, Tables

RANDOM_NAME = "random-1"


@kernel
def random_choice(t: Tables, s: Row, moves: Moves, n: int, rng: Rng) -> int:
    """Index of one of the n choices, uniformly."""
    return randbelow(rng, n)


class RandomPlayer:
    """Every legal choice with the same probability."""

    def __init__(self, tables: Tables) -> None:
        self._tables = tables

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        return random_choice(self._tables, s, moves, len(moves), rng)


class Baseline(Protocol):
    """A player that needs no network; one object serves one thread."""

    def choose(self, s: Row, moves: Moves, rng: Rng) -> int:
        """Index of one of `moves`, all legal ones of `s`, of which no part of a move is chosen.

        The same position, moves and generator choose the same; only the generator is changed.
        """
        ...


_BASELINES: dict[str, Callable[[Tables], Baseline]] = {
    RANDOM_NAME: RandomPlayer,
    HEURISTIC_NAME: StepwisePlayer,
    TURN_NAME: TurnPlayer,
    REPLY_NAME: ReplyPlayer,
}

BASELINES = tuple(_BASELINES)
"""All names, the weakest first."""


def find_baseline(name: str) -> Callable[[Tables], Baseline]:
    """What makes the baseline of that name and version; raises EngineError for any other name."""
    if name not in _BASELINES:
        raise EngineError(
            f"player {quote_truncated(name)} is unknown; use one of {', '.join(BASELINES)}."
        )
    return _BASELINES[name]
