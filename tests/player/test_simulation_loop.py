"""The compiled simulation loop equals the batched search."""

import itertools

import pytest

from ringrift import Game
from ringrift.builtin import get_model_path
from ringrift.engine.config import Config
from ringrift.engine.rng import seed_rng
from ringrift.player.options import Deadline, SearchOptions
from ringrift.player.search import EVALUATIONS_PER_POLL, PositionSearch, WinEvaluator
from ringrift.train.data.replay import Referee
from ringrift.train.network.weights import load_weights


def search(config, options, *, is_compiled=True, can_grow=True):
    game = Game.new(config)
    network = load_weights(get_model_path(config), Config.parse(config))[1]
    evaluator = WinEvaluator(network, game.tables)
    if is_compiled:
        evaluator.evaluate_wanted = lambda *_: pytest.fail("evaluated from Python")
    else:
        evaluator.loop = None
    tree = PositionSearch(game.tables, evaluator, options.simulations, lambda _: can_grow)
    moves = Referee(game.tables).legal_moves(game.row).tolist()
    return tree.rank(game.row, options, moves), tree.evaluations, tree.tree_bytes


@pytest.mark.extended
@pytest.mark.parametrize(
    ("config", "simulations", "can_grow"),
    [
        ("hex8_2p", 4, True),
        ("hex8_2p", 200, True),
        ("square8_4p", 64, True),
        ("square19_2p", 32, True),
        ("square19_2p", 32, False),
    ],
)
def test_results_equal_those_of_the_batched_search(config, simulations, can_grow):
    compiled, batched = (
        search(config, SearchOptions(simulations, seed_rng(1)), is_compiled=each, can_grow=can_grow)
        for each in (True, False)
    )
    assert compiled == batched


@pytest.mark.extended
def test_loop_stops_when_its_deadline_passes():
    options = SearchOptions(512, deadline=Deadline(3, itertools.count().__next__))
    assert search("hex8_2p", options)[1] == 1 + 2 * EVALUATIONS_PER_POLL
