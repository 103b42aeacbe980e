"""The budget, randomness and time limit of one analysis."""

import math
import time
from collections.abc import Callable
from dataclasses import dataclass, field

from ringrift.engine.rng import Rng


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
        self.was_reached = False

    def expire(self) -> None:
        """End the time now. This may be called from a signal handler."""
        self._ends_at = -math.inf

    def has_passed(self) -> bool:
        self.was_reached = self.was_reached or self._clock() >= self._ends_at
        return self.was_reached


@dataclass(frozen=True, slots=True)
class SearchOptions:
    """How to search a position.

    Attributes:
        simulations: The search budget, at least 1.
        rng: The source of the noise that varies the choice, or None for no noise.
        temperature: The scale of that noise.
        deadline: Ends the search early. The position itself is always evaluated.
        reuse_tree: Add to the visits of the previous search, if it reached the position.
    """

    simulations: int
    rng: Rng | None = None
    temperature: float = 1.0
    deadline: Deadline = field(default_factory=Deadline)
    reuse_tree: bool = False
