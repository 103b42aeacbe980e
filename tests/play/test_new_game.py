"""The new-game dialog and the rematch."""

from ringrift.play.controller import Controller
from tests.support.play import ScriptedAdvisor, click, new_session, press, read_screen


def open_game():
    return Controller(new_session("hex8_2p", "human", "random"), lambda _: ScriptedAdvisor())


def test_dialog_sets_the_board_players_seat_and_level():
    view = open_game()
    press(view, "n", "right", "down", "right")
    click(view, "option", "3", "Your seat")
    click(view, "option", "7", "Level")
    click(view, "key", "enter")
    assert view.session.game.config == "square8_3p"
    assert view.session.seats == ("builtin", "builtin", "human")
    assert view.session.level == 7
    press(view, "n", "down", "left", "enter")
    assert view.session.seats == ("human", "builtin")


def test_dialog_warns_of_an_unsaved_game_and_can_be_canceled():
    view = open_game()
    press(view, "1", "enter", "n")
    assert "not saved" in read_screen(view)
    press(view, "esc")
    assert view.is_choosing and view.session.moves


def test_rematch_rotates_the_seats_and_keeps_the_level():
    view = open_game()
    press(view, "n", "enter", ">", "r", "enter")
    click(view, "key", "m")
    assert view.session.seats == ("builtin", "human")
    assert view.session.level == 4
    assert view.session.waiting_for == "computer"
