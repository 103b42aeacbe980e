"""Two-player proofs, checked against a solver that shares no code with the search."""

from collections import Counter

import numpy as np
import pytest

from ringrift.engine.state import SEAT, WINNER
from ringrift.train.data.replay import Referee
from ringrift.train.search.search import Budget, Search
from tests.support.train.search import (
    ConstantEvaluator,
    HashEvaluator,
    random_game_decisions,
    run_search,
)

MAX_POSITIONS = 600


class Solver:
    """An exhaustive solver that finds the winner, or None if it exceeds its position limit."""

    def __init__(self, tables) -> None:
        self.referee = Referee(tables)
        self.left = 0

    def winner(self, state):
        self.left = MAX_POSITIONS
        return self._winner(state)

    def _winner(self, state):
        legal, _ = self.referee.apply_forced_moves(state.copy())
        if len(legal) == 0:
            return int(state[WINNER])
        results = set()
        for move in legal:
            if self.left == 0:
                return None
            self.left -= 1
            after = state.copy()
            self.referee.play(after, int(move))
            result = self._winner(after)
            if result == state[SEAT]:
                return result
            results.add(result)
        return None if None in results else results.pop()


def search_endgame(config: str, seed: int, back: int, simulations: int, considered: int = 16):
    tables, states = random_game_decisions(config, seed)
    state = states[-back]
    search = Search(tables, HashEvaluator(tables), slots=1, simulations=simulations)
    return search, run_search(search, 0, state, Budget(simulations, considered)), state


@pytest.mark.extended
def test_proofs_match_the_exhaustive_solver():
    """Check the proven nodes of endgame searches."""
    seen: Counter[str] = Counter()
    for seed in range(40):
        search, _, _ = search_endgame("hex8_2p", seed, 1 + seed % 4, 150)
        solver, f = Solver(search._tables), search._forest
        proven = np.flatnonzero(f.proof[0, : f.nodes[0]] >= 0)
        decided = [int(n) for n in proven if f.choices[0, n] > 0][:12]
        for node in decided:
            winner = solver.winner(f.state[0, node].copy())
            if winner is None:
                seen["unsolved"] += 1
                continue
            assert winner == f.proof[0, node]
            seen["win" if winner == f.seat[0, node] else "loss"] += 1
    assert seen["win"] >= 10
    assert seen["loss"] >= 3


@pytest.mark.extended
def test_small_endgames_are_solved():
    """With enough simulations, the root is proven and agrees with the solver."""
    solved = 0
    for seed in range(20):
        tables, states = random_game_decisions("hex8_2p", seed)
        state = states[-2]
        winner = Solver(tables).winner(state)
        if winner is None:
            continue
        search = Search(tables, HashEvaluator(tables), slots=1, simulations=1500)
        found = run_search(search, 0, state, Budget(1500, 1000))
        if search._forest.proof[0, 0] >= 0:
            solved += 1
            assert found.root_value.tolist() == [float(winner == seat) for seat in (0, 1)]
    assert solved >= 5


@pytest.mark.parametrize("seed", range(8))
def test_proven_win_is_played(seed):
    """The winner usually makes a game's last decision, so search should find that win quickly."""
    search, found, state = search_endgame("hex8_2p", seed, 1, 64, considered=200)
    f, mover = search._forest, int(state[SEAT])
    assert found.visits.sum() == 64
    if f.proof[0, 0] != mover:
        return
    referee = Referee(search._tables)
    won = np.flatnonzero(
        [c >= 0 and f.proof[0, c] == mover for c in f.child[0, : len(found.moves)]]
    )
    assert found.winner in won
    assert found.policy[won].sum() == pytest.approx(1)
    assert found.root_value[mover] == pytest.approx(1)
    assert search.evaluations < 64
    while int(state[WINNER]) < 0:
        choice = run_search(search, 0, state, Budget(64, 200))
        referee.play(state, int(choice.moves[choice.winner]))
    assert state[WINNER] == mover


def test_sample_positions_include_proven_wins():
    won = 0
    for seed in range(8):
        search, _, state = search_endgame("hex8_2p", seed, 1, 64, considered=200)
        won += int(search._forest.proof[0, 0]) == int(state[SEAT])
    assert won >= 4


@pytest.mark.extended
def test_proven_loss_is_avoided():
    """Avoid a proven loss even if the evaluator also rates every alternative as lost."""
    checked = 0
    for seed in range(25):
        tables, states = random_game_decisions("hex8_2p", seed)
        for state in states[-4:]:
            evaluator = ConstantEvaluator(tables, (0.0, 1.0))
            search = Search(tables, evaluator, slots=1, simulations=48)
            found = run_search(search, 0, state, Budget(48, 16))
            f, n = search._forest, len(found.moves)
            children = f.child[0, :n]
            proofs = np.where(children >= 0, f.proof[0, children], -1)
            lost = proofs == 1 - int(state[SEAT])
            if 0 < lost.sum() < n:
                checked += 1
                assert not lost[found.winner]
                assert found.policy[lost].sum() == 0
    assert checked >= 3


def test_node_totals_are_consistent_after_proofs():
    """A total is the node's evaluation plus its children's totals, or exact if it is proven."""
    for seed in range(6):
        search, _, _ = search_endgame("hex8_2p", seed, 2 + seed, 150)
        f = search._forest
        for node in range(int(f.nodes[0])):
            if f.visits[0, node] == 0 or f.choices[0, node] == 0:
                continue
            if f.proof[0, node] >= 0:
                expected = f.visits[0, node] * np.eye(2)[f.proof[0, node]]
            else:
                below = np.flatnonzero(f.parent[0, : f.nodes[0]] == node)
                expected = f.own[0, node] + f.total[0, below].sum(axis=0)
            assert np.allclose(f.total[0, node], expected)


def test_three_player_search_has_no_proofs():
    search, found, _ = search_endgame("hex8_3p", 2, 1, 64)
    f = search._forest
    assert np.any(f.choices[0, : f.nodes[0]] == 0)
    assert np.all(f.proof[0, : f.nodes[0]] == -1)
    assert found.root_value.max() <= 1
