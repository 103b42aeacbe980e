"""Positions survive the web game's format, and every reply is legal."""

import random
import re

import msgspec
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from ringrift import Game
from ringrift.engine.config import CONFIGS
from ringrift.player.analyzer_cache import AnalyzerCache
from ringrift.player.options import Deadline
from ringrift.serve.webgame.messages import MoveRequest
from ringrift.serve.webgame.moves import MoveWriter
from ringrift.serve.webgame.player import UnplayableError, choose_move
from ringrift.serve.webgame.positions import read_position
from ringrift.serve.webgame.referee import WebReferee
from tests.support.player import RECOVERY, get_model
from tests.support.tactics import DECLINED_CAPTURE
from tests.support.webgame import WebGame, new_game, play_randomly, read_fields, to_notation
from tests.support.webgame_freeze import is_fatal, list_offered

MAX_MOVES = 1500
LARGE_BOARD_STRIDE = 41
"""Large boards have long games, so only some of their placements and moves are checked."""


def decode(web, **options):
    return msgspec.convert(web.build_request(**options), MoveRequest)


def ask(web, **options):
    models = {web.game.config: get_model(web.game.config)}
    reply = choose_move(decode(web, **options), models, Deadline())
    return msgspec.json.decode(msgspec.json.encode(reply.move))


def list_playable(web):
    position = read_position(decode(web).game_state)
    codes = set(WebReferee(position).list_playable())
    return [text for text, code in position.game._get_legal_moves().items() if code in codes]


def compose(board="square8", players=2, **fields):
    """Return a position with the given fields of the state notation."""
    start = read_fields(Game.new(f"{board}_{players}p")) | fields
    return Game.from_text("|".join(["RR1", board, *(f"{k}={v}" for k, v in start.items())]))


def check_position(web):
    position = read_position(decode(web).game_state)
    expected, found = read_fields(web.game), read_fields(position.game)
    if expected["pend"] == "line" and found["pend"] == "-":
        return  # The game pays once, after its last line, and never for an overlength one.
    assert found | {"lps": ""} == expected | {"lps": ""}
    # The game asks separately how much of an overlength line to collapse.
    legal = [re.sub(r"(?<=^choose_line_option) \d", "", move) for move in position.game.legal()]
    try:
        move = to_notation(ask(web))
    except UnplayableError as error:
        # The server never asks a seat whose only recoveries form no line.
        assert (error.code, legal[-1], web.is_sandbox) == ("no_move", "skip_recovery", False)
        return
    if move in ("skip_placement", "no_placement_action") and web.game.phase == "ring_placement":
        return  # The game lets a seat pass if it could only place several rings.
    if move.startswith("recovery_slide line") and web.game.config in ("hex8_3p", "hex8_4p"):
        return  # The server lists these by the standard line length.
    assert move in legal


def mark_large_boards(config):
    marks = [pytest.mark.extended] if config.board_spec.cells > 64 else []
    return pytest.param(config.name, marks=marks)


@pytest.mark.extended
@pytest.mark.parametrize("config", list(map(mark_large_boards, CONFIGS)))
@pytest.mark.parametrize("web_rules", [True, False])
@settings(max_examples=2, deadline=None)
@given(seed=st.integers(0, 2**32), is_sandbox=st.booleans(), swap=st.booleans())
def test_random_games_convert_both_ways_and_get_legal_replies(
    config, web_rules, seed, is_sandbox, swap
):
    swap = swap and config.endswith("2p")
    web = WebGame(new_game(config, web_rules=web_rules, swap=swap), is_sandbox, swap)
    stride = LARGE_BOARD_STRIDE if web.game.tables.cells > 64 else 1
    for number, _ in enumerate(play_randomly(web, seed, MAX_MOVES)):
        is_common = web.game.legal()[0].startswith(("place", "move", "no_", "overtaking"))
        if number % stride == 0 or not is_common:
            check_position(web)


@pytest.mark.parametrize(
    ("config", "line", "territory"),
    [("hex8_2p", 4, 31), ("hex8_3p", 4, 31), ("square8_4p", 3, 33), ("square19_3p", 4, 181)],
)
def test_position_has_the_callers_rules(config, line, territory):
    request = WebGame(Game.new(config)).build_request()
    del request["game_state"]["territoryVictoryThreshold"]
    t = read_position(msgspec.convert(request, MoveRequest).game_state).game.tables
    assert (t.line, t.territory) == (line, territory)


@pytest.mark.extended
def test_sandbox_places_one_ring_without_a_count():
    for seed in range(5):
        move = ask(WebGame(Game.new("square8_2p"), is_sandbox=True), difficulty=7, seed=seed)
        assert move.keys() == {"type", "player", "to"}
        assert move["to"].keys() == {"x", "y"}


def test_seat_2_may_swap_sides_once():
    web = WebGame(Game.new("hex8_2p", swap=True), swap=True)
    while web.game.seat == 1:
        web.play(web.game.legal()[0])
    assert "swap_sides" in list_playable(web)
    web.play("swap_sides")
    assert "swap_sides" not in list_playable(web)


@pytest.mark.parametrize("is_sandbox", [True, False])
def test_moves_that_form_an_overlength_line_are_avoided(is_sandbox):
    markers = "0,0:1;1,0:1;3,0:1;4,0:1"
    game = compose(ph="movement", hand="16,17", S="2,0:1;6,7:2;7,4:1", M=markers)
    playable = list_playable(WebGame(game, is_sandbox))
    assert 0 < len(playable) < len(game.legal())
    for move in game.legal():
        after = game.copy()
        after.play(move)
        if after.phase == "line_processing":
            assert (move in playable) != after.legal()[0].startswith("choose_line_option")


def compose_hex(players, **fields):
    """Return a position in which seat 1 forms a line of four by leaving the center."""
    hand = ",".join(["10"] * players)
    territory = ",".join(["0", "2", "0", "0"][:players])
    return compose(
        "hex8",
        players,
        hand=hand,
        M="-2,0,2:1;-1,0,1:1;1,0,-1:1",
        C="-3,0,3:2;2,0,-2:2",
        terr=territory,
        **fields,
    )


@pytest.mark.parametrize("is_sandbox", [True, False])
@pytest.mark.parametrize("players", [2, 3, 4])
def test_line_of_four_on_hex8_is_avoided_with_more_than_two_players(players, is_sandbox):
    game = compose_hex(players, ph="movement", S="-4,4,0:2;0,0,0:1;4,-1,-3:1")
    playable = list_playable(WebGame(game, is_sandbox))
    assert ("move_stack 0,0,0 0,1,-1" in playable) == (players == 2)
    assert "move_stack 4,-1,-3 4,-2,-2" in playable


@pytest.mark.parametrize("is_sandbox", [True, False])
def test_placement_that_leaves_only_freezing_moves_is_avoided(is_sandbox):
    # The line is too short for a stack of four to break it by moving along it.
    game = compose_hex(3, S="-4,4,0:2;0,0,0:1111")
    assert "skip_placement" in game.legal()
    assert "skip_placement" not in list_playable(WebGame(game, is_sandbox))
    hexagon = compose_hex(3, S="-4,4,0:2;0,0,0:111")
    square = compose(
        hand="10,10", terr="0,1", C="5,0:2", S="2,0:111;6,7:2", M="0,0:1;1,0:1;3,0:1;4,0:1"
    )
    for game, fatal in ((hexagon, "place_ring 0,0,0 1"), (square, "place_ring 2,0 1")):
        assert fatal in game.legal()
        assert fatal not in list_playable(WebGame(game, is_sandbox))


def test_search_is_repeated_if_it_chooses_a_freezing_placement(monkeypatch):
    game = compose_hex(3, S="-4,4,0:2;0,0,0:111")
    fatal = "place_ring 0,0,0 1"
    monkeypatch.setattr(WebReferee, "list_candidates", lambda _: [game._get_legal_moves()[fatal]])
    assert to_notation(ask(WebGame(game))) in set(game.legal()) - {fatal}


def test_move_that_cannot_be_fully_checked_is_not_assumed_safe(monkeypatch):
    web = WebGame(compose(ph="movement", hand="10,10", S="0,0:11;1,0:2;3,0:2"))
    assert "overtaking_capture 0,0 1,0 2,0" in list_playable(web)
    monkeypatch.setattr("ringrift.serve.webgame.referee._MAX_FREEZE_CHECKS", 1)
    assert "overtaking_capture 0,0 1,0 2,0" not in list_playable(web)


def test_long_capture_chains_are_checked_further_if_no_move_is_safe(monkeypatch):
    game = compose_hex(3, S="-4,4,0:2;0,0,0:111;4,-1,-3:1")
    expected = list_playable(WebGame(game))
    assert "place_ring 0,0,0 1" not in expected
    monkeypatch.setattr("ringrift.serve.webgame.referee._MAX_FREEZE_CHECKS", 0)
    assert list_playable(WebGame(game)) == expected


@pytest.mark.extended
@pytest.mark.parametrize("config", ["hex8_3p", "square8_4p"])
@pytest.mark.parametrize("is_sandbox", [True, False])
def test_filter_agrees_with_an_exhaustive_search(config, is_sandbox):
    rng, fatal = random.Random(1), 0
    while fatal < 5:
        web = WebGame(new_game(config), is_sandbox)
        while legal := web.game.legal():
            offered = list_offered(web.game, is_sandbox)
            if web.game.phase in ("movement", "capture") and legal[-1] != "skip_recovery":
                safe = [move for move in offered if not is_fatal(web.game, move, is_sandbox)]
                assert list_playable(web) == (safe or offered)
                fatal += len(safe) < len(offered)
            web.play(rng.choice(offered or legal))


@pytest.mark.parametrize("players", [2, 3, 4])
def test_search_plans_for_a_line_only_where_the_game_can_complete_one(players, monkeypatch):
    searched = []
    analyze = AnalyzerCache.analyze

    def record(self, game, *arguments, **options):
        searched.append(game.copy())
        return analyze(self, game, *arguments, **options)

    monkeypatch.setattr(AnalyzerCache, "analyze", record)
    ask(WebGame(compose_hex(players, ph="movement", S="-4,4,0:2;0,0,0:1;4,-1,-3:1")))
    (game,) = searched
    game.play("move_stack 0,0,0 0,1,-1")
    assert game.legal()[0].startswith("process_line" if players == 2 else "no_line_action")


def test_unavoidable_freeze_is_logged(caplog):
    game = compose_hex(3, ph="movement", S="-4,1,3:2;0,0,0:1111")
    assert list_playable(WebGame(game)) == list(game.legal())
    assert "may freeze" in caplog.text


@pytest.mark.parametrize("markers", ["0,0:1;1,0:1;3,0:1", "0,0:1;1,0:1;3,0:1;4,0:1"])
def test_line_gets_a_legal_reply(markers):
    web = WebGame(compose(ph="movement", hand="16,17", S="2,0:1;6,7:2;7,4:1", M=markers))
    web.play("move_stack 2,0 2,1")
    assert web.game.phase == "line_processing"
    check_position(web)


def test_recovery_is_avoided_where_it_stalls():
    assert list_playable(WebGame(Game.from_text(RECOVERY), is_sandbox=True)) == ["skip_recovery"]
    on_server = list_playable(WebGame(Game.from_text(RECOVERY)))
    assert on_server and all(move.startswith("recovery_slide line") for move in on_server)
    text = RECOVERY.replace("ph=movement", "ph=ring_placement").replace("hand=0,", "hand=1,")
    placing = WebGame(Game.from_text(text), is_sandbox=True)
    assert "skip_placement" in placing.game.legal()
    assert "skip_placement" not in list_playable(placing)


def test_lines_and_regions_are_written_in_the_sandboxs_order():
    def write(game, text):
        position = read_position(decode(WebGame(game, is_sandbox=True)).game_state)
        return MoveWriter(position).write(text)

    line = write(Game.new("hex8_2p"), "process_line 0,-1,1;0,0,0;0,1,-1;0,2,-2")
    assert [cell.y for cell in line.formed_lines[0].positions] == [2, 1, 0, -1]
    assert line.to == line.formed_lines[0].positions[0]
    game = compose(hand="17,17", S="5,5:1;7,7:2", M="0,2:2;1,2:2;2,0:2;2,1:2")
    (region,) = write(game, "choose_territory_option 0,0;0,1;1,0;1,1").disconnected_regions
    assert [(cell.x, cell.y) for cell in region.spaces] == [(0, 0), (0, 1), (1, 0), (1, 1)]
    assert region.controlling_player == 2


@pytest.mark.parametrize("is_sandbox", [True, False])
def test_win_counts_only_if_the_caller_offers_its_moves(is_sandbox):
    web = WebGame(Game.from_text(DECLINED_CAPTURE), is_sandbox=is_sandbox)
    models = {web.game.config: get_model(web.game.config)}
    reply = choose_move(decode(web, difficulty=7), models, Deadline())
    assert (reply.evaluation == 1) == is_sandbox
