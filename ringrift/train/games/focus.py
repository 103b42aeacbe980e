"""Concentrate self-play on positions whose outcome is still open.

A position that one seat has already won teaches little: search rarely changes the policy, and the
value is known. Self-play can therefore replace unbalanced random openings, branch new games from
close positions, and finish decided games with minimal search. Decided games are played to the end
instead of being resigned, so that their outcomes remain true (Wu 2019, appendix D).
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Final

import numpy as np
from numpy.typing import NDArray

from ringrift.engine.rng import Rng, randbelow, uniform
from ringrift.train.data.shards import DecisionRow
from ringrift.train.games.openings import MAX_OPENING_IMBALANCE, even_utility
from ringrift.train.search.search import Budget

DECIDED_UTILITY: Final = 0.9
DECIDED_DECISIONS: Final = 4
"""A game is decided while one seat's utility exceeded `DECIDED_UTILITY` in this many decisions."""
DECIDED_BUDGET: Final = Budget(2, 2)
"""The cheap search of a decided game."""
DECIDED_FULL_FACTOR: Final = 0.2
"""Multiplier for the probability of a full search in a decided game."""
UNBALANCED_SHARE: Final = 0.1
"""Fraction of unbalanced openings that are kept, so that the model can correct its estimate."""
MAX_CLOSE_LEAD: Final = 0.15
"""Maximum difference between the leader's utility and an even game in a close position."""


@dataclass(frozen=True, slots=True)
class FocusSettings:
    """The techniques that a self-play job uses. The fields match `wire.job.SelfplayJob`."""

    balanced_openings: bool = False
    branch_share: float = 0.0
    shorten_decided: bool = False

    def rejects_opening(self, root_value: NDArray[np.float64], rng: Rng) -> bool:
        """Return whether to replace a random opening, given the result of its first search."""
        return (
            self.balanced_openings
            and _measure_lead(root_value) > MAX_OPENING_IMBALANCE
            and uniform(rng) >= UNBALANCED_SHARE
        )

    def is_decided(self, rows: Sequence[DecisionRow]) -> bool:
        """Return whether the game's next decision should use a minimal search."""
        if not self.shorten_decided or len(rows) < DECIDED_DECISIONS:
            return False
        leader = rows[-1].root_value.argmax()
        return all(row.root_value[leader] > DECIDED_UTILITY for row in rows[-DECIDED_DECISIONS:])

    def choose_branch_step(self, rows: Sequence[DecisionRow], rng: Rng) -> int | None:
        """Return how many moves of a finished game a new game should copy, or None."""
        if self.branch_share == 0 or uniform(rng) >= self.branch_share:
            return None
        close = [
            row.step
            for row in rows[1:]
            if row.part == 0 and _measure_lead(row.root_value) < MAX_CLOSE_LEAD
        ]
        return close[randbelow(rng, len(close))] if close else None


NO_FOCUS: Final = FocusSettings()


def _measure_lead(utilities: NDArray[np.float32] | NDArray[np.float64]) -> float:
    return float(utilities.max()) - even_utility(len(utilities))
