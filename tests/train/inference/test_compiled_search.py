"""A search with a `scout` model runs in one kernel, with the results of the Python steps."""

import pytest

from ringrift.builtin import get_model_path
from ringrift.engine.config import Config
from ringrift.engine.state import tables_for
from ringrift.train.games.batch import Budgets, ExplorationSettings, GameBatch
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network.weights import load_weights
from ringrift.train.search.search import Budget

pytestmark = pytest.mark.extended


class CountingEvaluator(Evaluator):
    positions = 0

    def evaluate(self, planes):
        self.positions += len(planes)
        return super().evaluate(planes)


def load(kind, config):
    return kind(load_weights(get_model_path(config), Config.parse(config))[1], device="cpu")


def play(config, evaluator, steps, budget):
    """Return everything that self-play has produced after some steps, and its evaluations."""
    batch = GameBatch(
        tables_for(Config.parse(config)),
        evaluator,
        Budgets(budget, Budget(2, 2), 0.8),
        ExplorationSettings(),
        run_id="1" * 32,
        source="",
        games=100,
        slots=3,
    )
    games = [game for _ in range(steps) for game in batch.step()] + batch.unfinished()
    rows = [
        (row.step, row.policy.tolist(), row.root_value.tolist())
        for game in games
        for row in game.rows
    ]
    assert len(rows) > 10
    return [game.moves for game in games], rows, batch.evaluations


# A large board's placements outgrow the edge arrays, which interrupts the kernel.
@pytest.mark.parametrize(
    ("config", "steps"), [("hex8_2p", 300), ("square8_3p", 200), ("square19_2p", 80)]
)
@pytest.mark.parametrize("budget", [Budget(6, 4), Budget(12, 12, "best-first")])
def test_compiled_steps_equal_those_of_an_overriding_evaluator(config, steps, budget):
    compiled, overriding = load(Evaluator, config), load(CountingEvaluator, config)
    compiled.evaluate_wanted = lambda *_: pytest.fail("evaluated from Python")
    expected = play(config, overriding, steps, budget)
    assert overriding.positions == expected[-1]
    assert play(config, compiled, steps, budget) == expected
