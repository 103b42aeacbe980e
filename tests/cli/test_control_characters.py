"""Control characters and markup in outside text never reach the terminal as such."""

import json
import random
import sys
import tempfile
import unicodedata
from contextlib import aclosing
from pathlib import Path
from typing import get_args

import msgspec
import pytest

from ringrift.cli.main import main
from ringrift.client import AsyncClient, node_socket_path
from ringrift.tui.dashboard.app import Dashboard
from ringrift.tui.dashboard.connection import Connection
from ringrift.tui.dashboard.run import render_text
from ringrift.tui.dashboard.screen_names import ScreenName
from ringrift.wire.text import printable, sanitize_json
from tests.support.fake_node import fake_node

UNSAFE = "[/x]\x1b[2J\x1b]0;title\x07\x9b31m\r\u202e"
FREE_TEXT = {"name", "text", "reason", "error", "source", "cause", "fix", "by"}


def controls_in(text: str) -> set[str]:
    return {c for c in text if unicodedata.category(c) == "Cc" or c == "\u202e"} - {"\n"}


def taint(fields: dict[str, object]) -> dict[str, object]:
    return {
        name: UNSAFE + value if name in FREE_TEXT and isinstance(value, str) else value
        for name, value in fields.items()
    }


@pytest.fixture
def socket():
    """The socket of a node whose free-text fields all start with `UNSAFE`."""
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        path = node_socket_path(Path(folder))
        with fake_node(path) as node:
            clean = node.respond

            def answer(*request):
                status, view = clean(*request)
                return status, json.loads(msgspec.json.encode(view), object_hook=taint)

            node.respond = answer
            yield path


def test_filtering_json_equals_filtering_each_string():
    rng = random.Random(0)
    for _ in range(500):
        text = "".join(rng.choices(UNSAFE + 'nu\\"\n\0\x7f\u2066é\U0001f600', k=6))
        clean = printable(text)
        assert not controls_in(clean)
        for document in (msgspec.json.encode({text: text}), json.dumps({text: text}).encode()):
            assert msgspec.json.decode(sanitize_json(document)) == {clean: clean}


@pytest.mark.extended
@pytest.mark.asyncio
async def test_text_screens_have_no_control_characters(socket):
    async with AsyncClient(socket) as client:
        output = "".join([await render_text(client, name, 160) for name in get_args(ScreenName)])
    assert "[/x]" in output
    assert not controls_in(output)


@pytest.mark.extended
@pytest.mark.asyncio
async def test_dashboard_shows_markup_literally(socket):
    async with aclosing(Connection(socket)) as connection:
        app = Dashboard(connection)
        async with app.run_test(size=(120, 40), notifications=True) as pilot:
            await app.wait_until_loaded(60)
            await pilot.pause()
            assert "[/x]" in app.export_screenshot()
            await pilot.press(":", *"drain [/x]", "enter")
            await pilot.pause()
            assert not controls_in(app.export_screenshot())


@pytest.mark.parametrize("command", ["audit --data {data}", "profile new {file}", "status {file}"])
def test_error_replies_and_echoed_arguments_are_filtered(socket, command, capsys, monkeypatch):
    file = socket.with_name(UNSAFE.replace("/", "") + ".toml")
    arguments = [word.format(data=socket.parent, file=file) for word in command.split()]
    with monkeypatch.context() as patch:
        patch.setattr(sys, "argv", ["ringrift", *arguments])
        for stream in ("stdout", "stderr"):  # main() replaces them
            patch.setattr(sys, stream, getattr(sys, stream))
        with pytest.raises(SystemExit):
            main()
    output = "".join(capsys.readouterr())
    assert "x]" in output
    assert not controls_in(output)
