"""The best-first rule: its values, proofs, stopping, and independence from earlier searches."""

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.rng import randbelow, seed_rng
from ringrift.engine.state import SEAT, WINNER, new_state, tables_for
from ringrift.train.data.replay import Referee
from ringrift.train.search.search import Budget, Search
from tests.support.train.search import (
    ConstantEvaluator,
    HashEvaluator,
    decisions_equal,
    random_position,
    run_search,
)

BUDGET = Budget(64, 2, "best-first")
CONFIGS = ["hex8_2p", "square8_3p", "hex8_4p"]


def create_search(tables, evaluator=None, simulations=BUDGET.simulations, slots=1, **options):
    evaluator = evaluator or HashEvaluator(tables)
    return Search(tables, evaluator, slots=slots, simulations=simulations, **options)


def finish(search, state, budget=BUDGET, rng=None, **options):
    search.begin(0, state, budget, rng, **options)
    while not search.step():
        pass
    return search.result(0)


class ScriptedEvaluator:
    """Returns the mover's values in a fixed order, and then the last one. Priors are uniform."""

    def __init__(self, tables, values):
        self.tables = tables
        self.values = list(values)

    def evaluate(self, planes):
        value = self.values.pop(0) if len(self.values) > 1 else self.values[0]
        return np.zeros((1, self.tables.actions)), np.array([[value, 1 - value]])


def find_position_before_win(config):
    """Return the last decision of a random game that its mover won."""
    tables = tables_for(Config.parse(config))
    referee = Referee(tables)
    rng = seed_rng(1)
    while True:
        state = new_state(tables)
        legal, _ = referee.apply_forced_moves(state)
        while len(legal):
            before = state.copy()
            legal, _ = referee.play(state, int(legal[randbelow(rng, len(legal))]))
        if state[WINNER] == before[SEAT]:
            return tables, before


def test_refuted_choices_are_replaced_and_do_not_lower_the_value():
    tables = tables_for(Config.parse("hex8_2p"))
    # The same seat moves again after each placement.
    search = create_search(tables, ScriptedEvaluator(tables, [0.6, 0.1, 0.1, 0.1, 0.6]))
    found = finish(search, new_state(tables), Budget(4, 2, "best-first"))
    assert found.visits[:4].tolist() == [1, 1, 1, 1]
    assert found.winner == 3
    forest = search._forest
    assert forest.total[0, 0, 0] / forest.visits[0, 0] == pytest.approx(0.6, abs=0.03)


@pytest.mark.parametrize("config", CONFIGS)
def test_win_is_proven_and_ends_the_search(config):
    tables, state = find_position_before_win(config)
    evaluator = ConstantEvaluator(tables, (1 / tables.players,) * tables.players)
    search = create_search(tables, evaluator, simulations=2000)
    found = finish(search, state, Budget(2000, 2, "best-first"))
    assert found.root_value[state[SEAT]] == pytest.approx(1)
    assert found.policy[found.winner] == pytest.approx(1)
    assert search.simulations == found.visits.sum() < 200


def test_obvious_choice_needs_less_than_half_of_the_budget():
    class Confident(HashEvaluator):
        def evaluate(self, planes):
            logits, values = super().evaluate(planes)
            return 10_000 * logits, np.full_like(values, 0.5)

    tables, state = random_position("hex8_2p", 2, 4)
    found = finish(create_search(tables, Confident(tables)), state)
    assert 0 < found.visits.sum() < BUDGET.simulations / 2


@pytest.mark.extended
@pytest.mark.parametrize("config", CONFIGS)
def test_result_does_not_depend_on_earlier_searches(config):
    tables, state = random_position(config, 3, 6)
    referee = Referee(tables)
    legal, _ = referee.apply_forced_moves(state)
    reused = create_search(tables, symmetric=True)
    rng = np.random.default_rng(1)
    fresh_evaluations = 0
    for step in range(60):
        budget = Budget(int(rng.integers(2, 64)), 4, "best-first" if step % 7 else "halving")
        allowed = legal[::2].tolist() if len(legal) > 3 and rng.random() < 0.3 else None
        fresh = create_search(tables, symmetric=True)
        wanted = finish(fresh, state, budget, seed_rng(step), allowed=allowed)
        found = finish(reused, state, budget, seed_rng(step), allowed=allowed)
        assert decisions_equal(found, wanted) and found.surprise == wanted.surprise
        fresh_evaluations += fresh.evaluations
        if rng.random() < 0.5:
            legal, _ = referee.play(state, int(found.moves[found.winner]))
        if len(legal) == 0:
            break
    assert reused.evaluations < fresh_evaluations


@pytest.mark.extended
def test_batches_and_threads_give_the_results_of_single_searches():
    tables, _ = random_position("square8_3p", 0, 0)
    states = [random_position("square8_3p", seed, 5)[1] for seed in range(6)]
    budgets = [BUDGET, BUDGET, Budget(16, 4)] * 2
    batch = create_search(tables, slots=6, threads=2)
    for slot, state in enumerate(states):
        batch.begin(slot, state, budgets[slot], seed_rng(slot))
    while len(batch.step()) < len(states):
        pass
    for slot, state in enumerate(states):
        alone = run_search(create_search(tables), 0, state, budgets[slot], seed_rng(slot))
        assert decisions_equal(batch.result(slot), alone)


def test_retained_visits_are_free_and_limited_by_the_budget():
    tables, state = random_position("hex8_2p", 2, 4)
    search = create_search(tables)
    first = finish(search, state)
    assert (finish(search, state, retain=True).visits >= first.visits).all()
    spent = search.simulations
    small = finish(search, state, Budget(4, 2, "best-first"), retain=True)
    assert small.visits.sum() - (search.simulations - spent) == 3  # and the root itself


def test_unknown_rule_is_rejected():
    tables, state = random_position("hex8_2p", 2, 4)
    with pytest.raises(ValueError, match="best_first"):
        finish(create_search(tables), state, Budget(4, 2, "best_first"))
