"""The save key, and the prompt before an unsaved game is replaced."""

from pathlib import Path

import pytest

from ringrift.engine.trace import load
from ringrift.tui.play.controller import Controller
from tests.support.play import ScriptedAdvisor, advance_to_human, new_session, press, read_screen

EXITS = [("q",), ("m",), ("n", "enter"), ("v", "home", "c")]


@pytest.fixture
def view(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    view = Controller(new_session("hex8_2p", "human", "human"), lambda _: ScriptedAdvisor())
    press(view, "1", "enter", "r", "enter")
    return view


def list_files():
    return sorted(path.name for path in Path().iterdir())


@pytest.mark.parametrize(
    ("typed", "name"),
    [("s", "game-1.jsonl"), ("save", "game-1.jsonl"), ("sweek", "week"), ("s A b", "A b")],
)
def test_save_key_saves_and_remembers_the_file(view, typed, name):
    press(view, *typed)
    assert f"Enter saves to {name}" in read_screen(view)
    press(view, "enter", "u", "s", "enter")
    assert list_files() == [name] and view.session.is_saved


def test_suggested_name_is_unused_and_a_move_is_not_a_name(view):
    Path("game-1.jsonl").touch()
    press(view, "s", "enter", *"skip", "enter")
    assert list_files() == ["game-1-2.jsonl", "game-1.jsonl"]


@pytest.mark.extended
@pytest.mark.parametrize("keys", EXITS)
@pytest.mark.parametrize(
    ("answer", "saves"), [("", True), ("y", True), ("n", False), ("No", False)]
)
def test_leaving_an_unsaved_game_asks_first(view, keys, answer, saves):
    session = view.session
    press(view, *keys)
    assert "Save first?" in read_screen(view) and view.session is session
    press(view, *answer, "enter")
    assert list_files() == ["game-1.jsonl"] * saves
    assert not saves or load(Path("game-1.jsonl")).moves == session.moves
    assert view.session.left == (view.session is session) == (keys == ("q",))


@pytest.mark.parametrize("keys", EXITS)
def test_failed_save_keeps_the_game_and_the_prompt(view, keys):
    session = view.session
    press(view, *keys, *"missing/x", "enter")
    assert "Cannot save" in read_screen(view) and session.asking_for_file
    press(view, "esc")
    assert view.session is session and not session.left and not view.is_typing


def test_interrupting_a_rematch_prompt_does_not_discard_the_game(view):
    press(view, "m", "ctrl-c")
    assert view.session.moves and not view.session.left


def test_computers_opening_needs_no_prompt():
    session = new_session("hex8_2p", "random", "human")
    advance_to_human(session)
    press(Controller(session), "q")
    assert session.left


def test_suggested_file_never_loses_saved_moves(view):
    press(view, "u", "enter", "s", "enter", "u", "q", "enter")
    assert [len(load(Path(name)).moves) for name in list_files()] == [1, 2]
