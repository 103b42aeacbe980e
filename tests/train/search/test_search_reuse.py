"""Subtree reuse saves evaluations without changing search results."""

import numpy as np
import pytest

from ringrift.engine.kernels import new_scratch
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.rng import seed_rng
from ringrift.train.data.replay import Referee
from ringrift.train.search.search import Budget, Search
from tests.support.train.search import (
    HashEvaluator,
    decisions_equal,
    random_game_decisions,
    random_position,
    run_search,
)

FULL, CHEAP = Budget(32, 8), Budget(12, 6)


def play_game(config: str, start: int, *, symmetric: bool, keep: bool):
    """Play from decision `start` to the end and return (search results, evaluation count)."""
    tables, states = random_game_decisions(config, 5)
    state, referee = states[start], Referee(tables)
    evaluator = HashEvaluator(tables)
    found, evaluations, search = [], 0, None
    legal = referee.apply_forced_moves(state)[0]
    while len(legal) > 0:
        if search is None or not keep:
            search = Search(tables, evaluator, slots=1, simulations=32, symmetric=symmetric)
        full = len(found) % 3 == 0
        rng = seed_rng(len(found)) if full else None
        before = search.evaluations
        found.append(run_search(search, 0, state, FULL if full else CHEAP, rng, salt=9))
        evaluations += search.evaluations - before
        legal, _ = referee.play(state, int(found[-1].moves[found[-1].winner]))
    return found, evaluations


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_3p"])
@pytest.mark.parametrize("symmetric", [False, True])
def test_reuse_gives_identical_games_with_fewer_evaluations(config, symmetric):
    kept, reused_count = play_game(config, 12, symmetric=symmetric, keep=True)
    fresh, fresh_count = play_game(config, 12, symmetric=symmetric, keep=False)
    assert len(kept) == len(fresh) > 15
    assert all(decisions_equal(a, b) for a, b in zip(kept, fresh, strict=True))
    assert reused_count < 0.95 * fresh_count


def test_subtree_several_moves_below_root_is_reused():
    """In a match, each player searches only the positions where it is to move."""
    tables, state = random_position("hex8_2p", 3, 14)
    evaluator, referee = HashEvaluator(tables), Referee(tables)
    search = Search(tables, evaluator, slots=1, simulations=200)
    run_search(search, 0, state, Budget(200, 4))
    f, node = search._forest, int(search._forest.visits[0, 1:].argmax()) + 1
    for _ in range(2):
        first = f.first[0, node]
        children = [c for c in f.child[0, first : first + f.choices[0, node]] if c >= 0]
        node = max(children, key=lambda c: f.visits[0, c])
    below = f.state[0, node].copy()
    saved = int(f.visits[0, node])
    assert saved > 5
    referee.apply_forced_moves(below)
    before = search.evaluations
    found = run_search(search, 0, below, Budget(40, 4))
    assert search.evaluations - before <= 41 - min(saved, 5)
    assert decisions_equal(
        found,
        run_search(Search(tables, evaluator, slots=1, simulations=40), 0, below, Budget(40, 4)),
    )


def test_unrelated_position_reuses_nothing():
    tables, states = random_game_decisions("hex8_2p", 5)
    other = random_game_decisions("hex8_2p", 6)[1][20]
    evaluator = HashEvaluator(tables)
    search = Search(tables, evaluator, slots=1, simulations=32)
    run_search(search, 0, states[20], FULL)
    before = search.evaluations
    fresh = Search(tables, evaluator, slots=1, simulations=32)
    assert decisions_equal(run_search(search, 0, other, FULL), run_search(fresh, 0, other, FULL))
    assert search.evaluations - before == fresh.evaluations


def test_reused_tree_size_is_bounded():
    """Search the same position repeatedly with different noise."""
    tables, state = random_position("hex8_2p", 1, 2)
    evaluator = HashEvaluator(tables)
    search = Search(tables, evaluator, slots=1, simulations=16)
    used = []
    for seed in range(12):
        found = run_search(search, 0, state, Budget(16, 8), seed_rng(seed))
        used.append(int(search._forest.nodes[0]))
        fresh = Search(tables, evaluator, slots=1, simulations=16)
        assert decisions_equal(found, run_search(fresh, 0, state, Budget(16, 8), seed_rng(seed)))
    assert used[0] <= 17 < used[2]
    assert max(used) == search._forest.state.shape[1] == 33


def test_abandoned_search_leaves_no_invalid_evaluation():
    tables, states = random_game_decisions("hex8_2p", 5)
    evaluator = HashEvaluator(tables)
    search = Search(tables, evaluator, slots=1, simulations=32)
    search.begin(0, states[20], FULL, None)
    for _ in range(7):
        search.step()
    search._select_leaves(0, search.slots)  # leave one leaf unevaluated
    fresh = Search(tables, evaluator, slots=1, simulations=32)
    assert decisions_equal(
        run_search(search, 0, states[20], FULL), run_search(fresh, 0, states[20], FULL)
    )


class RecordingEvaluator(HashEvaluator):
    def __init__(self, tables):
        super().__init__(tables)
        self.positions = []

    def evaluate(self, planes):
        self.positions += [each.tobytes() for each in planes]
        return super().evaluate(planes)


@pytest.mark.extended
@pytest.mark.parametrize("rule", ["halving", "best-first"])
def test_transposition_gets_its_own_outputs_without_another_evaluation(rule):
    saved = 0
    for start in range(10, 40, 3):
        tables, state = random_position("hex8_2p", 3, start)
        evaluator = RecordingEvaluator(tables)
        search = Search(tables, evaluator, slots=1, simulations=300)
        run_search(search, 0, state, Budget(300, 4, rule))
        f = search._forest
        nodes = np.flatnonzero(f.has_priors[0, : f.nodes[0]])
        saved += len(nodes) - len(evaluator.positions)
        planes = np.zeros((len(nodes), tables.planes, tables.height, tables.width), np.float32)
        write_batch(tables, f.state[0, nodes], planes, new_scratch(tables))
        for node, each in zip(nodes, planes, strict=True):
            logits, values = evaluator.evaluate_one(each)
            edges = f.first[0, node] + np.arange(f.choices[0, node])
            assert np.array_equal(f.logit[0, edges], logits[f.action[0, edges]])
            assert f.own[0, node, f.seat[0, node]] == values[0]
    assert saved > 0
