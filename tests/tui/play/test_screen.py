"""Rendering and input handling in full-screen mode and line mode."""

import io
import re
import subprocess
import sys

import pytest

from ringrift.tui.draw.lines import Link, measure
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.draw.screen import draw_screen
from ringrift.tui.play.labels import label_cells
from ringrift.tui.play.line_mode import run_line_mode
from ringrift.tui.play.position import Position
from tests.support.paths import ROOT
from tests.support.play import (
    BOARDS,
    advance_to_human,
    arrange,
    move_cursor,
    new_session,
    play_by_text,
    press,
    read_screen,
)

PROGRAM = (sys.executable, "-c", "from ringrift.cli.main import main; main()", "play")


@pytest.mark.extended
@pytest.mark.parametrize("size", [(80, 24), (160, 50), (60, 16)])
@pytest.mark.parametrize("config", BOARDS)
def test_frame_matches_the_screen_size(config: str, size: tuple[int, int]) -> None:
    view = Controller(new_session(config, "human", *["random"] * (int(config[-2]) - 1)))
    for key in ("enter", "enter", "h", "?", "tab", "esc", "n", "esc", "v", "left", "esc", "界"):
        view.handle_key(key)
        assert [measure(line) for line in draw_screen(view, *size)] == [size[0]] * size[1]


def test_small_terminal_shows_the_minimum_size() -> None:
    view = Controller(new_session("hex8_2p", "human", "human"))
    assert read_screen(view, 50, 5).strip() == "Terminal too small: 50x5 (minimum 60x16)"


def test_board_scrolls_to_keep_the_cursor_visible() -> None:
    view = Controller(new_session("hexagonal_2p", "human", "human"))
    for cell in ("-12,12,0", "0,-12,12", "12,-12,0", "0,12,-12"):
        move_cursor(view, cell)
        assert "[ · ]" in read_screen(view)


@pytest.mark.extended
@pytest.mark.parametrize("config", BOARDS)
def test_cell_is_in_line_with_its_labels_while_the_board_scrolls(config: str) -> None:
    view = Controller(new_session(config, *["human"] * int(config[-2])))
    labels = label_cells(view.board)
    assert len(set(labels.values())) == len(labels)
    for cell in list(labels)[1 :: len(labels) // 4]:
        move_cursor(view, cell)
        lines = read_screen(view).splitlines()[1:]
        header = next(line for line in lines if line[:30].strip())
        row = next(line for line in lines if "[" in line)
        assert header[row.index("[") + 2] + re.search(r"\d+", row)[0] == labels[cell]


def test_labels_can_be_typed_even_in_the_hint_keys_column() -> None:
    view = Controller(new_session("square8_2p", "human", "human"))
    press(view, *"h4 2", "enter", *"H4e4", "enter")
    assert view.session.moves == ("place_ring 7,4 2", "move_stack 7,4 4,4")
    press(view, "u")
    assert view.message == "Undone: Move H4 → E4"


@pytest.mark.parametrize("column", "HNQSUVW")
def test_lower_case_cell_on_a_large_board_runs_no_command(column, tmp_path, monkeypatch) -> None:
    monkeypatch.chdir(tmp_path)
    view = Controller(new_session("hexagonal_2p", "human", "human"))
    labels = label_cells(view.board)
    cell = next(cell for cell in labels if labels[cell][0] == column)
    press(view, *f"{labels[cell].lower()} 1")
    assert not view.session.hinted and not view.message
    press(view, "enter")
    assert view.session.moves == (f"place_ring {cell} 1",) and not list(tmp_path.iterdir())


def test_column_key_runs_its_command_after_enter_or_a_click() -> None:
    view = Controller(new_session("square19_2p", "human", "human"))
    press(view, *"e4 1", "enter", "n")
    assert view.form is None and "new game" in view.input_notice
    press(view, "enter")
    assert view.form is not None
    press(view, "esc", "u")  # This board has no column U.
    assert not view.session.moves
    view.handle_click(Link("key", "q"))
    assert view.session.left


def test_board_is_readable_without_color() -> None:
    session = new_session("square8_2p", "human", "human")
    for line in ("3,4 2", "3,4 3,6", "0,0 1", "0,0 0,1"):
        advance_to_human(session)
        session.run_command(line)
    advance_to_human(session)
    view = Controller(session)
    rendered = read_screen(view)
    for cell in ("│●2 │", "│ ● │", "┊ ○ ┊", "┃○1 ┃"):
        assert cell in rendered


def test_opponents_whole_turn_stays_marked_during_the_reply() -> None:
    view = Controller(arrange("square8_2p", "movement", "00:1 20:2 42:2"))
    for move in ("0,0 2,0 4,0", "4,0 4,2 4,6", "7,7 1"):
        play_by_text(view, move)
        while view.key_timeout is not None:
            view.tick()
    screen = read_screen(view)
    assert "{○1 }" in screen and "┃●3¹┃" in screen
    assert screen.count("┊") == 2 * 4


def test_rules_fit_on_one_screen_and_use_the_games_thresholds() -> None:
    view = Controller(new_session("square8_3p", "human", "human", "human"))
    press(view, "?")
    for text in ("24 rings", "22 cells", "3 of your markers", "pay a buried ring."):
        assert text in read_screen(view)
    press(view, "tab")
    assert "SYMBOLS" in read_screen(view)


def test_territory_goal_includes_the_majority() -> None:
    owned = " ".join(f"{x}{y}:{2 + y}" for x in range(6) for y in range(3))
    screen = read_screen(Controller(arrange("square8_4p", "movement", "53:1", collapsed=owned)))
    assert "0/19" in screen and screen.count("6/17") == 3


def test_pasted_text_is_typed_and_never_interpreted() -> None:
    view = Controller(new_session("square8_2p", "human", "human"))
    view.handle_paste("3,4 2\n3,4 3,6\r\n0,0 1\nq[bold]\x1b[2J")
    assert view.session.moves[-1] == "place_ring 0,0 1"
    assert "> q[bold][2J" in read_screen(view)


def test_stack_description_lists_all_rings() -> None:
    state = new_session("square8_2p", "human", "human").game.state.replace("S=", "S=3,4:1222", 1)
    assert Position.read(state).describe("3,4") == (
        "stack of seat 2, height 4, cap 3, rings from the bottom 1222"
    )


def test_spectator_mode_pauses_between_turns() -> None:
    view = Controller(new_session("square8_2p", "random", "random"))
    assert view.key_timeout is None
    for turn in (2, 3):
        view.handle_key(" ")
        while view.key_timeout is not None:
            view.tick()
        assert view.session.game.turn == turn
    view.handle_key("a")
    assert view.key_timeout is not None
    while view.session.waiting_for != "over":
        view.tick()
    assert "(random) wins" in read_screen(view)
    view.handle_key("u")
    assert view.session.waiting_for == "computer"


def test_user_can_edit_input_resign_and_quit_with_the_keyboard() -> None:
    view = Controller(new_session("square8_2p", "human", "human"))
    for key in (*"3,4 2", "backspace", "3", "enter", "r", "enter"):
        view.handle_key(key)
    assert view.session.result_text == "Seat 1 (human) resigned"
    for key in ("q", "esc"):
        view.handle_key(key)
    assert not view.session.asking_for_file
    for key in ("q", *"/nonexistent/x", "ctrl-u", "ctrl-c"):
        view.handle_key(key)
    assert (view.session.left, view.message) == (True, "Quit without saving")


def test_enter_plays_the_hinted_move() -> None:
    view = Controller(new_session("square8_2p", "human", "heuristic"))
    for key in ("enter", "enter", "h"):
        view.handle_key(key)
    hinted = view.session.hinted
    assert label_cells("square8")[hinted.split()[-1]] in view.message
    view.handle_key("enter")
    assert view.session.played[-1].text == hinted


@pytest.mark.extended
def test_line_mode_replays_a_whole_game() -> None:
    first = new_session("square8_2p", "random", "random", seed=2)
    advance_to_human(first)
    again = new_session("square8_2p", "human", "human", seed=2)
    out = io.StringIO()
    run_line_mode(again, (played.text for played in first.played), out)
    assert [played.text for played in again.played] == [played.text for played in first.played]
    assert first.result_text.replace("random", "human") in out.getvalue()


def test_line_mode_exits_at_end_of_input() -> None:
    out = io.StringIO()
    run_line_mode(
        new_session("hex8_2p", "human", "heuristic"), ["b", "l 2", "?", "h", "nonsense"], out
    )
    output = out.getvalue()
    assert "seat 1, ring_placement: Place 1-3 rings. 183 moves" in output
    assert "page 2 of 10" in output and "  21 place_ring" in output
    assert "No legal move matches 'nonsense'" in output


@pytest.mark.extended
def test_play_command_runs_with_piped_input() -> None:
    done = subprocess.run(
        [*PROGRAM, "--seats", "random,random", "--seed", "1"],
        input="",
        capture_output=True,
        text=True,
        cwd=ROOT,
        check=False,
    )
    assert (done.returncode, done.stderr) == (0, "")
    assert " won by " in done.stdout.splitlines()[-1]
