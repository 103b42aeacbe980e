"""The interface through which models take part in a session, and background thinking.

The engine cannot import training code, so the command line injects models as `Advisor` objects.
"""

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial
from typing import Protocol

from ringrift.engine.config import EngineError
from ringrift.engine.game import Game
from ringrift.player.levels import Level

SIMULATION_LEVELS = (1, 4, 16, 64, 256, 1024, 4096)
"""The search budgets that the strength keys step through, unless a difficulty level is set."""
HINT_STRENGTH = Level(simulations=128, temperature=1.0)
"""The budget for hints and estimates on a human's turn, regardless of the opponent's strength."""


@dataclass(frozen=True, slots=True)
class Advice:
    """A move and, if it comes from a model, each seat's probability of winning."""

    move: str
    win_probabilities: tuple[float, ...] | None = None


class Advisor(Protocol):
    """A model that plays a seat and gives hints."""

    @property
    def label(self) -> str:
        """A short name for display."""
        ...

    @property
    def is_loaded(self) -> bool:
        """Whether `advise` can search without first loading the model and its kernels."""
        ...

    def advise(self, game: Game, strength: Level, seed: int | None) -> Advice:
        """Return the model's move. Raise EngineError if the model is unusable."""
        ...


@dataclass(frozen=True, slots=True)
class Question:
    """A request for a computer player's move. Equal questions have equal answers."""

    player: str
    state: str
    strength: Level
    seed: int | None


@dataclass(frozen=True, slots=True)
class Job[T]:
    """Slow work for another thread, and the callbacks that receive its result or its error."""

    work: Callable[[], T]
    finish: Callable[[T], None]
    fail: Callable[[EngineError], None]

    def run(self) -> Callable[[], None]:
        """Do the work, which changes no shared state, and return the call that applies it."""
        try:
            return partial(self.finish, self.work())
        except EngineError as error:
            return partial(self.fail, error)
