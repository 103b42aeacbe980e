"""Enumerating turns and finding wins."""

from unittest.mock import Mock

import numpy as np
import pytest

from ringrift import Game
from ringrift.engine.config import Config
from ringrift.engine.moves import SKIP_CAPTURE
from ringrift.engine.notation import format_state
from ringrift.engine.state import WINNER
from ringrift.train.data.replay import Referee
from ringrift.train.lookahead import features
from ringrift.train.lookahead.turns import GAINS, WINS
from ringrift.train.tactics.walk import TURN_END, WIN, Allowance, MoveLimits, Threats, TurnWalker
from ringrift.train.tactics.wins import WinFinder
from tests.support.player import RECOVERY, play_randomly
from tests.support.tactics import DECLINED_CAPTURE, EDGE_CAPTURE, LONG_CHAIN, encode


def list_ends(game, turn):
    if game.result is not None or game.turn != turn:
        return {game.state}
    ends = set()
    for move in game.legal():
        after = game.copy()
        after.play(move)
        ends |= list_ends(after, turn)
    return ends


def walk(walker, game, allowance, **options):
    moves = Referee(game.tables).legal_moves(game.row).tolist()
    ends = walker.walk(game.row, moves, TURN_END, allowance, **options)
    return {format_state(game.tables, end) for end in ends}


def test_walk_reaches_the_same_positions_as_the_game():
    moving = [game for game in play_randomly("hex8_3p", 1) if game.phase == "movement"]
    for game in (*moving[10::8], Game.from_text(RECOVERY)):
        walker = TurnWalker(game.tables)
        expected = list_ends(game, game.turn)
        for passes in ((99,), (0, 1, 99)):
            assert walk(walker, game, Allowance(10**6), max_captures=passes) == expected
            assert walker.is_complete


@pytest.mark.parametrize(
    ("positions", "is_stopped", "captures"), [(10, False, 99), (10**6, True, 99), (10**6, False, 0)]
)
def test_limited_walk_is_incomplete(positions, is_stopped, captures):
    game = Game.from_text(LONG_CHAIN)
    walker = TurnWalker(game.tables)
    ends = walk(walker, game, Allowance(positions, lambda: is_stopped), max_captures=[captures])
    assert len(ends) <= positions and not walker.is_complete


def test_win_does_not_rely_on_an_unusable_move():
    game = Game.from_text(DECLINED_CAPTURE)
    finder = WinFinder(game.tables)
    assert SKIP_CAPTURE in finder.find(game.row).line
    assert not finder.find(game.row, limits=MoveLimits(omitted_kinds=(SKIP_CAPTURE,))).line
    assert not finder.find(game.row, limits=MoveLimits(fatal_kinds=(SKIP_CAPTURE,))).line


@pytest.mark.extended
def test_known_win_refutes_the_ends_of_a_turn_in_which_it_still_wins():
    refuted = 0
    for game in [it for it in play_randomly("square8_2p", 1) if it.phase == "movement"][:30]:
        walker, finder, threats = TurnWalker(game.tables), WinFinder(game.tables), Threats()
        ends = [Game.from_text(it) for it in walk(walker, game, Allowance(200))]
        wins = {it.state: finder.find(it.row).line for it in ends if it.result is None}
        if not walker.is_complete or not any(wins.values()):
            continue
        threats.add(min(line for line in wins.values() if line))
        skipped = {it.state for it in ends} - walk(walker, game, Allowance(10**6), threats=threats)
        assert skipped and all(wins[state] for state in skipped)
        assert threats.winner == 2 - game.seat
        refuted += len(skipped)
    assert refuted > 0


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_3p", "square8_2p"])
def test_walk_to_a_win_skips_no_winning_end(config):
    wins = 0
    for seed in range(4):
        for game in (it for it in play_randomly(config, seed) if it.phase == "movement"):
            walker = TurnWalker(game.tables)
            moves = Referee(game.tables).legal_moves(game.row).tolist()
            ends = walker.walk(game.row, moves, TURN_END, Allowance(3000))
            expected = {end.tobytes() for end in ends if end[WINNER] == game.seat - 1}
            if walker.is_complete:
                found = walker.walk(game.row, moves, WIN, Allowance(10**6))
                assert {end.tobytes() for end in found} == expected
                wins += len(expected)
    assert wins > 0


@pytest.mark.extended
def test_large_board_search_stops_between_placements(monkeypatch):
    game = Game.from_text(EDGE_CAPTURE)
    search = Mock(wraps=features.write_placement_wins)
    monkeypatch.setattr(features, "write_placement_wins", search)
    finder = WinFinder(game.tables)
    assert not finder.find(game.row, stopping=lambda: search.called).line
    *_, end, _ = search.call_args.args
    assert end < game.tables.cells // 10
    assert finder.find(game.row) == WinFinder(game.tables).find(game.row)


@pytest.mark.extended
def test_placements_searched_in_parts_match_the_lookahead_features():
    config = Config.parse("square19_2p")
    t = Game.new(config.name).tables
    look = features.new_unpruned_scratch(config, t)
    for state, has_win in ((EDGE_CAPTURE, True), (Game.new(config.name).state, False)):
        planes = encode(state)
        by_cell, _ = features.compute_features(features.new_unpruned_scratch(config, t), planes)
        wins = np.zeros((2, t.cells), np.int64)
        for first in range(0, t.cells, 50):
            features.write_placement_wins(
                look, planes.reshape(t.planes, -1), first, first + 50, wins
            )
        assert wins.any() == has_win
        assert np.array_equal(wins.T, by_cell[0, :, WINS : 2 * GAINS : GAINS])
