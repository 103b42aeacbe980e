"""The Textual application, with simulated events and on a pseudo-terminal."""

import asyncio
import signal
import sys
import threading
from itertools import count as count_up

import pytest
from textual import events

from ringrift.engine.trace import load, new_start
from ringrift.engine.verify import verify_file
from ringrift.tui.draw.lines import Link, measure, to_plain
from ringrift.tui.play.app import PlayApp
from ringrift.tui.play.controller import Controller
from ringrift.tui.play.seats import choose_baseline_move
from ringrift.tui.play.session import Session
from tests.support.play import (
    ScriptedAdvisor,
    arrange,
    link_cell,
    new_session,
    plan_clicks,
    plan_keys,
)
from tests.support.tui.terminal import TIMEOUT_S, run_in_terminal

pytestmark = pytest.mark.extended
PROGRAM = (sys.executable, "-c", "from ringrift.cli.main import main; main()", "play")
BOARD_COLUMNS = 40
CLICK_TIMES_S = count_up()


async def send(app, event):
    """Post an event as the terminal driver does, and wait until it has been handled."""
    handled = asyncio.Event()
    app.post_message(event)
    app.call_later(handled.set)
    await asyncio.wait_for(handled.wait(), TIMEOUT_S)


async def wait_for(app, *texts):
    async with asyncio.timeout(TIMEOUT_S):
        while not any(text in to_plain(line) for line in app.canvas.lines for text in texts):
            await asyncio.sleep(0.005)


def use_keys(app, move):
    for key in plan_keys(app.controller, move):
        yield events.Key("escape" if key == "esc" else key, None)


def locate(app, link, columns=80):
    return next(
        (measure(line[:at]), y)
        for y, line in enumerate(app.canvas.lines)
        for at, span in enumerate(line)
        if span.link == link and measure(line[:at]) < columns
    )


def create_click(point, time_s=None, kind=events.MouseDown):
    event = kind(None, *point, 0, 0, 1, False, False, False)
    event.time = next(CLICK_TIMES_S) if time_s is None else time_s
    return event


@pytest.mark.asyncio
async def test_double_click_does_not_activate_what_its_first_click_shows():
    session = arrange("square8_2p", "movement", "00:11 53:1", "10:1 20:1 30:1", must="00")
    app = PlayApp(Controller(session))
    async with app.run_test(size=(80, 24)):
        for link in (Link("cell", "2"), Link("key", "q")):
            point = locate(app, link)
            await send(app, create_click(point, 0.0))
            await send(app, create_click(point, 0.2))
        assert "pend=line" in session.game.state
        assert session.asking_for_file and app.canvas.find_link(*point) is not None
        await send(app, create_click(locate(app, Link("key", "esc")), 1.0))
        assert not session.asking_for_file


@pytest.mark.asyncio
async def test_stack_can_be_dragged():
    session = arrange("square8_2p", "ring_placement", "00:1 53:1")
    app = PlayApp(Controller(session))
    async with app.run_test(size=(80, 24)):
        await send(app, create_click(locate(app, Link("cell", "0"))))
        await send(app, create_click(locate(app, Link("cell", "3")), kind=events.MouseUp))
    assert session.moves[:2] == ("skip_placement", "move_stack 0,0 0,3")


@pytest.mark.asyncio
async def test_whole_game_takes_two_clicks_per_move_and_three_with_a_placement(monkeypatch):
    monkeypatch.setattr("ringrift.tui.play.controller.MOVE_DELAY_S", 0.001)
    session = new_session("hex8_2p", "human", "random")
    view = Controller(session)
    app = PlayApp(view)
    clicks = set()
    async with app.run_test(size=(80, 24)):
        while session.legal:
            count = len(session.moves)
            game = session.game.copy()
            moves = [choose_baseline_move("heuristic", game, count)]
            links = plan_clicks(view, moves[0])
            if game.phase == "ring_placement":
                if game.turn % 3 == 0 and "skip_placement" in game.legal():
                    moves = ["skip_placement"]
                game.play(moves[0])
                moves.append(choose_baseline_move("heuristic", game, count))
                _, origin, *_, destination = moves[1].split()
                links = [link_cell(view, origin), link_cell(view, destination)]
                if moves[0] != "skip_placement":
                    links.insert(1, Link("move", moves[0]))
                clicks.add((moves[0].split()[0], len(links)))
            for link in links:
                if len(session.moves) < count + len(moves):  # A forced move needs no click.
                    point = locate(app, link, BOARD_COLUMNS if len(moves) == 2 else 80)
                    await send(app, create_click(point))
            await wait_for(app, "▶● 1", "GAME OVER")
            assert list(session.moves[count : count + len(moves)]) == moves
        await wait_for(app, "Seat 1 (human) wins")
    assert clicks == {("skip_placement", 2), ("place_ring", 3)}


@pytest.mark.asyncio
async def test_whole_game_is_played_with_the_keys(monkeypatch):
    monkeypatch.setattr("ringrift.tui.play.controller.MOVE_DELAY_S", 0.001)
    session = new_session("hex8_2p", "human", "random")
    app = PlayApp(Controller(session))
    async with app.run_test(size=(80, 24)):
        while session.legal:
            count = len(session.moves)
            move = choose_baseline_move("heuristic", session.game, count)
            for event in use_keys(app, move):
                await send(app, event)
            await wait_for(app, "▶● 1", "GAME OVER")
            assert session.moves[count] == move
        await wait_for(app, "Seat 1 (human) wins")


@pytest.mark.asyncio
async def test_keys_and_quitting_do_not_wait_for_the_model():
    release = threading.Event()

    class StuckAdvisor(ScriptedAdvisor):
        is_loaded = False

        def advise(self, game, strength, seed):
            release.wait()
            return super().advise(game, strength, seed)

    session = Session(new_start("hex8_2p", False), (), ("m", "human"), 1, {"m": StuckAdvisor()})
    app = PlayApp(Controller(session))
    async with app.run_test() as pilot:
        await wait_for(app, "loading")
        await pilot.press("?")
        await wait_for(app, "HOW TO WIN")
        await pilot.press("ctrl+c")
    assert session.left and not session.moves
    release.set()


@pytest.mark.parametrize("ending", ["ctrl-c", "terminate", "hang up"])
def test_saved_game_survives_the_end_of_the_terminal_session(ending, tmp_path):
    saved = tmp_path / "[game].jsonl"
    with run_in_terminal([*PROGRAM, "--seed", "1", "--seats", "human,random"], 80, 24) as terminal:
        terminal.wait_for("Place 1-3 rings")
        terminal.type("\x1b[<0;23;12M\x1b[<0;23;12m")
        terminal.wait_for("2 Place 2 rings on E5")
        terminal.type(f"2\rs {saved}\r")
        terminal.wait_for("Saved to")
        terminal.resize(50, 24)
        terminal.wait_for("too small: 50x24")
        terminal.resize(100, 30)
        terminal.type("\r")
        terminal.wait_for("turn 2|turn 3")
        if ending == "ctrl-c":
            terminal.type("\x03")
            terminal.wait_for("Save first")
            terminal.type("\x03")
        elif ending == "terminate":
            terminal.process.send_signal(signal.SIGTERM)
        else:
            terminal.hang_up()
        assert terminal.wait_for_exit() == (143 if ending == "terminate" else 0)
    assert list(tmp_path.iterdir()) == [saved]
    assert load(saved).moves == ("place_ring 0,0,0 2",)
    assert verify_file(saved, lambda _: None).differences == 0
