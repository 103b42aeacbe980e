"""Turns and results in words."""

import pytest

from ringrift.tui.play.narration import describe_turn, explain_result
from ringrift.tui.play.turns import iterate_turns_backward
from tests.support.play import advance_to_human, arrange, load_recorded_games, replay_with_humans


@pytest.mark.parametrize(
    ("stacks", "markers", "move", "expected"),
    [
        ("00:1", "10:2", "0,0 1,0", "Lands on a marker, eliminating its only ring."),
        ("00:21", "20:2", "0,0 2,0", "its top ring. Seat 2 gets the stack."),
        ("00:1", "10:2 20:1", "0,0 3,0", "Flips 1 marker. Turns 1 marker into territory."),
        ("00:1 10:2", "", "0,0 1,0 3,0", "Moves A8 → D8. Captures 1 ring of seat 2."),
        (
            "00:11",
            "10:1 20:1 30:1",
            "0,0 0,2",
            "line of 4 cells. Pays by eliminating 1 ring on A6",
        ),
        ("10:12 53:12", "00:1", "strike 0,0 1,0 5,3", "onto a stack. Eliminates 2 rings."),
    ],
)
def test_turn_is_described(stacks, markers, move, expected):
    session = arrange("square8_2p", "movement", stacks, markers)
    session.run_command(move)
    advance_to_human(session)
    assert expected in describe_turn(list(iterate_turns_backward(session))[-1])


@pytest.mark.extended
def test_every_recorded_ending_is_explained():
    games = sorted(load_recorded_games(), key=lambda game: -game["n_steps"])
    for game in {game["result"]["reason"]: game for game in games if game["result"]}.values():
        session = replay_with_humans(game, game["n_steps"])
        assert f"seat {game['result']['winner']} " in explain_result(session).lower()
        assert all(map(describe_turn, iterate_turns_backward(session)))
