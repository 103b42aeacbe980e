"""Rendering and input handling in full-screen mode and line mode."""

import io
import os
import pty
import re
import select
import signal
import struct
import subprocess
import sys
import termios
import time
from fcntl import ioctl
from pathlib import Path

import pytest

from ringrift.engine.verify import verify_file
from ringrift.play.board import Position, line_width, to_ansi, to_plain_text
from ringrift.play.screen import View, parse_keys, run_line_mode
from tests.support.paths import ROOT
from tests.support.play import BOARDS, advance_to_human, new_session

PROGRAM = (sys.executable, "-c", "from ringrift.cli.main import main; main()", "play")


def render_text(view: View, columns: int = 80, rows: int = 24) -> str:
    return "\n".join(map(to_plain_text, view.render(columns, rows)))


@pytest.mark.parametrize("size", [(80, 24), (200, 60), (60, 16), (300, 100)])
@pytest.mark.parametrize("config", BOARDS)
def test_frame_matches_the_screen_size(config: str, size: tuple[int, int]) -> None:
    seats = int(config[-2])
    view = View(new_session(config, "human", *["random"] * (seats - 1)))
    for key in ("", "enter", "tab", "enter", "h", "?", "x"):
        view.handle_key(key)
        for _ in range(9):
            if view.key_timeout is not None:
                view.tick()
        lines = view.render(*size)
        assert {line_width(line) for line in lines} == {size[0]}
        assert len(lines) == size[1]
        assert f"seat{'':3}" in render_text(view, *size) or view.helping


def test_small_terminal_shows_the_minimum_size() -> None:
    view = View(new_session("hex8_2p", "human", "human"))
    assert render_text(view, 50, 5) == "Terminal too small: 50x5 (minimum 60x16)"


def test_board_scrolls_to_keep_the_cursor_visible() -> None:
    view = View(new_session("hexagonal_2p", "human", "human"))
    for cell in ("-12,12,0", "0,-12,12", "12,-12,0", "0,12,-12"):
        view.cursor = cell
        assert "[+]" in render_text(view)


def test_board_is_readable_without_color() -> None:
    session = new_session("square8_2p", "human", "human")
    for line in ("3,4 2", "3,4 3,6", "0,0 1", "0,0 0,1"):
        advance_to_human(session)
        session.run_command(line)
    advance_to_human(session)
    view = View(session)
    rendered = render_text(view)
    assert "●2" in rendered and "‹○1›" in rendered and "•" in rendered and "◦" in rendered
    for line in view.render(80, 24):
        numbers = re.findall(r"\x1b\[([\d;]+)m", to_ansi(line, False))
        assert all(int(n) < 10 for found in numbers for n in found.split(";"))
    assert "\x1b[1;4;96m" in "".join(to_ansi(line, True) for line in view.render(80, 24))


def test_stack_description_lists_all_rings() -> None:
    state = new_session("square8_2p", "human", "human").game.state.replace("S=", "S=3,4:1222", 1)
    assert Position.read(state).describe("3,4") == (
        "stack of seat 2, height 4, cap 3, rings from the bottom 1222"
    )


def test_spectator_mode_pauses_between_turns() -> None:
    view = View(new_session("square8_2p", "random", "random"))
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
    assert "won by" in render_text(view)
    view.handle_key("u")
    assert view.session.waiting_for == "computer"


def test_user_can_edit_input_resign_and_quit_with_the_keyboard() -> None:
    view = View(new_session("square8_2p", "human", "human"))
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
    view = View(new_session("square8_2p", "human", "heuristic"))
    for key in ("enter", "enter", "h"):
        view.handle_key(key)
    hinted = view.session.hinted
    assert hinted and hinted in view.message
    view.handle_key("enter")
    assert view.session.played[-1].text == hinted


def test_escape_sequences_are_parsed_as_keys() -> None:
    assert parse_keys("\x1b[A\x1bOBq\r\x1b[5~\x1b[1;5C\x1b[99~é\x03") == [
        *("up", "down", "q", "enter", "pgup", "é", "ctrl-c")
    ]
    assert parse_keys("\x1b") == ["esc"]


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


class Terminal:
    """A `ringrift play` process attached to a pseudo-terminal."""

    def __init__(self, *words: str) -> None:
        self.fd, child_fd = pty.openpty()
        ioctl(child_fd, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
        self.program = subprocess.Popen(
            [*PROGRAM, *words], stdin=child_fd, stdout=child_fd, stderr=child_fd, cwd=ROOT
        )
        os.close(child_fd)
        self.seen = ""

    def read(self) -> bool:
        """Read any available output and return whether the terminal is still open."""
        if not select.select([self.fd], [], [], 0.1)[0]:
            return True
        try:
            self.seen += os.read(self.fd, 65536).decode(errors="ignore")
        except OSError:
            return False
        return True

    def expect(self, words: str) -> None:
        """Wait for the given text and discard all output up to its end."""
        deadline = time.monotonic() + 120
        while words not in self.seen:
            assert self.read() and time.monotonic() < deadline, (words, self.seen[-3000:])
        self.seen = self.seen.partition(words)[2]

    def resize(self, rows: int, columns: int) -> None:
        """Resize and send SIGWINCH explicitly, because this is not the controlling terminal."""
        ioctl(self.fd, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))
        self.program.send_signal(signal.SIGWINCH)

    def type(self, text: str) -> None:
        os.write(self.fd, text.encode())


@pytest.mark.extended
def test_play_command_runs_on_a_terminal(tmp_path: Path) -> None:
    terminal = Terminal("--seed", "1", "--seats", "human,random")
    terminal.expect("Place 1-3 rings")
    terminal.type("\r")
    terminal.expect("Choose a move")
    terminal.type("2\r")
    terminal.expect("From ")
    terminal.type("h")
    terminal.expect("Hint: move_stack")
    terminal.type("\r")
    terminal.expect("turn 3")
    terminal.expect("Place 1-3 rings, or skip")
    terminal.resize(24, 50)
    terminal.expect("too small: 50x24")
    terminal.resize(60, 200)
    terminal.expect("Place 1-3 rings, or skip")
    terminal.type("q")
    terminal.expect("Save first?")
    terminal.type(f"{tmp_path}/game.jsonl\r")
    terminal.expect("Saved to")
    while terminal.read():
        pass
    os.close(terminal.fd)
    assert terminal.program.wait(60) == 0
    report = verify_file(tmp_path / "game.jsonl", lambda _: None)
    assert (report.differences, report.games) == (0, 1)
    assert report.steps > 4
