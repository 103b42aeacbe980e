"""A match player that searches for a fixed CPU time per move."""

import time
from collections.abc import Sequence

from ringrift.engine.state import Row, Tables, new_state
from ringrift.train.games.player import Position
from ringrift.train.search.search import Budget, Search, SearchEvaluator

MIN_SIMULATIONS = 2
MAX_SIMULATIONS = 65_536
MAX_BUDGET_FACTOR = 6
"""A move's budget is at most this many allowances. Most searches use a fraction of theirs."""
_WARM_UP_SIMULATIONS = 64
_CAPACITY_FACTOR = 3
"""A game's simulations can be this much cheaper than those of the initial position."""
_COST_DECAY = 0.99
"""The cost of a simulation is averaged over about a hundred moves."""


class TimedPlayer:
    """A player with the best-first search that serves moves, one position at a time.

    A search that stops early leaves its time to later moves, also those of later games. The average
    is therefore the allowance, even for a player whose games end with proven wins. The time is this
    thread's CPU time, so other processes do not shorten a search.
    """

    def __init__(self, tables: Tables, evaluator: SearchEvaluator, move_s: float) -> None:
        self._move_s = move_s
        self._saved_s = 0.0
        self._search = Search(tables, evaluator, slots=1, simulations=_WARM_UP_SIMULATIONS)
        self._recent_s = 0.0
        self._recent_simulations = 0.0
        start = new_state(tables)
        self._run(start, MIN_SIMULATIONS)  # This loads the kernels.
        self._recent_s = 0.0
        self._recent_simulations = 0.0
        self._run(start, _WARM_UP_SIMULATIONS)
        self._capacity = MAX_SIMULATIONS
        self._capacity = self._afford(_CAPACITY_FACTOR * MAX_BUDGET_FACTOR * move_s)
        self._search = Search(tables, evaluator, slots=1, simulations=self._capacity)

    @property
    def evaluations(self) -> int:
        return self._search.evaluations

    def choose(self, positions: Sequence[Position]) -> list[int]:
        return list(map(self._choose_move, positions))

    def _choose_move(self, position: Position) -> int:
        self._saved_s += self._move_s
        budget = self._afford(min(self._saved_s, MAX_BUDGET_FACTOR * self._move_s))
        move, spent_s = self._run(position.state, budget)
        self._saved_s -= spent_s
        return move

    def _afford(self, seconds: float) -> int:
        simulations = round(seconds * self._recent_simulations / self._recent_s)
        return min(self._capacity, max(MIN_SIMULATIONS, simulations))

    def _run(self, state: Row, budget: int) -> tuple[int, float]:
        """Search a position, and return the move and the CPU time."""
        search = self._search
        started = time.thread_time()
        before = search.simulations
        search.begin(0, state, Budget(budget, budget, "best-first"), None)
        search.finish()
        decision = search.result(0)
        spent_s = time.thread_time() - started
        simulations = max(1, search.simulations - before)
        self._recent_s = _COST_DECAY * self._recent_s + spent_s
        self._recent_simulations = _COST_DECAY * self._recent_simulations + simulations
        return int(decision.moves[decision.winner]), spent_s
