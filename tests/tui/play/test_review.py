"""Reviewing a game, and continuing it from an earlier position."""

import pytest

from ringrift.tui.play.controller import Controller
from ringrift.tui.play.session import Session
from tests.support.play import (
    ScriptedAdvisor,
    advance_to_human,
    arrange,
    click,
    finish_jobs,
    new_session,
    press,
    read_screen,
)

CHANCES = dict(enumerate([0.5, 0.45, 0.9, 0.5, 0.6, 0.4, 0.7, 0.6, 0.65], 1))


def play_turns(session, turns=8, choice=0):
    while session.game.turn <= turns:
        session.play_or_narrow([session.legal[choice]])
    return session


def open_review(session, chances=CHANCES):
    view = Controller(session, lambda _: ScriptedAdvisor(chances))
    press(view, "v")
    finish_jobs(view)
    return view


@pytest.mark.parametrize(("other", "turns"), [("random", [3, 5, 7]), ("human", [2, 3, 4, 5, 6, 7])])
def test_each_humans_three_costliest_turns_are_marked(other, turns):
    view = open_review(play_turns(new_session("square8_2p", "human", other)))
    assert sorted(index + 1 for index in view.review.mistakes) == turns


def test_review_opens_at_the_worst_turn_and_continues_from_any_other():
    session = play_turns(new_session("square8_2p", "human", "random"))
    view = open_review(session)
    for text in ("before turn 3", "90% → 50%", "turn 5 -20%", "MODEL PLAYS", "100 %"):
        assert text in read_screen(view)
    click(view, "turn", "4")
    click(view, "key", "c")
    click(view, "answer", "n")
    assert view.is_choosing and view.session.game.turn == 5
    assert view.session.moves == session.moves[: len(view.session.moves)]
    assert not view.session.is_saved


def test_turn_that_the_model_would_play_is_not_a_mistake():
    view = open_review(play_turns(new_session("square8_2p", "human", "human"), 2, choice=-1))
    assert "no mistakes" in read_screen(view)


def test_swap_is_judged_by_the_side_that_the_player_gets():
    session = play_turns(new_session("hex8_2p", "human", "human", swap=True), 1)
    session.run_command("swap")
    review = open_review(session, {2: 0.2}).review
    assert review.get_chances(1) == (0.8, 0.2)


def test_replay_is_reviewed_whole_and_the_spectator_takes_over():
    played = play_turns(new_session("square8_2p", "human", "human"))
    view = open_review(Session(played.start, played.moves, ("recorded",) * 2, 1))
    press(view, "end", "left", "c")
    assert view.session.seats == ("builtin", "human")
    assert view.session.game.turn == 8


def test_game_that_no_model_can_analyze_can_still_be_stepped_through():
    view = open_review(play_turns(arrange("square8_2p", "movement", "00:1"), 1))
    press(view, "left")
    assert "NO ANALYSIS" in read_screen(view) and "Moves A8" in read_screen(view)


@pytest.mark.parametrize(("config", "arrow"), [("square8_2p", "↓"), ("hex8_2p", "↘")])
def test_chain_is_stepped_through_with_its_directions(config, arrow):
    session = arrange(config, "movement", "00:1 10:2 21:2")
    for _ in range(2):
        session.run_command(next(move for move in session.legal if "capture" in move))
    advance_to_human(session)
    view = open_review(session)
    press(view, "home", "down")
    assert "step 1 of 2" in read_screen(view) and "┊ ●→┊" in read_screen(view)
    assert sorted(view.review.position.stacks.values()) == ["2", "21"]
    click(view, "key", "down")
    assert f"┊ ●{arrow}┊" in read_screen(view) and "●→" not in read_screen(view)
    press(view, "up", "up", "up")
    assert "before turn 1" in read_screen(view)


def test_models_steps_follow_the_played_ones():
    view = open_review(play_turns(new_session("square8_2p", "human", "random")))
    press(view, "home")
    finish_jobs(view)
    press(view, "down", "down", "down")
    assert "model plays: step 1 of 2" in read_screen(view)
    assert view.review.position.stacks == {"7,7": "111"}
