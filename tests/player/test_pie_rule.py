"""Models play the pie rule from both seats."""

import zlib

import numpy as np
import pytest

from ringrift import Game
from ringrift.engine.state import ELIM, SWAP
from ringrift.player.first_turn import MAX_TURNS, SEARCHED_TURNS, analyze_first_turn
from ringrift.player.options import Deadline, SearchOptions
from ringrift.player.search import PositionSearch, RankedChoice
from ringrift.serve.messages import MoveRequest
from ringrift.serve.moves import compute_move
from ringrift.train.data.replay import Referee
from tests.support.player import RECOVERY, get_model, play_randomly


class HashValues:
    """Gives seat 1 a fixed win probability between `low` and `high` in each position."""

    def __init__(self, low, high):
        self.low, self.high, self.evaluated, self.searches = low, high, [], 0

    def value(self, row):
        assert not row[SWAP]
        return self.low + (self.high - self.low) * zlib.crc32(row.tobytes()) / 2**32

    def evaluate(self, rows):
        values = [self.value(row) for row in rows]
        self.evaluated += values
        return np.array([(1 - value, value) for value in values])

    def search(self, row, options):
        self.searches += 1
        return self.value(row)

    def analyze(self, game, simulations):
        referee = Referee(game.tables)
        return analyze_first_turn(
            referee,
            game.row,
            referee.legal_moves(game.row).tolist(),
            SearchOptions(simulations),
            evaluate=self.evaluate,
            search=self.search,
        )


def allow_swap(game):
    return Game.from_text(game.state.replace("swap=0", "swap=1"))


def play_first_turn(game):
    while game.seat == 1:
        game.play(game.legal()[0])
    return game


@pytest.mark.parametrize(("low", "high"), [(0.1, 0.4), (0.1, 0.9), (0.6, 0.9)])
def test_seat_1_chooses_the_most_even_of_all_first_turns(low, high):
    values = HashValues(low, high)
    analysis = values.analyze(Game.new("hex8_2p", swap=True), 64)
    assert len(values.evaluated) == 650  # the number of first turns, up to symmetry
    even = min(values.evaluated, key=lambda value: abs(value - 0.5))
    assert analysis.win_probabilities == (even, 1 - even)
    assert analysis.moves[0].win_probability == min(even, 1 - even)


def test_seat_1_chooses_the_strongest_first_turn_without_the_pie_rule():
    values = HashValues(0.1, 0.9)
    analysis = values.analyze(Game.new("hex8_2p"), 64)
    assert analysis.moves[0].win_probability == max(values.evaluated)


@pytest.mark.extended
@pytest.mark.parametrize(("simulations", "turns"), [(1, 16), (8192, MAX_TURNS)])
def test_first_turn_on_a_large_board_has_a_bounded_cost(simulations, turns):
    values = HashValues(0, 1)
    values.analyze(Game.new("square19_2p", swap=True), simulations)
    assert (len(values.evaluated), values.searches) == (turns, SEARCHED_TURNS)


def test_seat_1_prefers_winning_before_the_swap_to_an_even_turn():
    last = next(
        games[-2]
        for games in (play_randomly("hex8_2p", seed) for seed in range(20))
        if games[-1].result.winner == games[-2].seat == 1 and games[-1].row[ELIM] >= 18
    )
    analysis = get_model("hex8_2p").analyze(allow_swap(last), simulations=8)
    assert (analysis.moves[0].win_probability, analysis.win_probabilities) == (1, (1, 0))


def test_seat_1_expects_the_value_on_which_seat_2_decides():
    model, game = get_model("hex8_2p"), Game.new("hex8_2p", swap=True)
    while game.seat == 1:
        analysis = model.analyze(game, simulations=8, seed=1)
        assert analysis.forced == (len(game.legal()) == 1)
        assert analysis.moves[0].win_probability == min(analysis.win_probabilities)
        game.play(analysis.moves[0].move)
    [swap] = [m for m in model.analyze(game, simulations=8).moves if m.move == "swap_sides"]
    assert swap.win_probability == analysis.win_probabilities[0]


@pytest.mark.parametrize(("root", "swaps"), [(0.2, False), (0.5, False), (0.8, True)])
def test_swap_follows_the_root_value_and_not_the_mean_below_one_move(monkeypatch, root, swaps):
    game = play_first_turn(Game.new("hex8_2p", swap=True))
    choice = RankedChoice(int(Referee(game.tables).legal_moves(game.row)[0]), 1, (1 - root, root))
    monkeypatch.setattr(PositionSearch, "rank", lambda *_: [choice])
    monkeypatch.setattr(PositionSearch, "estimate", lambda *_: root)
    assert (get_model("hex8_2p").best_move(game) == "swap_sides") == swaps


def test_any_position_with_the_swap_flag_gets_a_legal_move():
    for original in (Game.from_text(RECOVERY), *play_randomly("square8_2p", 5)[:-1:7]):
        game = allow_swap(original)
        analysis = get_model("square8_2p").analyze(game, simulations=2)
        assert analysis.moves and {each.move for each in analysis.moves} <= set(game.legal())
        assert sum(analysis.win_probabilities) == pytest.approx(1)


def test_move_server_plays_both_first_turns():
    models = {"hex8_2p": get_model("hex8_2p")}
    response = compute_move(MoveRequest(swap=True), 2, models, Deadline())
    while response.seat == 1:
        assert response.ranked_moves[0].win_probability == min(response.win_probabilities)
        response = compute_move(MoveRequest(position=response.next_position), 2, models, Deadline())
    assert "swap_sides" in [each.move for each in response.ranked_moves]
    assert "swap=0" in response.next_position
