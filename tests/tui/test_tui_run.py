"""Portable screenshots, JSON output, and limited or closed terminals."""

import codecs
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

import dashboard
import pytest
from fake_node import fake_node

from ringrift.cli.dashboard import tui
from ringrift.cli.main import replace_with_ascii
from ringrift.cli.target import Target
from ringrift.tui.frame import ScreenName
from ringrift.tui.run import DRAWN_FROM, without_leading_blanks

LIMIT_S = 240.0
FEWEST_SIGNS, QUIET_S = 12, 3.0
IN_A_LARGE_TERMINAL = """
import fcntl, struct, sys, termios
fcntl.ioctl(0, termios.TIOCSWINSZ, struct.pack("HHHH", 60, 200, 0, 0))
from ringrift.cli.main import main
main()
"""


def test_svg_text_has_no_leading_spaces() -> None:
    svg = '<text class="a" x="24.4" y="20" textLength="61" clip-path="u">&#160;&#160;1.9</text>'
    assert without_leading_blanks(svg) == (
        '<text class="a" x="48.8" y="20" textLength="36.6" clip-path="u">1.9</text>'
    )


def test_other_svg_text_is_unchanged() -> None:
    svg = '<text class="a" x="24.4" y="20" textLength="36.6" clip-path="u">a&#160;b</text>'
    assert without_leading_blanks(svg) == svg


@pytest.fixture(scope="module")
def data() -> Iterator[str]:
    with (
        tempfile.TemporaryDirectory(prefix="rr-") as data,
        fake_node(Path(data, "node.sock")) as node,
    ):
        node.status = dashboard.CLUSTER
        yield data


@pytest.mark.parametrize("screen", get_args(ScreenName))
def test_screen_data_is_available_as_json(
    data: str, screen: ScreenName, capsys: pytest.CaptureFixture[str]
) -> None:
    tui(target=Target(data=Path(data)), once=True, as_json=True, screen=screen)
    found = json.loads(capsys.readouterr().out)
    assert found.pop("screen") == screen
    assert found.keys() == set(DRAWN_FROM.get(screen, ("status",)))
    if "models" in found:
        ratings = [model["rating"]["elo"] for model in found["models"]["models"]]
        assert ratings == [model.rating.elo for model in dashboard.MODELS.models]


def test_json_is_rejected_in_interactive_mode(data: str) -> None:
    with pytest.raises(SystemExit, match="2"):
        tui(target=Target(data=Path(data)), as_json=True)


def capture_output(data: str, **environment: str) -> str:
    """Capture the dashboard's terminal output until no new characters appear for a while."""
    terminal, inside = pty.openpty()
    words = [sys.executable, "-c", IN_A_LARGE_TERMINAL, "tui", "--data", data]
    ours = {key: value for key, value in os.environ.items() if key not in ("NO_COLOR", "COLORTERM")}
    with subprocess.Popen(
        words, stdin=inside, stdout=inside, stderr=inside, env=ours | environment
    ) as program:
        os.close(inside)  # so that reading stops when the process exits
        seen, known, grew_at = "", 0, time.monotonic()
        decoder = codecs.getincrementaldecoder("utf-8")()
        while known < FEWEST_SIGNS or time.monotonic() - grew_at < QUIET_S:
            if select.select([terminal], [], [], QUIET_S)[0]:
                seen += decoder.decode(os.read(terminal, 1 << 16))
            if len(beyond_ascii(seen)) > known:
                known, grew_at = len(beyond_ascii(seen)), time.monotonic()
        program.kill()
    os.close(terminal)
    return seen


def beyond_ascii(text: str) -> list[str]:
    return sorted({letter for letter in text if not letter.isascii()})


@pytest.fixture(scope="module")
def sixteen(data: str) -> str:
    """Return the output written to a 16-colour terminal."""
    return capture_output(data, TERM="xterm")


def test_every_symbol_has_a_fallback_for_limited_terminals(sixteen: str) -> None:
    beyond = beyond_ascii(sixteen)
    plain = [replace_with_ascii(UnicodeEncodeError("ascii", sign, 0, 1, ""))[0] for sign in beyond]
    assert [sign for sign, other in zip(beyond, plain, strict=True) if other == "?"] == []


def assert_colours(text: str, colours: str) -> None:
    """Assert that the output uses only the given subset of the 16 ANSI colours."""
    codes = {
        code
        for sequence in re.findall(r"\x1b\[([\d;]*)m", text)
        for code in sequence.split(";")
        if len(code) > 1
    }
    assert codes
    assert {code[-1] for code in codes} <= set(colours)
    assert {code[:-1] for code in codes} <= {"3", "4", "9", "10"}


def test_16_colour_terminal_receives_only_ansi_colours(sixteen: str) -> None:
    assert_colours(sixteen, "01234567")


def test_no_colour_mode_uses_only_greys(data: str) -> None:
    assert_colours(capture_output(data, TERM="xterm", NO_COLOR="1"), "07")


def test_dashboard_exits_if_terminal_closes_during_rendering() -> None:
    terminal, inside = pty.openpty()
    with tempfile.TemporaryDirectory(prefix="rr-") as data, fake_node(Path(data, "node.sock")):
        words = [sys.executable, "-c", IN_A_LARGE_TERMINAL, "tui", "--data", data]
        with subprocess.Popen(
            words, stdin=inside, stdout=inside, stderr=inside, start_new_session=True
        ) as program:
            os.close(inside)
            seen = 0
            while seen < 10_000:  # the first frame is partly drawn
                seen += len(os.read(terminal, 1 << 16))
            os.write(terminal, b"4321234")
            os.read(terminal, 1 << 16)
            os.close(terminal)
            try:
                program.wait(LIMIT_S)
            finally:
                program.kill()
