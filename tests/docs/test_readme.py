"""Run the commands in the README.

`make` only prints its recipes, because they create the environment that this test runs in.
test_tutorial.py runs `ringrift up`. The cluster commands need a network of their own, so
tests/integration/test_first_day.py runs them.
"""

import socket
import subprocess
import sys
from contextlib import chdir

import httpx
import pytest

from tests.support.cli import ringrift
from tests.support.manual import ROOT, read_readme_commands
from tests.support.processes import open_process
from tests.support.waiting import DEADLINE_S, wait_until

COMMANDS = read_readme_commands()
PROGRAM = (sys.executable, "-c", "from ringrift.cli.main import main; main()")


def test_every_command_is_run():
    first_day = ["doctor", "node", "init", "join", "tui"]
    assert list(COMMANDS) == ["up", "test", *first_day, "play", "models", "serve"]


@pytest.mark.parametrize(("target", "recipe"), [("up", "ringrift up"), ("test", "-m pytest")])
def test_make_target_has_its_recipe(target, recipe):
    command = [*COMMANDS[target], "--dry-run", "TORCH="]
    assert recipe in subprocess.check_output(command, cwd=ROOT, text=True)


@pytest.mark.extended
def test_model_is_exported(tmp_path):
    with chdir(tmp_path):
        assert ringrift(*COMMANDS["models"][1:]).returncode == 0
    assert [path.suffix for path in tmp_path.iterdir()] == [".safetensors"]


@pytest.mark.extended
def test_model_replies_to_a_move(tmp_path):
    command = [*PROGRAM, *COMMANDS["play"][1:]]
    moves = "1\n1\n1\n1\nq\n"
    output = subprocess.check_output(command, input=moves, cwd=tmp_path, text=True)
    assert "seat 2: " in output


@pytest.mark.slow  # The server loads all twelve models.
def test_server_starts_and_stops(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as unused:
        port = unused.getsockname()[1]
    arguments = [str(port) if word == "8001" else word for word in COMMANDS["serve"][1:]]
    assert str(port) in arguments

    def is_healthy() -> bool:
        assert server.poll() is None
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)) != 0:
                return False
        url = f"http://127.0.0.1:{port}/health"
        return httpx.get(url, timeout=DEADLINE_S, trust_env=False).is_success

    command = [*PROGRAM, *arguments, "--workers", "1"]
    with open_process(command, cwd=tmp_path) as server:
        try:
            wait_until(is_healthy)
        finally:
            server.terminate()
    assert server.returncode == 0
