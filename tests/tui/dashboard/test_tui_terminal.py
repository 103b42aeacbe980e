"""Portable screenshots, JSON output, and limited or closed terminals."""

import json
import os
import pty
import re
import select
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import get_args

import pytest

from benchmarks.dashboard_speed import serve
from ringrift.cli.dashboard import tui
from ringrift.cli.main import exit_on_error
from ringrift.cli.shared.target import Target
from ringrift.tui.dashboard.screen_names import ScreenName
from ringrift.tui.dashboard.screens import SCREENS
from ringrift.tui.dashboard.svg import position_text
from tests.support.fake_node import fake_node
from tests.support.processes import open_process
from tests.support.tui.synthetic_cluster import SyntheticCluster

LIMIT_S = 240.0
IN_A_LARGE_TERMINAL = """
import fcntl, struct, sys, termios
fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 60, 200, 0, 0))
from ringrift.cli.main import main
main()
"""


def test_svg_phrases_and_braille_are_positioned_individually() -> None:
    svg = '<text class="a" x="24.4" y="20" textLength="97.6">&#160;&lt;b&#160;c⣿⣿</text>'
    parts = re.findall(r'x="([\d.]+)".*?>(.*?)<', position_text(svg))
    assert parts == [("36.6", "&lt;b\xa0c"), ("85.4", "⣿"), ("97.6", "⣿")]


@pytest.fixture(scope="module")
def data() -> Iterator[str]:
    with serve(SyntheticCluster(configs=3, generations=10, troubled=True)) as directory:
        yield str(directory)


RELEASED_JSON_FIELDS = {
    "overview": {"status", "models", "day", "recent_events"},
    "models": {"status", "models"},
    "events": {"recent_events"},
    "members": {"status"},
    "settings": {"status", "settings"},
    "health": {"status"},
    "learning": {"status", "models"},
}


@pytest.mark.extended
@pytest.mark.parametrize("screen", get_args(ScreenName))
def test_every_screen_is_available_as_json_and_text(data: str, screen: ScreenName, capsys) -> None:
    tui(target=Target(data=Path(data)), once=True, as_json=True, screen=screen)
    found = json.loads(capsys.readouterr().out)
    assert found.pop("screen") == screen
    assert found and found.keys() >= RELEASED_JSON_FIELDS.get(screen, set())
    tui(target=Target(data=Path(data)), once=True, screen=screen)
    text = capsys.readouterr().out
    assert "1 problem" in text and "Loading" not in text and "\x1b" not in text


def test_screen_names_match_the_screens() -> None:
    assert get_args(ScreenName) == (*(page.name for page in SCREENS), "members")


@pytest.mark.extended
def test_json_is_rejected_in_interactive_mode(data: str) -> None:
    with pytest.raises(SystemExit, match="2"), exit_on_error():
        tui(target=Target(data=Path(data)), as_json=True)


@pytest.mark.extended
@pytest.mark.parametrize("screen", ["overview", "nodes"])
def test_dumb_terminal_gets_a_plain_report(data: str, screen, capsys, monkeypatch) -> None:
    monkeypatch.setenv("TERM", "dumb")
    tui(target=Target(data=Path(data)), screen=screen)
    text = capsys.readouterr().out
    assert "tongs" in text and "\x1b" not in text


def capture_output(data: str, **environment: str) -> str:
    """Return what the dashboard draws on a terminal while its stderr is redirected."""
    terminal, inside = pty.openpty()
    words = [sys.executable, "-c", IN_A_LARGE_TERMINAL, "tui", "--data", data]
    overrides = ("NO_COLOR", "COLORTERM", "LINES", "COLUMNS")
    ours = {key: value for key, value in os.environ.items() if key not in overrides}
    with open_process(
        words, stdin=inside, stdout=inside, stderr=subprocess.DEVNULL, env=ours | environment
    ) as program:
        os.close(inside)  # so that reading stops when the process exits
        output, deadline = b"", time.monotonic() + LIMIT_S
        try:
            while b"move 40 of 40" not in output:  # The recent game is the last panel to load.
                assert time.monotonic() < deadline
                assert select.select([terminal], [], [], LIMIT_S)[0]
                output += os.read(terminal, 1 << 16)
        finally:
            program.kill()
    os.close(terminal)
    return output.decode(errors="ignore")


def assert_colors(text: str, colors: str) -> None:
    """Assert that the output uses only the given subset of the 16 ANSI colors."""
    codes = {
        code
        for sequence in re.findall(r"\x1b\[([\d;]*)m", text)
        for code in sequence.split(";")
        if len(code) > 1
    }
    assert codes
    assert {code[-1] for code in codes} <= set(colors)
    assert {code[:-1] for code in codes} <= {"3", "4", "9", "10"}


@pytest.mark.extended
def test_16_color_terminal_receives_only_ansi_colors(data: str) -> None:
    assert_colors(capture_output(data, TERM="xterm"), "01234567")


@pytest.mark.extended
def test_no_color_mode_uses_only_greys(data: str) -> None:
    assert_colors(capture_output(data, TERM="xterm", NO_COLOR="1"), "07")


@pytest.mark.extended
@pytest.mark.parametrize("is_idle", [False, True])
def test_dashboard_exits_if_terminal_closes(is_idle: bool) -> None:
    terminal, inside = pty.openpty()
    with tempfile.TemporaryDirectory(prefix="rr-") as data, fake_node(Path(data, "node.sock")):
        words = [sys.executable, "-c", IN_A_LARGE_TERMINAL, "tui", "--data", data]
        with open_process(
            words, stdin=inside, stdout=inside, stderr=inside, start_new_session=True
        ) as program:
            os.close(inside)
            seen = 0
            while seen < 5_000:  # the first frame is partly drawn
                seen += len(os.read(terminal, 1 << 16))
            os.write(terminal, b"4321234")
            os.read(terminal, 1 << 16)
            while is_idle and select.select([terminal], [], [], 1.5)[0]:
                os.read(terminal, 1 << 16)
            os.close(terminal)
            try:
                program.wait(LIMIT_S)
            finally:
                program.kill()
