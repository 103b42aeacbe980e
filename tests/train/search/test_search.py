import json
from pathlib import Path

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.rng import seed_rng
from ringrift.engine.state import GAME_OVER, PHASE, SWAP, new_state, tables_for
from ringrift.train.search.search import Budget, Decision, Search
from ringrift.train.search.tree import absolute_values, write_utilities
from tests.support.train.search import (
    ConstantEvaluator,
    CountsSeatsBackwards,
    FlipsSigns,
    HashEvaluator,
    ReferenceSearch,
    decisions_equal,
    random_position,
    run_search,
)

GOLDEN = Path(__file__).with_name("golden_trees.json")

POSITIONS = (
    ("hex8_2p", 1, 0),
    ("hex8_2p", 2, 9),
    ("hex8_2p", 3, 30),
    ("square8_3p", 4, 12),
    ("hex8_4p", 5, 17),
    ("square8_2p", 6, 25),
)


def search_position(
    config: str, seed: int, turns: int, budget: Budget, *, noisy: bool = False
) -> Decision:
    tables, state = random_position(config, seed, turns)
    search = Search(tables, HashEvaluator(tables), slots=1, simulations=budget.simulations)
    return run_search(search, 0, state, budget, seed_rng(seed) if noisy else None)


@pytest.mark.extended
@pytest.mark.parametrize("players", [2, 3, 4])
def test_relative_values_map_to_absolute_seats(players):
    relative = np.arange(players, dtype=np.float32)
    for seat in range(players):
        absolute = np.zeros(players)
        absolute_values(relative, seat, absolute)
        assert absolute[seat] == 0
        assert absolute[(seat + 1) % players] == 1
        assert sorted(absolute) == list(range(players))


@pytest.mark.extended
@pytest.mark.parametrize(("config", "seed", "turns"), POSITIONS)
@pytest.mark.parametrize("c_scale", [0.1, 1.0])
def test_search_matches_the_reference_implementation(config, seed, turns, c_scale):
    tables, state = random_position(config, seed, turns)
    evaluator = HashEvaluator(tables)
    search = Search(tables, evaluator, slots=1, simulations=48, c_scale=c_scale)
    found = run_search(search, 0, state, Budget(48, 6))
    root, winner, policy = ReferenceSearch(tables, evaluator, c_scale).run(state, 48, 6)
    expected = [root.children[i].visits if i in root.children else 0 for i in range(len(policy))]
    assert found.moves.tolist() == root.moves
    assert found.visits.tolist() == expected
    assert found.winner == winner
    assert np.allclose(found.policy, policy, atol=1e-6)
    assert np.allclose(found.raw_value, root.own)


@pytest.mark.extended
@pytest.mark.parametrize("bug", [FlipsSigns, CountsSeatsBackwards])
def test_reference_comparison_detects_seat_bugs(bug):
    """A reference search with a planted bug must disagree with the real search."""
    tables, state = random_position("square8_3p", 4, 12)
    evaluator = HashEvaluator(tables)
    found = run_search(Search(tables, evaluator, slots=1, simulations=48), 0, state, Budget(48, 6))
    assert not np.allclose(found.policy, bug(tables, evaluator, 1.0).run(state, 48, 6)[2])


@pytest.mark.extended
@pytest.mark.parametrize(
    ("ranks", "utilities"),
    [
        ((1, 2), (1, 0)),
        ((2, 1, 3), (0.1, 1, 0)),
        ((2, 2, 1), (0.05, 0.05, 1)),
        ((3, 1, 2, 3), (0.2 / 6, 1, 0.4 / 3, 0.2 / 6)),
        ((2, 2, 2, 1), (0.2 / 3, 0.2 / 3, 0.2 / 3, 1)),
    ],
)
def test_terminal_utilities_combine_win_and_rank(ranks, utilities):
    out = np.zeros(len(ranks))
    write_utilities(np.array(ranks, dtype=np.int64), out)
    assert np.allclose(out, utilities)
    assert out.max() == 1.0


@pytest.mark.parametrize(("config", "seed", "turns"), POSITIONS)
def test_search_results_match_golden_file(config, seed, turns):
    """After an intentional change to the rules, encoding or search, run `write_golden`."""
    wanted = json.loads(GOLDEN.read_text())[f"{config} {seed} {turns}"]
    assert summarize(search_position(config, seed, turns, Budget(64, 8), noisy=True)) == wanted


def summarize(found: Decision) -> dict[str, object]:
    visited = np.flatnonzero(found.visits).tolist()
    return {
        "choices": len(found.moves),
        "winner": found.winner,
        "visits": {str(i): int(found.visits[i]) for i in visited},
        "policy": {str(i): round(float(found.policy[i]), 4) for i in visited},
        "value": [round(float(v), 4) for v in found.root_value],
    }


def write_golden() -> None:
    """Regenerate golden_trees.json. Run this module with `python -m` to call it."""
    trees = {
        f"{c} {s} {t}": summarize(search_position(c, s, t, Budget(64, 8), noisy=True))
        for c, s, t in POSITIONS
    }
    GOLDEN.write_text(json.dumps(trees, indent=1) + "\n")


@pytest.mark.extended
@pytest.mark.parametrize("threads", [1, 2, 3])
@pytest.mark.parametrize("slots", [3, 8])
def test_results_are_independent_of_threads_and_batch_size(threads, slots):
    """Reproduce the golden trees with different slot and thread counts."""
    golden = json.loads(GOLDEN.read_text())
    name = "hex8_2p"
    cases = [case for case in POSITIONS if case[0] == name] * 3
    tables = tables_for(Config.parse(name))
    search = Search(tables, HashEvaluator(tables), slots=slots, simulations=64, threads=threads)
    waiting, active, done = list(cases), {}, 0
    while waiting or active:
        for slot in set(range(slots)) - set(active):
            if waiting:
                active[slot] = waiting.pop()
                _, seed, turns = active[slot]
                state = random_position(name, seed, turns)[1]
                search.begin(slot, state, Budget(64, 8), seed_rng(seed))
        for slot in search.step():
            _, seed, turns = active.pop(slot)
            assert summarize(search.result(slot)) == golden[f"{name} {seed} {turns}"]
            done += 1
    assert done == len(cases)


def test_results_are_independent_of_other_slots():
    """Vary the slot index, the other games, their budgets and the start time."""
    tables, state = random_position("hex8_2p", 3, 14)
    evaluator = HashEvaluator(tables)
    budget = Budget(32, 8)
    isolated = run_search(
        Search(tables, evaluator, slots=1, simulations=32), 0, state, budget, seed_rng(9)
    )
    search = Search(tables, evaluator, slots=5, simulations=40)
    for slot in range(4):
        other = random_position("hex8_2p", 50 + slot, 5 * slot)[1]
        search.begin(slot, other, Budget(40 - slot, 8), seed_rng(slot))
    search.step()
    search.step()
    assert decisions_equal(run_search(search, 4, state, budget, seed_rng(9)), isolated)


def test_slots_can_be_reused():
    tables, state = random_position("hex8_2p", 3, 14)
    search = Search(tables, HashEvaluator(tables), slots=1, simulations=32)
    first = run_search(search, 0, state, Budget(32, 8))
    run_search(search, 0, random_position("hex8_2p", 8, 3)[1], Budget(20, 4))
    assert decisions_equal(run_search(search, 0, state, Budget(32, 8)), first)


def test_edge_arrays_grow_on_demand():
    """Large-board positions exceed the edge capacity allocated for a small budget."""
    tables, state = random_position("square19_2p", 1, 40)
    evaluator = HashEvaluator(tables)
    preallocated = run_search(
        Search(tables, evaluator, slots=1, simulations=400), 0, state, Budget(32, 8)
    )
    narrow = Search(tables, evaluator, slots=3, simulations=32)
    narrow.begin(1, new_state(tables), Budget(32, 8), seed_rng(5))
    assert decisions_equal(run_search(narrow, 0, state, Budget(32, 8)), preallocated)


def test_nodes_are_decisions_or_terminal_positions():
    tables, state = random_position("hex8_2p", 3, 34)
    search = Search(tables, ConstantEvaluator(tables, (0.5, 0.5)), slots=1, simulations=200)
    run_search(search, 0, state, Budget(200, 16))
    f = search._forest
    used = int(f.nodes[0])
    choices, seats = f.choices[0, :used], f.seat[0, :used]
    assert used <= 201
    assert np.all((choices >= 2) | ((choices == 0) & (seats == -1)))
    assert np.any(choices == 0)


@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_values_are_not_negated_by_depth(config):
    """The same seat moves again after a placement, so its value must be preserved."""
    tables = tables_for(Config.parse(config))
    values = (0.7, 0.2, 0.1) if tables.players == 3 else (0.9, 0.1)
    search = Search(tables, ConstantEvaluator(tables, values), slots=1, simulations=16)
    state = new_state(tables)
    found = run_search(search, 0, state, Budget(16, 16))
    assert found.visits.max() == 1
    assert np.allclose(found.root_value, values)


def test_node_values_are_stored_by_absolute_seat():
    """Evaluator outputs are relative to each node's mover, at every depth."""
    tables, state = random_position("hex8_3p", 11, 34)
    search = Search(tables, ConstantEvaluator(tables, (0.7, 0.2, 0.1)), slots=1, simulations=300)
    run_search(search, 0, state, Budget(300, 300))
    f = search._forest
    used = int(f.nodes[0])
    assert {int(seat) for seat in f.seat[0, :used]} >= {0, 1, 2}
    for node in range(used):
        seat = int(f.seat[0, node])
        if seat >= 0:
            rotated = [f.own[0, node, (seat + i) % 3] for i in range(3)]
            assert np.allclose(rotated, (0.7, 0.2, 0.1))
    children = np.flatnonzero(f.parent[0, :used] == 0)
    assert np.allclose(f.total[0, 0], f.own[0, 0] + f.total[0, children].sum(axis=0))


def test_policy_and_values_are_distributions():
    found = search_position("hex8_4p", 5, 17, Budget(32, 8), noisy=True)
    assert found.policy.sum() == pytest.approx(1)
    assert found.root_value.sum() == pytest.approx(1)
    assert found.visits.sum() == 32
    assert np.all(found.policy > 0)


def test_only_noise_varies_the_selected_move():
    tables = tables_for(Config.parse("hex8_2p"))
    search = Search(tables, ConstantEvaluator(tables, (0.5, 0.5)), slots=1, simulations=8)
    state = new_state(tables)
    without_noise = {run_search(search, 0, state, Budget(8, 4)).winner for _ in range(3)}
    with_noise = {run_search(search, 0, state, Budget(8, 4), seed_rng(s)).winner for s in range(12)}
    assert len(without_noise) == 1
    assert len(with_noise) > 8


@pytest.mark.extended
def test_invalid_search_requests_are_rejected():
    tables, state = random_position("hex8_2p", 1, 0)
    search = Search(tables, HashEvaluator(tables), slots=1, simulations=8)
    with pytest.raises(ValueError, match="9 simulations"):
        search.begin(0, state, Budget(9, 4), None)
    with pytest.raises(ValueError, match="no finished search"):
        search.result(0)
    over = state.copy()
    over[PHASE] = GAME_OVER
    with pytest.raises(ValueError, match="fewer than two"):
        search.begin(0, over, Budget(8, 4), None)
    assert search.step() == []


@pytest.mark.parametrize("turns", [0, 1])
def test_position_with_a_pending_swap_is_rejected(turns):
    tables, state = random_position("hex8_2p", 1, turns)
    search = Search(tables, HashEvaluator(tables), slots=1, simulations=8)
    state[SWAP] = 1
    with pytest.raises(ValueError, match="swap sides"):
        search.begin(0, state, Budget(8, 4), None)
    assert (search.step(), search.evaluations) == ([], 0)


if __name__ == "__main__":
    write_golden()
