"""The budget, randomness and time limit of one analysis."""

import math
import time
from collections.abc import Callable, Generator
from contextlib import contextmanager
from dataclasses import dataclass, field

from ringrift.engine.rng import Rng
from ringrift.train.tactics.walk import NO_LIMITS, MoveLimits


class Deadline:
    """A time limit that starts when it is created.

    Attributes:
        was_reached: Whether `has_passed` has returned True, and so has cut some work short.
    """

    def __init__(
        self, limit_s: float | None = None, clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._clock = clock
        self._ends_at = math.inf if limit_s is None else clock() + limit_s
        self._limit_s = limit_s or 0.0
        self._reserved_s = 0.0
        self.was_reached = False

    def expire(self) -> None:
        """End the time now. This may be called from a signal handler."""
        self._ends_at = -math.inf

    def has_passed(self) -> bool:
        has_passed = self._clock() >= self._ends_at - self._reserved_s
        self.was_reached |= has_passed
        return has_passed

    @contextmanager
    def reserve(self, share: float) -> Generator[None]:
        """Keep a share of the time limit for the work that follows this block."""
        self._reserved_s = share * self._limit_s
        try:
            yield
        finally:
            self._reserved_s = 0.0


@dataclass(frozen=True, slots=True)
class SearchOptions:
    """How to search a position.

    Attributes:
        simulations: The search budget, at least 1.
        rng: The source of the noise that varies the choice, or None for no noise.
        temperature: The scale of that noise.
        deadline: Ends the search early. The position itself is always evaluated.
        reuse_tree: Add to the visits of the previous search, if it reached the position.
        limits: The moves that the player cannot use later in this turn.
        avoids_early_wins: Prefer moves that do not win, while the game is in its first turns.
    """

    simulations: int
    rng: Rng | None = None
    temperature: float = 1.0
    deadline: Deadline = field(default_factory=Deadline)
    reuse_tree: bool = False
    limits: MoveLimits = NO_LIMITS
    avoids_early_wins: bool = False
