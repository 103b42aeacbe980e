"""A search continues the previous one only on request."""

import numpy as np
import pytest

from ringrift import Game, load_model
from ringrift.engine.state import LPS_FIRST, LPS_MASK, SEAT, STACKS
from ringrift.player.tree_lookup import find_equivalent_row


def play_turns(model, turns):
    game = model.new_game()
    while game.turn <= turns:
        game.play(model.best_move(game, simulations=1))
    return game


def count_visits(analysis):
    return sum(move.visits for move in analysis.moves)


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_2p", "hex8_3p"])
def test_only_requested_reuse_changes_the_result(config):
    model = load_model("builtin", config=config)
    game = play_turns(model, 7)
    rebuilt = Game.from_text(game.state)
    fresh = model.analyze(game, simulations=16)
    model.analyze(game, simulations=64)
    continued = model.analyze(rebuilt, simulations=16, reuse_tree=True)
    assert count_visits(continued) > count_visits(fresh)
    assert sum(continued.win_probabilities) == pytest.approx(1)
    assert model.analyze(game, simulations=16) == fresh


@pytest.mark.extended
def test_position_of_the_web_game_is_found_without_its_round_tracker():
    game = play_turns(load_model("builtin"), 7)
    other_mover = game.row
    other_mover[SEAT] ^= 1
    rebuilt = Game.from_text(game.state).row
    rebuilt[LPS_FIRST] = -1
    rebuilt[LPS_MASK:STACKS] = -1
    rows = np.stack([other_mover, game.row])
    assert np.array_equal(find_equivalent_row(game.tables, rows, rebuilt), game.row)
    assert find_equivalent_row(game.tables, rows[:1], rebuilt) is rebuilt


@pytest.mark.extended
def test_tree_does_not_override_a_known_round_tracker():
    game = play_turns(load_model("builtin"), 7)
    known = game.row
    known[LPS_FIRST] = 0
    searched = known.copy()
    searched[LPS_FIRST] = 1
    assert find_equivalent_row(game.tables, searched[None], known) is known
