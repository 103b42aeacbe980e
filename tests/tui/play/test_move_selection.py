"""Selecting moves by number, text, cursor and mouse, and undoing them."""

import random

import pytest

from ringrift.engine.config import CONFIGS
from ringrift.tui.draw.lines import Link
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.move_text import build_prompt, match_moves
from ringrift.tui.play.session import Session
from tests.support.play import (
    BOARDS,
    advance_to_human,
    arrange,
    click,
    click_cell,
    list_links,
    load_recorded_games,
    move_cursor,
    new_session,
    play_by_cursor,
    play_by_mouse,
    play_by_number,
    play_by_text,
    press,
    read_screen,
    replay_with_humans,
)

INPUT_METHODS = (play_by_number, play_by_text, play_by_cursor)
MAX_MOVES_TRIED = 10


def check_input_methods(session: Session, limit: int) -> None:
    """Play a sample of moves with each input method and check that undo restores the position."""
    legal, before = session.legal, session.game.row.tobytes()
    for text in random.Random(1).sample(legal, min(limit, len(legal))):
        for method in INPUT_METHODS:
            method(Controller(session), text)
            assert session.played[-1].text == text, (method, text)
            session.run_command("u")
            assert session.game.row.tobytes() == before
            assert session.legal == legal


@pytest.mark.extended
def test_every_move_kind_works_with_every_input_method() -> None:
    """Use the first occurrence of each move kind, starting with the shortest recorded games."""
    covered: set[str] = set()
    for game in sorted(load_recorded_games(), key=lambda game: (game["n_steps"], game["id"])):
        for number, step in enumerate(game["steps"]):
            kind = " ".join(step["m"].split(" ")[: 1 + step["m"].startswith(("rec", "elim"))])
            if step["n"] > 1 and kind not in covered:
                covered.add(kind)
                check_input_methods(replay_with_humans(game, number), MAX_MOVES_TRIED)
    assert covered >= {"recovery_slide line", "recovery_slide fallback", "choose_line_option"}
    assert covered >= {"forced_elimination", "choose_territory_option", "process_line"}
    assert covered >= {"overtaking_capture", "continue_capture_segment", "skip_capture"}


def undo(view: Controller) -> None:
    view.handle_key("u")
    if view.input:  # The hexagonal board has a column U.
        view.handle_key("enter")


@pytest.mark.extended
@pytest.mark.parametrize("config", BOARDS)
def test_undo_restores_each_position_on_every_board(config: str) -> None:
    """A human cycles through the input methods against random players."""
    session = new_session(config, "human", *["random"] * (int(config[-2]) - 1))
    view, rng = Controller(session), random.Random(5)
    rows: list[bytes] = []
    for decision in range(60):
        while view.key_timeout is not None:
            view.tick()
        if session.waiting_for == "over":
            break
        rows.append(session.game.row.tobytes())
        INPUT_METHODS[decision % 3](view, rng.choice(session.legal))
        read_screen(view)
    for row in reversed(rows):
        undo(view)
        assert session.game.row.tobytes() == row
    assert session.run_command("u") == ["Nothing to undo"]
    assert session.game.row.tobytes() == new_session(config, *session.seats).game.row.tobytes()


def test_partial_text_matches_moves() -> None:
    legal = ["place_ring 1,1 1", "place_ring 1,1 2", "place_ring 1,10 1", "skip_placement"]
    assert match_moves(legal, "skip") == ["skip_placement"]
    assert match_moves(legal, "1,1") == legal[:2]
    assert match_moves(legal, "place 1,1 2") == match_moves(legal, "1,1 2") == ["place_ring 1,1 2"]
    assert match_moves(legal, "ring 1,10") == ["place_ring 1,10 1"]
    assert match_moves(legal, "2,2") == match_moves(legal, "") == match_moves(legal, "2 1,1") == []
    hexes = ["move_stack 1,1,-2 2,0,-2", "move_stack 1,1,-2 1,-3,2"]
    assert match_moves(hexes, "1,1 2,0") == hexes[:1]
    assert match_moves(hexes, "move 1,1") == hexes
    assert (
        match_moves(["process_line 1,1;2,1;3,1", "process_line 5,5;6,5;7,5"], "6,5")[0][-3:]
        == "7,5"
    )


def test_ambiguous_input_narrows_the_numbered_list() -> None:
    session = new_session("square8_2p", "human", "human")
    assert session.run_command("3,4")[:2] == ["3 moves match:", "   1 place_ring 3,4 1"]
    assert session.run_command("l 0") == ["Usage: l [PAGE], starting at page 1"]
    assert session.run_command("7") == ["Enter a number from 1 to 3"]
    assert session.run_command("2") == []
    assert session.played[-1].text == "place_ring 3,4 2"
    assert session.run_command("place") == ["No legal move matches 'place'. Type ? for help."]
    assert session.run_command("9" * 5000)[0].startswith("No legal move matches '999")


def test_selected_stack_can_be_changed() -> None:
    session = new_session("square8_2p", "human", "human")
    for line in ("0,0 1", "0,0 0,1", "7,7 1", "7,7 7,6", "5,0 1", "5,0 5,1", "skip", "7,6 7,5"):
        advance_to_human(session)
        session.run_command(line)
    advance_to_human(session)
    session.run_command("skip")
    view = Controller(session)
    for cell in ("0,1", "5,1", "5,2"):
        move_cursor(view, cell)
        view.handle_key("enter")
    assert session.played[-1].text == "move_stack 5,1 5,2"
    advance_to_human(session)
    view = Controller(session)
    move_cursor(view, "5,1")
    view.handle_key("enter")
    assert view.message == "Cannot select F7: rings cannot be placed on a marker."


@pytest.mark.parametrize(
    ("phase", "pending", "texts", "prompt"),
    [
        ("ring_placement", "-", ["place_ring 0,0 3", "skip_placement"], "Place 1-3 rings, or skip"),
        ("ring_placement", "-", ["place_ring 0,0 1"], "Place 1 ring"),
        (
            "movement",
            "-",
            ["recovery_slide x", "skip_recovery"],
            "Recover: slide a marker, or skip",
        ),
        ("line_processing", "line", [], "Pay for the line: a stack loses its top ring"),
        ("capture", "-", [], "Capture, or stop here"),
    ],
)
def test_prompt_matches_the_phase(phase: str, pending: str, texts: list[str], prompt: str) -> None:
    assert build_prompt(phase, pending, texts) == prompt


def list_decisions(config: str) -> list[Session]:
    length = new_session(config, "human").game.tables.line
    line = " ".join(f"{x}0:1" for x in range(length))
    stacks = "03:11 53:1 33:2"
    buried = "13:12 53:12"
    wall = " ".join(f"{x}{y}:2" for x in range(3) for y in range(3) if (x, y) != (1, 1))
    sessions = [
        arrange(config, "ring_placement", stacks),
        arrange(config, "movement", stacks),
        arrange(config, "capture", "01:1 11:2", must="01"),
        arrange(config, "chain_capture", "01:1 11:2", must="01"),
        arrange(config, "line_processing", stacks, f"{line} {line.replace('0:', '2:')}"),
        arrange(config, "line_processing", stacks, f"{line} {length}0:1"),
        arrange(config, "line_processing", stacks, pend="line"),
        arrange(config, "territory_processing", stacks, collapsed=wall),
        arrange(config, "territory_processing", stacks, pend="territory"),
        arrange(config, "territory_processing", buried, pend="recovery", rec=1),
        arrange(config, "forced_elimination", stacks),
        arrange(config, "movement", buried, "12:1"),
        arrange(config, "movement", buried, "00:1 10:1 21:1 30:1 40:1"),
    ]
    if config.endswith("2p"):
        sessions.append(arrange(config, "ring_placement", "11:1", p=2, swap=1))
    return sessions


@pytest.mark.extended
@pytest.mark.parametrize("config", [config.name for config in CONFIGS])
def test_every_decision_can_be_made_with_the_mouse_and_with_the_keys(config: str) -> None:
    covered = set()
    for session in list_decisions(config):
        kinds = {
            " ".join(word for word in move.split() if "," not in word): move
            for move in reversed(session.legal)
        }
        covered.update(kinds)
        for move in kinds.values():
            for method in (play_by_mouse, play_by_cursor):
                view = Controller(session)
                method(view, move)
                assert session.moves == (move,)
                assert "TURNS" in read_screen(view, 80, 40)
                undo(view)
    assert covered == {
        *(f"place_ring {count}" for count in (1, 2, 3)),
        *(f"skip_{step}" for step in ("placement", "capture", "recovery", "territory_processing")),
        *(f"recovery_slide {mode}" for mode in ("line 1", "line 2", "fallback", "stack_strike")),
        *(f"eliminate_rings_from_stack {cost}" for cost in ("line", "territory", "recovery")),
        *("move_stack", "overtaking_capture", "continue_capture_segment", "forced_elimination"),
        *("process_line", "choose_line_option 1", "choose_line_option 2"),
        "choose_territory_option",
        *(["swap_sides"] if config.endswith("2p") else []),
    }


@pytest.mark.parametrize("is_typed", [False, True])
def test_stack_moves_without_a_skip_and_is_undone_in_one_step(is_typed: bool) -> None:
    view = Controller(arrange("square8_2p", "ring_placement", "00:1 20:2 53:1"))
    if is_typed:
        play_by_text(view, "a8 e8")
    else:
        click_cell(view, "5,3", "0,0", "0,0", "4,0")
    assert view.session.moves == ("skip_placement", "overtaking_capture 0,0 2,0 4,0")
    press(view, "u")
    assert not view.session.moves


@pytest.mark.extended
def test_clicking_a_capture_target_places_no_ring() -> None:
    view = Controller(arrange("square8_2p", "ring_placement", "00:1 20:2"))
    click_cell(view, "0,0", "2,0")
    assert "land beyond it" in view.message
    click_cell(view, "2,0")
    assert "+1" in read_screen(view) and not view.session.moves


def test_marker_recovers_without_a_skip() -> None:
    view = Controller(arrange("square8_2p", "ring_placement", "13:12 53:12", "11:1"))
    click_cell(view, "1,1", "2,1", "5,3")
    assert view.session.moves == ("skip_placement", "recovery_slide fallback 1,1 2,1 5,3")


@pytest.mark.extended
@pytest.mark.parametrize("config", BOARDS)
def test_ring_button_hides_no_destination(config: str, monkeypatch) -> None:
    view = Controller(arrange(config, "ring_placement", "22:1"))
    (cell,) = view.selection.position.stacks
    move_cursor(view, cell)
    click_cell(view, cell)
    assert Link("move", f"place_ring {cell} 1") in list_links(view)
    shown = read_screen(view).count(" + ")
    monkeypatch.setattr("ringrift.tui.play.draw.screen.draw_ring_counts", lambda _: None)
    assert read_screen(view).count(" + ") == shown


def test_ring_counts_are_beside_the_cell() -> None:
    view = Controller(new_session("hex8_2p", "human", "human"))
    click_cell(view, "0,0,0")
    lines = read_screen(view).splitlines()
    row = next(at for at, line in enumerate(lines) if "{" in line)
    assert lines[row - 1].index("▸1  2  3") == lines[row].index("{") - 2


def test_clicking_an_own_stack_offers_to_move_it_without_placing() -> None:
    view = Controller(arrange("square8_2p", "ring_placement", "00:1 53:1"))
    click(view, "cell", "0")
    assert not view.session.moves
    click(view, "move", "skip_placement")
    assert "From A8: choose a destination" in read_screen(view)


@pytest.mark.parametrize(
    ("cell", "reason"),
    [
        ("1,2", "a stack of 2 must move at least 2 cells"),
        ("3,2", "straight line"),
        ("2,1", "land beyond it"),
        ("3,1", "a cap of 2 cannot capture a cap of 3"),
        ("5,1", "only one stack"),
        ("2,2", "territory blocks"),
        ("3,3", "territory is in the way"),
    ],
)
def test_illegal_destination_is_explained(cell: str, reason: str) -> None:
    view = Controller(arrange("square8_2p", "movement", "11:11 21:222 41:2", collapsed="22:1"))
    move_cursor(view, cell)
    press(view, "enter")
    assert reason in view.message
    play_by_text(view, f"1,1 {cell}")
    assert reason in view.message
    assert not view.session.moves
