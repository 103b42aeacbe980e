"""The new-game dialog and the rematch."""

from pathlib import Path

import pytest

from ringrift.registry.registry import ModelRegistry
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.startup import create_session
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


@pytest.mark.parametrize(
    ("config", "seats", "is_interactive", "seat"),
    [
        (None, None, True, 2),
        (None, None, False, 1),
        ("hex8_3p", None, True, 1),
        (None, "human,builtin", True, 1),
    ],
)
def test_level_gives_a_fair_seat_only_in_the_terminal(config, seats, is_interactive, seat):
    session = create_session(
        None,
        config,
        False,
        seats,
        1,
        64,
        ModelRegistry(list),
        Path(),
        3,
        is_interactive=is_interactive,
    )
    assert session.player(seat) == "human"


def test_dialog_explains_the_seats():
    view = open_game()
    press(view, "n")
    assert "wins only 1 in 5" in read_screen(view)
    click(view, "option", "3", "Players")
    assert "the same chance" in read_screen(view)
