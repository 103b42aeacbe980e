"""Test startup, shutdown and error reporting of `ringrift up` with a stand-in sentinel."""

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

from ringrift.settings.directory import NodePaths, save_profile_name
from tests.support.cli import ringrift
from tests.support.processes import open_process

pytestmark = pytest.mark.extended

TIMEOUT_S = 240.0

UP = """
import sys
import ringrift.ops.sentinel as ops
from ringrift.cli.main import main
data, sentinel = sys.argv[1:]
ops.sentinel_command = lambda profile, data, port_offset: [sys.executable, "-c", sentinel, data]
sys.argv = ["ringrift", "up", "--data", data]
main()
"""
FAILED_WRITE = """
import ringrift.cli.up
def fail(*_):
    raise BrokenPipeError
ringrift.cli.up._watch_node = fail
"""
LATE_HANGUP = """
import signal
from ringrift.ops.sentinel import Sentinel
stop = Sentinel.stop
def hang_up_and_stop(*arguments):
    signal.raise_signal(signal.SIGHUP)
    return stop(*arguments)
Sentinel.stop = hang_up_and_stop
"""
HEALTHY_SENTINEL = """
import pathlib, signal, sys, threading
from tests.support.fake_node import fake_node
ended = threading.Event()
signal.signal(signal.SIGTERM, lambda *_: ended.set())
with fake_node(pathlib.Path(sys.argv[1]) / "node.sock"):
    ended.wait()
pathlib.Path(sys.argv[1], "stopped-cleanly").touch()
"""
PORT_IN_USE = "import sys; print('ringrift: port 8770 is taken by nginx'); sys.exit(2)"
CRASH = "import os, sys; print('out of luck', file=sys.stderr); os._exit(7)"
ERROR_THEN_LOG_RECORD = """
print("ringrift: identity.json is damaged")
print('{"event": "the node ended", "level": "info"}')
raise SystemExit(2)
"""
TRACEBACK = """
print("  | PermissionError: [Errno 13] Permission denied: 'vote'")
print("  +------------------------------------")
raise SystemExit(1)
"""
RETRYING_SENTINEL = """
import time
print("ringrift: the disk is full; make room", flush=True)
print('{"event": "the node ended", "then": "Start(pause_s=300.0)"}', flush=True)
time.sleep(600)
"""


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:  # tmp_path may exceed 107 bytes
        yield Path(folder) / "data"


def start(data: Path, sentinel: str, *before: str, script: str = UP) -> subprocess.Popen[str]:
    return subprocess.Popen(
        [*before, sys.executable, "-c", script, str(data), sentinel],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
        # The suite itself may run under nohup, and an ignored signal is inherited.
        preexec_fn=lambda: signal.signal(signal.SIGHUP, signal.SIG_DFL),
    )


def test_node_reports_and_reuses_its_profile(data: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[list[str]] = []

    def fake_execv(_: str, command: list[str]) -> None:
        started.append(command)

    monkeypatch.setattr("os.execv", fake_execv)
    output = ringrift("node", "--data", data).stdout
    assert re.fullmatch(r"Profile \w+: .*cores.*\. Use --profile to override\.\n", output)
    assert ringrift("node", "--data", data, "--profile", "voter").stdout == ""
    data.mkdir()
    save_profile_name(NodePaths(data), "ephemeral")
    assert "Profile ephemeral" in ringrift("node", "--data", data).stdout
    profiles = [command[command.index("--profile") + 1] for command in started]
    assert profiles == [output.split()[1].rstrip(":"), "voter", "ephemeral"]
    assert all(command[command.index("--data") + 1] == str(data) for command in started)


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM, signal.SIGHUP])
def test_up_starts_a_node_and_stops_it_gracefully(data: Path, number: signal.Signals) -> None:
    with start(data, HEALTHY_SENTINEL) as process:
        assert process.stdout is not None
        assert re.search(r"Starting a node .* Profile \w+: ", process.stdout.readline())
        assert "training hex8_2p" in process.stdout.readline()
        process.send_signal(number)
        rest, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 0, errors
    assert rest.splitlines()[-2:] == [
        "Stopping the node; running jobs are saving their results.",
        "Stopped.",
    ]
    assert (data / "stopped-cleanly").exists()
    assert data.stat().st_mode & 0o077 == 0  # The directory is private to its owner.


def test_sigint_works_even_if_the_shell_ignored_it(data: Path) -> None:
    with start(data, HEALTHY_SENTINEL, "sh", "-c", "trap '' INT; exec \"$@\"", "sh") as process:
        assert process.stdout is not None
        process.stdout.readline()
        assert "training hex8_2p" in process.stdout.readline()
        process.send_signal(signal.SIGINT)
        rest, _ = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 0
    assert rest.endswith("Stopped.\n")


@pytest.mark.parametrize("unbuffered", ["", "1"])
@pytest.mark.parametrize("lines", [1, 2])  # `up | head -1`, and `up | tee log` with Ctrl-C
def test_node_stops_when_the_output_pipe_closes(
    data: Path, lines: int, unbuffered: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("PYTHONUNBUFFERED", unbuffered)
    with start(data, HEALTHY_SENTINEL) as process:
        assert process.stdout is not None and process.stderr is not None
        for _ in range(lines):
            process.stdout.readline()
        process.stdout.close()
        if lines > 1:
            process.send_signal(signal.SIGINT)
        errors = process.stderr.read()
        process.wait(TIMEOUT_S)
    assert process.returncode == 0
    assert "Stopping the node" in errors
    assert "Traceback" not in errors and "BrokenPipe" not in errors
    assert (data / "stopped-cleanly").exists()


def test_node_stops_when_the_terminal_closes(data: Path) -> None:
    terminal, inside = pty.openpty()
    argv = [sys.executable, "-c", UP, str(data), HEALTHY_SENTINEL]
    with open_process(
        argv, stdin=subprocess.DEVNULL, stdout=inside, stderr=inside, start_new_session=True
    ) as process:
        os.close(inside)
        seen = b""
        while b"training hex8_2p" not in seen:
            seen += os.read(terminal, 4096)
        os.close(terminal)
        for _ in range(3):  # Both the kernel and the shell send SIGHUP.
            process.send_signal(signal.SIGHUP)
        process.wait(TIMEOUT_S)
    assert (data / "stopped-cleanly").exists()


def test_hangup_after_a_failed_write_does_not_abort_the_shutdown(data: Path) -> None:
    with start(data, HEALTHY_SENTINEL, script=LATE_HANGUP + FAILED_WRITE + UP) as process:
        process.communicate(timeout=TIMEOUT_S)
    assert (data / "stopped-cleanly").exists()


def test_startup_error_shortens_the_startup_timeout(data: Path) -> None:
    script = UP.replace("\nmain()", "\nops.START_ERROR_GRACE_S = 0.0\nmain()")
    with start(data, RETRYING_SENTINEL, script=script) as process:
        _, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 1
    assert errors.endswith("s: ringrift: the disk is full; make room.\n")


@pytest.mark.parametrize(
    ("sentinel", "code", "expected"),
    [
        (ERROR_THEN_LOG_RECORD, 2, "code 2: ringrift: identity.json is damaged."),
        (TRACEBACK, 1, "code 1: PermissionError: [Errno 13] Permission denied: 'vote'."),
        (PORT_IN_USE, 2, "The node exited with code 2: ringrift: port 8770 is taken by nginx."),
        (CRASH, 1, "The node exited with code 7: out of luck."),
        ("import sys; sys.exit(1)", 1, "no output"),
    ],
)
def test_early_exit_reports_the_last_log_message(
    data: Path, sentinel: str, code: int, expected: str
) -> None:
    with start(data, sentinel) as process:
        _, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == code
    assert expected in errors
    assert len(errors.splitlines()) == 1


def test_unusable_data_directory_is_reported(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with start(tmp_path / "file" / "data", HEALTHY_SENTINEL) as process:
        _, errors = process.communicate(timeout=TIMEOUT_S)
    assert process.returncode == 2
    assert "data directory" in errors and "Traceback" not in errors
