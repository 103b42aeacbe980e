"""Strong levels take wins and prevent them, and weak levels let a beginner play."""

import random
from dataclasses import replace
from functools import cache

import pytest

from ringrift import Game, load_model
from ringrift.player.levels import LEVELS, Level
from ringrift.player.options import Deadline
from ringrift.player.search import PositionSearch
from ringrift.train.tactics.wins import WinFinder
from tests.support import tactics


@cache
def get_builtin(config):
    return load_model("builtin", config=config)


def play_turn(game, level, seed=1, create_deadline=Deadline):
    after = game.copy()
    while after.result is None and after.turn == game.turn:
        analysis = get_builtin(game.config).analyzers.analyze(after, level, seed, create_deadline())
        after.play(analysis.moves[0].move)
    return after


def can_win(game):
    return bool(WinFinder(game.tables).find(game.row).line)


@pytest.mark.extended
@pytest.mark.parametrize("name", ["EDGE_CAPTURE", "TWO_CLAIMS", "THREE_RINGS", "ALTERNATING_RINGS"])
def test_level_7_takes_a_win_and_reports_it(name):
    game = Game.from_text(getattr(tactics, name))
    analysis = get_builtin(game.config).analyze(game, simulations=28)
    assert analysis.moves[0].win_probability == analysis.win_probabilities[game.seat - 1] == 1
    assert play_turn(game, LEVELS[7]).result.winner == game.seat


@pytest.mark.extended
def test_level_6_has_no_tactics(monkeypatch):
    game = Game.from_text(tactics.THREE_RINGS)
    model = get_builtin(game.config)
    monkeypatch.setattr(WinFinder, "find", lambda *_: pytest.fail("searched for a win"))
    model.analyze(game, level=6, seed=1)


@pytest.mark.extended
def test_winning_move_must_be_among_the_given_moves():
    game = Game.from_text(tactics.THREE_RINGS)
    moves = [move for move in game.legal() if move.endswith(" 1")][:3]
    assert get_builtin(game.config).best_move(game, level=7, seed=1, moves=moves) in moves


@pytest.mark.extended
def test_level_7_prevents_a_win():
    assert not can_win(play_turn(Game.from_text(tactics.AVOIDABLE_LOSS), LEVELS[7]))


@pytest.mark.extended
def test_search_that_runs_out_of_time_leaves_some_to_prevent_a_win(monkeypatch):
    steps = []
    advance = PositionSearch._advance
    monkeypatch.setattr(PositionSearch, "_advance", lambda self: steps.append(1) or advance(self))
    game = Game.from_text(tactics.AVOIDABLE_LOSS)
    after = play_turn(game, Level(512, 0.5), 1, lambda: Deadline(2.2, lambda: len(steps)))
    assert not can_win(after)


@pytest.mark.extended
def test_forced_loss_is_reported_only_if_it_is_proven(monkeypatch):
    game = Game.from_text(tactics.FORCED_LOSS)
    model = get_builtin(game.config)
    assert model.analyze(game, simulations=28).win_probabilities == (0, 1)
    monkeypatch.setattr("ringrift.train.tactics.safety.QUESTIONS_PER_DECISION", 0.05)
    assert model.analyze(game, simulations=28).win_probabilities[0] > 0


@pytest.mark.extended
def test_beginner_levels_pass_over_early_wins():
    def count_early_wins(level):
        wins = 0
        for seed in range(8):
            game, rng = Game.new("square8_2p"), random.Random(seed)
            while game.result is None and game.turn <= 6:
                if game.seat == 1:
                    game.play(rng.choice(game.legal()))
                else:
                    game = play_turn(game, level, seed)
            wins += game.result is not None and game.result.winner == 2
        return wins

    assert count_early_wins(LEVELS[4]) == 0
    assert count_early_wins(replace(LEVELS[4], avoids_early_wins=False)) >= 3


@pytest.mark.extended
def test_beginner_levels_win_later_in_the_game():
    game = Game.from_text(tactics.TWO_CLAIMS)
    model = get_builtin(game.config)
    while game.result is None:
        if game.count_legal() > 1:
            last_decision = game.copy()
        game.play(model.best_move(game, simulations=28))
    assert any(play_turn(last_decision, LEVELS[4], seed).result for seed in range(3))
