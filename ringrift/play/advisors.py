"""The interface through which models take part in a session, and background thinking.

The engine cannot import training code, so the command line injects models as `Advisor` objects.
"""

import os
import threading
from collections.abc import Callable
from dataclasses import dataclass
from typing import Generic, Protocol, TypeVar

from ringrift.engine.game import Game
from ringrift.player.levels import Level

T = TypeVar("T")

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


class BackgroundTask(Generic[T]):
    """A call in a daemon thread. It can be passed to `select`, and is readable once finished."""

    def __init__(self, function: Callable[[], T]) -> None:
        self._finished, signal = os.pipe()
        self._results: list[T] = []
        self._error: BaseException | None = None
        self._thread = threading.Thread(target=self._run, args=(function, signal), daemon=True)
        self._thread.start()

    def _run(self, function: Callable[[], T], signal: int) -> None:
        try:
            self._results.append(function())
        except BaseException as error:  # noqa: BLE001 - raised again by `result`
            self._error = error
        finally:
            os.close(signal)

    def fileno(self) -> int:
        return self._finished

    def result(self) -> T:
        """Wait for the call, and return its result or raise its exception. Call this only once."""
        self._thread.join()
        os.close(self._finished)
        if self._error is not None:
            raise self._error
        return self._results[0]
