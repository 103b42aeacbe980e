"""Difficulty levels, time limits, restricted moves and other rules."""

import itertools

import numpy as np
import pytest

from ringrift import EngineError, Game, load_model
from ringrift.engine.config import Config
from ringrift.engine.kernels import new_scratch, write_planes
from ringrift.player.levels import LEVELS, Level
from ringrift.player.options import Deadline
from ringrift.player.search import WinEvaluator
from ringrift.train.network import initial_network
from tests.support.player import RECOVERY, get_model, play_randomly

THREE_MARKERS = (
    "RR1|hex8|n=3|ph=movement|p=1|hand=17,17,17|elim=0,0,0|terr=0,0,0|S=-4,4,0:2;0,0,0:1;4,-4,0:3"
    "|M=0,1,-1:1;0,2,-2:1|C=|must=-|pend=-|rec=0|act=0|lps=1:1--:0:0|swap=0|win=-"
)
"""Any move of seat 1 leaves a third marker in a row."""


def get_middle_game():
    return next(game for game in play_randomly("hex8_2p", 1)[10:] if len(game.legal()) > 20)


def test_each_level_searches_more_or_strays_less_than_the_one_below():
    assert list(LEVELS) == list(range(1, 11))
    for weaker, stronger in itertools.pairwise(LEVELS.values()):
        assert (weaker.simulations, -weaker.temperature) < (
            stronger.simulations,
            -stronger.temperature,
        )


@pytest.mark.extended
def test_weak_levels_vary_more_but_prefer_the_policys_moves():
    model, game = load_model("builtin"), get_middle_game()
    moves = {
        level: [model.best_move(game, level=level, seed=seed) for seed in range(200)]
        for level in (1, 5)
    }
    assert len(set(moves[5])) < len(set(moves[1]))
    good = set(moves[5])
    assert sum(move in good for move in moves[1]) / 200 > 1.5 * len(good) / len(game.legal())
    assert len({model.best_move(game, level=1) for _ in range(50)}) > 1


@pytest.mark.parametrize("start", [Game.new("hex8_2p"), Game.new("hex8_2p", swap=True), None])
def test_time_limit_returns_the_best_move_so_far(start):
    model, game = get_model("hex8_2p"), start or get_middle_game()
    hurried = model.analyze(game, simulations=4096, time_limit_s=0)
    assert hurried.timed_out
    assert hurried.moves[0].move in game.legal()
    assert sum(hurried.win_probabilities) == pytest.approx(1)
    assert not model.analyze(game, simulations=4, time_limit_s=600).timed_out


def test_search_stops_when_its_deadline_passes():
    deadline = Deadline(20, clock=itertools.count().__next__)
    analysis = get_model("hex8_2p").analyzers.analyze(
        get_middle_game(), Level(4096, 1.0), None, deadline
    )
    assert 10 < sum(move.visits for move in analysis.moves) <= 20


@pytest.mark.parametrize("count", [1, 2, 5])
def test_search_considers_only_the_given_moves(count):
    swapping = Game.new("hex8_2p", swap=True)
    while swapping.seat == 1:
        swapping.play(swapping.legal()[0])
    for game in (Game.new("hex8_2p"), get_middle_game(), Game.from_text(RECOVERY), swapping):
        for moves in (game.legal()[:count], game.legal()[-count:]):
            analysis = get_model(game.config).analyze(game, simulations=8, moves=moves)
            assert analysis.moves and {each.move for each in analysis.moves} <= set(moves)
            assert not analysis.forced


@pytest.mark.parametrize(
    "options",
    [
        {"level": 0},
        {"level": 11},
        {"level": 3, "simulations": 8},
        {"time_limit_s": -1},
        {"time_limit_s": float("nan")},
        {"moves": []},
        {"moves": ["skip_capture"]},
    ],
)
def test_invalid_options_are_rejected(options):
    with pytest.raises(EngineError):
        get_model("hex8_2p").best_move(Game.new("hex8_2p"), **options)


def test_engine_and_lookahead_follow_the_line_length():
    network = initial_network(Config.parse("hex8_3p"), 1, "scout")
    lines, logits = [], []
    for length in (3, 4):
        game = Game.from_text(THREE_MARKERS, line_length=length)
        t = game.tables
        planes = np.zeros((1, t.planes, t.height, t.width), np.float32)
        write_planes(t, game.row, planes[0], new_scratch(t))
        logits.append(WinEvaluator(network, t).evaluate(planes)[0])
        game.play("move_stack 0,0,0 1,0,-1")
        lines.append(game.legal()[0].split()[0])
    assert lines == ["process_line", "no_line_action"]
    assert not np.array_equal(*logits)


def test_search_sees_a_win_only_under_the_games_territory_threshold():
    wins = {}
    for threshold in (3, 31):
        game = Game.from_text(THREE_MARKERS, territory_threshold=threshold)
        wins[threshold] = get_model("hex8_3p").analyze(game, simulations=8).win_probabilities[0]
    assert wins[31] < 0.9 < wins[3]


def test_large_boards_have_lower_budgets_in_the_same_order():
    budgets = [LEVELS[number].get_simulations("hexagonal_3p") for number in range(5, 11)]
    assert budgets == sorted(set(budgets))
    assert budgets[-1] < LEVELS[10].get_simulations("hex8_3p") == LEVELS[10].simulations
