"""`ringrift up` with a stand-in for the sentinel: start, watch, stop in order, or say why not."""

import os
import pty
import re
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest
from in_process import ringrift

from ringrift.node.runtime.directory import NodePaths, save_profile_name

LIMIT_S = 240.0
TESTS = Path(__file__).parents[1]

UP = """
import sys
import ringrift.cli.up as up
from ringrift.cli.main import main
data, sentinel = sys.argv[1:]
up.sentinel_command = lambda profile, data, port_offset: [sys.executable, "-c", sentinel, data]
sys.argv = ["ringrift", "up", "--data", data]
main()
"""
SERVES = f"""
import pathlib, signal, sys, threading
sys.path.insert(0, {str(TESTS)!r})
from fake_node import fake_node
ended = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: ended.set())
with fake_node(pathlib.Path(sys.argv[1]) / "node.sock"):
    ended.wait()
pathlib.Path(sys.argv[1], "handed-in").touch()
"""
REFUSES = "import sys; print('ringrift: port 8770 is taken by nginx'); sys.exit(2)"
DIES = "import os, sys; print('out of luck', file=sys.stderr); os._exit(7)"
ALSO_LOGS = """
print("ringrift: identity.json is damaged")
print('{"event": "the node ended", "level": "info"}')
raise SystemExit(2)
"""
FAILS_AT_ONCE = """
print("  | PermissionError: [Errno 13] Permission denied: 'vote'")
print("  +------------------------------------")
raise SystemExit(1)
"""
TRIES_AGAIN = """
import time
print("ringrift: the disk is full; make room", flush=True)
print('{"event": "the node ended", "then": "Start(pause_s=300.0)"}', flush=True)
time.sleep(600)
"""


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # tmp_path may exceed 107 bytes
        yield Path(folder) / "data"


def start(data: Path, sentinel: str, *before: str, script: str = UP) -> "subprocess.Popen[str]":
    return subprocess.Popen(
        [*before, sys.executable, "-c", script, str(data), sentinel],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        # The suite itself may run under nohup, and an ignored signal is inherited.
        preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),
    )


def test_a_node_says_which_profile_it_took_and_keeps_it(
    data: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    started: list[list[str]] = []

    def becomes(_: str, command: list[str]) -> None:
        started.append(command)

    monkeypatch.setattr("os.execv", becomes)
    taken = ringrift("node", "--data", data).stdout
    assert re.fullmatch(r"Profile \w+: this .* cores, .*\. --profile names another\.\n", taken)
    assert ringrift("node", "--data", data, "--profile", "voter").stdout == ""
    data.mkdir()
    save_profile_name(NodePaths(data), "ephemeral")
    assert "had it before" in ringrift("node", "--data", data).stdout
    profiles = [command[command.index("--profile") + 1] for command in started]
    assert profiles == [taken.split()[1].rstrip(":"), "voter", "ephemeral"]
    assert all(command[command.index("--data") + 1] == str(data) for command in started)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_it_founds_starts_watches_and_stops_in_order(data: Path, number: signal.Signals) -> None:
    with start(data, SERVES) as process:
        assert process.stdout is not None
        assert re.search(r"Starting a node .* Profile \w+: this ", process.stdout.readline())
        assert "trains hex8_2p" in process.stdout.readline()
        process.send_signal(number)
        rest, errors = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 0, errors
    assert rest.splitlines()[-2:] == [
        "Stopping the node: its children hand in what they have.",
        "Stopped.",
    ]
    assert (data / "handed-in").exists()
    assert data.stat().st_mode & 0o077 == 0  # as the node founds it: nobody else's business


def test_an_interrupt_counts_even_where_a_shell_had_it_ignored(data: Path) -> None:
    with start(data, SERVES, "sh", "-c", "trap '' INT; exec \"$@\"", "sh") as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert "trains hex8_2p" in process.stdout.readline()
        process.send_signal(signal.SIGINT)
        rest, _ = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 0
    assert rest.endswith("Stopped.\n")


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize("lines", [1, 2])  # `up | head -1`, and `up | tee log` with Ctrl-C
def test_the_node_ends_when_the_reader_of_a_pipe_has_left(
    data: Path, lines: int, unbuffered: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONUNBUFFERED", unbuffered)
    with start(data, SERVES) as process:
        assert process.stdout is not None and process.stderr is not None
        for _ in range(lines):
            process.stdout.readline()
        process.stdout.close()
        if lines > 1:
            process.send_signal(signal.SIGINT)
        errors = process.stderr.read()
        process.wait(LIMIT_S)
    assert process.returncode == 0
    assert "Stopping the node" in errors
    assert "Traceback" not in errors and "BrokenPipe" not in errors
    assert (data / "handed-in").exists()


def test_the_node_ends_when_the_terminal_is_closed(data: Path) -> None:
    terminal, inside = pty.openpty()
    words = [sys.executable, "-c", UP, str(data), SERVES]
    with subprocess.Popen(
        words, stdin=subprocess.DEVNULL, stdout=inside, stderr=inside, start_new_session=True
    ) as process:
        os.close(inside)
        seen = b""
        while b"trains hex8_2p" not in seen:
            seen += os.read(terminal, 4096)
        os.close(terminal)
        for _ in range(3):  # the kernel and the shell both say so
            process.send_signal(signal.SIGHUP)
        process.wait(LIMIT_S)
    assert (data / "handed-in").exists()


def test_a_node_that_says_why_it_cannot_start_is_not_waited_for(data: Path) -> None:
    impatient = UP.replace("up.up(", "up.START_ERROR_GRACE_S = 0.0; up.up(")
    with start(data, TRIES_AGAIN, script=impatient) as process:
        _, errors = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 1
    assert errors.endswith("s: ringrift: the disk is full; make room.\n")


@pytest.mark.parametrize(
    ("sentinel", "code", "words"),
    [
        (ALSO_LOGS, 2, "exit status 2: ringrift: identity.json is damaged."),
        (FAILS_AT_ONCE, 1, "exit status 1: PermissionError: [Errno 13] Permission denied: 'vote'."),
        (REFUSES, 2, "The node ended with exit status 2: ringrift: port 8770 is taken by nginx."),
        (DIES, 1, "The node ended with exit status 7: out of luck."),
        ("import sys; sys.exit(1)", 1, "it said nothing"),
    ],
)
def test_a_node_that_ends_at_once_says_why(
    data: Path, sentinel: str, code: int, words: str
) -> None:
    with start(data, sentinel) as process:
        _, errors = process.communicate(timeout=LIMIT_S)
    assert process.returncode == code
    assert words in errors
    assert len(errors.splitlines()) == 1


def test_a_directory_that_cannot_be_made_is_one_sentence(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with start(tmp_path / "file" / "data", SERVES) as process:
        _, errors = process.communicate(timeout=LIMIT_S)
    assert process.returncode == 2
    assert "cannot be used" in errors and "Traceback" not in errors
