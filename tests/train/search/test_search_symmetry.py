"""Leaf evaluation under random board symmetries."""

import numpy as np
import pytest

from ringrift.engine.config import Config
from ringrift.engine.kernels import (
    action_index,
    list_choices,
    new_scratch,
    transform_row,
    write_planes,
)
from ringrift.engine.kernels.symmetry import symmetries_for
from ringrift.engine.moves import LINE, LINE_WINDOW, REGION, SLIDE_WHOLE, SLIDE_WINDOW, move_kind
from ringrift.engine.state import PLACE_PLANES, new_state, tables_for
from ringrift.train.search.search import Budget, Search
from tests.support.train.search import (
    decisions_equal,
    random_game_decisions,
    random_position,
    run_search,
)


class EquivariantEvaluator:
    """An evaluator that is exactly equivariant under symmetries, using integer arithmetic."""

    def __init__(self, tables) -> None:
        t = self.tables = tables
        rng = np.random.default_rng(7)
        self.weights = rng.integers(1, 1000, size=(t.planes, 1, 1))
        kinds = np.zeros(t.actions // (t.height * t.width), dtype=np.int64)
        travel = t.directions * t.distances
        kinds[:PLACE_PLANES] = [11, 12, 13]
        kinds[PLACE_PLANES : PLACE_PLANES + travel] = 20 + np.arange(travel) % t.distances
        kinds[PLACE_PLANES + travel] = 50
        # Lines and regions have no symmetry-independent cell, so their logits stay 0.
        slides = PLACE_PLANES + travel + 1 + 2 * t.axes + t.players + 1
        kinds[slides : slides + t.directions] = 60
        self.kinds = kinds[:, None, None]

    def evaluate(self, planes):
        t, n = self.tables, len(planes)
        cells = (np.rint(planes * 60).astype(np.int64) * self.weights).sum(axis=1) % 9973
        logits = (cells[:, None] * self.kinds[None]) % 997 / 250
        total = (cells**2).sum(axis=(1, 2))
        values = (total[:, None] // (7 ** np.arange(t.players)) % 11 + 1).astype(np.float64)
        values /= values.sum(axis=1, keepdims=True)
        return logits.reshape(n, -1).astype(np.float32), values.astype(np.float32)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("config", "seed"), [("hex8_2p", 5), ("square8_2p", 6), ("hexagonal_3p", 7)]
)
def test_symmetries_do_not_change_results_of_an_equivariant_evaluator(config, seed):
    tables, states = random_game_decisions(config, seed)
    states = states[:: max(1, len(states) // 25)]
    plain, augmented = (
        Search(tables, EquivariantEvaluator(tables), slots=1, simulations=24, symmetric=symmetric)
        for symmetric in (False, True)
    )
    used = set()
    for salt, state in enumerate(states):
        expected = run_search(plain, 0, state, Budget(24, 8), salt=salt)
        assert decisions_equal(run_search(augmented, 0, state, Budget(24, 8), salt=salt), expected)
        used.add(int(augmented._forest.turned[0]))
    assert len(used) > 1


class RecordingEvaluator:
    """An evaluator that records its input and returns each action's index as its logit."""

    def __init__(self, tables) -> None:
        self.tables = tables

    def evaluate(self, planes):
        self.planes = planes.copy()
        n, t = len(planes), self.tables
        logits = np.tile(np.arange(t.actions, dtype=np.float32), (n, 1))
        return logits, np.full((n, t.players), 1 / t.players, dtype=np.float32)


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "square8_4p"])
def test_planes_and_logits_use_the_same_symmetry(config):
    tables = tables_for(Config.parse(config))
    y, scratch = symmetries_for(Config.parse(config)), new_scratch(tables)
    image, planes = new_state(tables), np.zeros((tables.planes, tables.height, tables.width))
    planes = planes.astype(np.float32)
    choices = np.zeros(tables.max_moves, dtype=np.int64)
    recorder = RecordingEvaluator(tables)
    search = Search(tables, recorder, slots=1, simulations=1, symmetric=True)
    used, special = set(), 0
    for seed in range(12):
        for number, state in enumerate(random_game_decisions(config, seed)[1]):
            search.begin(0, state, Budget(1, 1), None, salt=number)
            search.step()
            f = search._forest
            k, n = int(f.turned[0]), int(f.choices[0, 0])
            transform_row(tables, y, k, state, image)
            write_planes(tables, image, planes, scratch)
            assert np.array_equal(recorder.planes[0], planes)
            assert list_choices(tables, image, choices, scratch) == n
            indices = f.logit[0, :n].astype(int).tolist()
            assert len(set(indices)) == n
            assert set(indices) == {action_index(tables, image, c) for c in choices[:n]}
            used.add(k)
            special += k > 0 and any(is_position_dependent(move_kind(m)) for m in f.move[0, :n])
    assert used == set(np.flatnonzero(y.exact).tolist())
    assert special > 5


def is_position_dependent(kind: int) -> bool:
    return LINE <= kind <= LINE_WINDOW or kind in (REGION, SLIDE_WHOLE, SLIDE_WINDOW)


def test_symmetries_vary_with_game_and_position():
    tables, state = random_position("square8_2p", 1, 6)
    other = random_position("square8_2p", 1, 7)[1]
    search = Search(tables, RecordingEvaluator(tables), slots=1, simulations=1, symmetric=True)
    drawn = []
    for salt in range(200):
        for s in (state, other):
            search.begin(0, s, Budget(1, 1), None, salt=salt)
            search.step()
            drawn.append(int(search._forest.turned[0]))
    counts = np.bincount(drawn, minlength=8)
    assert len(counts) == 8
    assert counts.min() > 25
    assert np.corrcoef(drawn[::2], drawn[1::2])[0, 1] < 0.3
