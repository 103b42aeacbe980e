"""Search solves proven tactical positions without a trained model.

Two planted bugs, both typical of games with several decisions per turn, must fail the same cases.
"""

from collections.abc import Callable
from statistics import mean

import numpy as np
import pytest
from numpy.typing import NDArray

from ringrift.engine.config import Config
from ringrift.engine.rng import Rng
from ringrift.engine.state import PART, SEAT, SEAT_PLANES, TURN, Row, Tables, tables_for
from ringrift.train.search.search import Budget, Search, SearchEvaluator
from tests.support.train.search import ConstantEvaluator
from tests.support.train.tactics import Case, Solver, read_cases

CASES = read_cases()
BUDGETS = {"turn": Budget(256, 64), "reply": Budget(512, 16)}
REQUIRED = {"turn": 0.95, "reply": 0.80}
KINDS = tuple(BUDGETS)

Planes = NDArray[np.float32]
Evaluations = tuple[NDArray[np.float32], NDArray[np.float32]]
MakeEvaluator = Callable[[Tables], SearchEvaluator]


def select_cases(kind: str) -> list[Case]:
    return [case for case in CASES if case.kind == kind]


class UniformEvaluator(ConstantEvaluator):
    """An evaluator with a uniform policy and equal values for both seats."""

    def __init__(self, tables: Tables) -> None:
        super().__init__(tables, (0.5, 0.5))


class ProgressEvaluator:
    """An evaluator that favors the seat closer to an elimination or territory victory."""

    def __init__(self, tables: Tables) -> None:
        self.tables = tables

    def evaluate(self, planes: Planes) -> Evaluations:
        eliminated = planes[:, 8 : 2 * SEAT_PLANES : SEAT_PLANES].max(axis=(2, 3))
        territory = planes[:, 9 : 2 * SEAT_PLANES : SEAT_PLANES].max(axis=(2, 3))
        weights = np.exp(4 * np.maximum(eliminated, territory))
        logits = np.zeros((len(planes), self.tables.actions), np.float32)
        return logits, weights / weights.sum(axis=1, keepdims=True)


class WrongSeat(ProgressEvaluator):
    """A planted bug: the mapping from relative to absolute seats is off by one."""

    def evaluate(self, planes: Planes) -> Evaluations:
        logits, values = super().evaluate(planes)
        return logits, np.roll(values, 1, axis=1)


class SignByDepth(Search):
    """A planted bug: values are negated at every level, as if seats always alternated."""

    def __init__(
        self, tables: Tables, evaluator: SearchEvaluator, *, slots: int, simulations: int
    ) -> None:
        super().__init__(tables, evaluator, slots=slots, simulations=simulations)
        self._processed = [1] * slots

    def step(self) -> list[int]:
        done = super().step()
        for slot in range(self.slots):
            for node in range(self._processed[slot], int(self._forest.nodes[slot])):
                self._negate(slot, node)
            self._processed[slot] = int(self._forest.nodes[slot])
        return done

    def begin(self, slot: int, state: Row, budget: Budget, rng: Rng | None) -> None:
        super().begin(slot, state, budget, rng)
        self._processed[slot] = 1

    def _negate(self, slot: int, node: int) -> None:
        f = self._forest
        parent = int(f.parent[slot, node])
        perspective = parent  # score terminal nodes for the seat that moved last
        if f.seat[slot, node] >= 0:
            f.seat[slot, node] = 1 - f.seat[slot, parent]
            perspective = node
        if f.seat[slot, perspective] == f.state[slot, perspective, SEAT]:
            return
        own = f.own[slot, node].copy()
        f.own[slot, node] = own[::-1]
        change = (own[::-1] - own) * f.visits[slot, node]
        while node >= 0:
            f.total[slot, node] += change
            node = int(f.parent[slot, node])


def solve_rate(kind: str, make: MakeEvaluator, search_type: type[Search] = Search) -> float:
    """Return the fraction of cases in which search selects a correct choice."""
    cases, budget, right = select_cases(kind), BUDGETS[kind], 0
    for config in sorted({case.config for case in cases}):
        tables = tables_for(Config.parse(config))
        subset = [case for case in cases if case.config == config]
        search = search_type(
            tables, make(tables), slots=len(subset), simulations=budget.simulations
        )
        states = [case.load()[1] for case in subset]
        for slot, state in enumerate(states):
            search.begin(slot, state, budget, None)
        while len(search.step()) < len(subset):
            pass
        for slot, (case, state) in enumerate(zip(subset, states, strict=True)):
            found = search.result(slot)
            right += case.is_right(tables, state, int(found.moves[found.winner]))
    return right / len(cases)


@pytest.mark.parametrize("kind", KINDS)
def test_tactics_suite_has_enough_cases_and_low_random_success_rate(kind: str):
    cases = select_cases(kind)
    assert len(cases) >= 25
    assert len({(case.config, case.game) for case in cases}) == len(cases)
    assert mean(len(case.right) / case.choices for case in cases) < 0.3


@pytest.mark.extended
@pytest.mark.parametrize("case", select_cases("turn"), ids=str)
def test_one_turn_tactics_solutions_match_the_solver(case: Case):
    tables, state = case.load()
    solver = Solver(tables)
    choices, seat, turn = solver.choices(state), int(state[SEAT]), int(state[TURN])
    wins = [value == 1 for value in solver.values(state, 1)]
    assert state[PART] == 0 and len(choices) == case.choices
    assert any(wins) and not solver.wins_at_once(state)
    for choice, won in zip(choices, wins, strict=True):
        # A correct choice that does not win this turn must win within three turns.
        later = not won and case.is_right(tables, state, choice)
        assert not later or solver.value(solver.after(state, choice), seat, turn + 3) == 1
        assert (won or later) == case.is_right(tables, state, choice)


@pytest.mark.parametrize("case", select_cases("reply"), ids=str)
def test_two_turn_tactics_solutions_match_the_solver(case: Case):
    tables, state = case.load()
    solver = Solver(tables)
    choices, values = solver.choices(state), solver.values(state, 2)
    best = max(values)
    assert state[PART] == 0 and len(choices) == case.choices
    assert max(solver.values(state, 1)) < 1
    assert best == 1 or best == 0 > min(values)
    for choice, value in zip(choices, values, strict=True):
        assert (value == best) == case.is_right(tables, state, choice)


@pytest.mark.extended
@pytest.mark.parametrize("case", select_cases("reply")[::6], ids=str)
def test_defensive_solutions_hold_for_four_turns(case: Case):
    tables, state = case.load()
    solver = Solver(tables)
    if max(solver.values(state, 2)) == 1:
        return
    for choice, value in zip(solver.choices(state), solver.values(state, 4), strict=True):
        assert (value >= 0) == case.is_right(tables, state, choice)


@pytest.mark.extended
@pytest.mark.parametrize("make", [UniformEvaluator, ProgressEvaluator])
@pytest.mark.parametrize("kind", KINDS)
def test_search_solves_tactics(kind: str, make: MakeEvaluator):
    assert solve_rate(kind, make) >= REQUIRED[kind]


@pytest.mark.extended
@pytest.mark.parametrize("kind", KINDS)
def test_negating_values_by_depth_is_detected(kind: str):
    assert solve_rate(kind, UniformEvaluator, SignByDepth) < REQUIRED[kind]


@pytest.mark.extended
def test_values_for_the_wrong_seat_are_detected():
    """Use reply cases, because wins within the turn are found regardless of the values."""
    assert solve_rate("reply", WrongSeat) < REQUIRED["reply"]
