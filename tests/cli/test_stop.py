"""`ringrift stop` stops the data directory's sentinel and nothing else."""

import io
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import psutil
import pytest

from ringrift.cli import stop
from ringrift.cli.main import exit_on_error
from ringrift.cli.shared.target import Target
from ringrift.client import node_socket_path
from ringrift.ops import node_processes
from ringrift.ops.node_processes import SENTINEL_MODULE, NodeProcesses, parse_command_line
from ringrift.ops.sentinel import sentinel_command
from tests.support import dashboard
from tests.support.cli import ringrift
from tests.support.fake_node import fake_node
from tests.support.node.process import NodeProcess
from tests.support.processes import open_process


class Terminal(io.StringIO):
    def isatty(self) -> bool:
        return True


@pytest.fixture
def data() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as folder:
        yield Path(folder)


@pytest.fixture
def sentinel(monkeypatch) -> Mock:
    """A stand-in for a sentinel process that exits when it is signaled."""
    process = Mock(pid=7)
    process.is_running = lambda: not process.terminate.called
    found = NodeProcesses([process], [])
    monkeypatch.setattr(node_processes, "find_node_processes", lambda _: found)
    return process


@pytest.mark.extended
def test_stop_ends_the_node_and_its_sentinel(data: Path) -> None:
    site = NodeProcess(data)
    with site.client, site.running(SENTINEL_MODULE):
        node = psutil.Process(site.until(lambda status: status.leader_id is not None).pid)
        supervisor = node.parent()
        (data / "other").mkdir()
        assert ringrift("stop", "--data", data / "other").returncode == 0
        assert site.status() is not None
        (data / "link").symlink_to(site.data)
        done = ringrift("stop", "--json", "--data", data / "link")
        assert json.loads(done.stdout)["was_running"], done.stderr
        assert node_processes.has_exited(node) and node_processes.has_exited(supervisor)


def test_stale_pid_in_the_lock_file_is_not_signaled(data: Path) -> None:
    command = [sys.executable, "-c", "input()", "-m", SENTINEL_MODULE, "--data", data]
    with open_process(command, stdin=subprocess.PIPE) as bystander:
        (data / "lock").write_text(f"{bystander.pid}\n")
        done = ringrift("stop", "--json", "--data", data)
        bystander.communicate(b"\n")
    assert (done.returncode, json.loads(done.stdout)["was_running"]) == (0, False)
    assert bystander.returncode == 0


def test_command_line_of_up_and_node_is_recognized() -> None:
    command = sentinel_command("laptop", Path("/srv/a b"), 0)
    assert parse_command_line(command) == (SENTINEL_MODULE, Path("/srv/a b"))
    assert parse_command_line([]) is None


def test_node_without_a_visible_sentinel_is_an_error(data: Path) -> None:
    with fake_node(node_socket_path(data)):
        assert ringrift("stop", "--data", data).returncode == 1


def test_remote_target_is_rejected(data: Path, sentinel: Mock) -> None:
    assert ringrift("stop", "--url", "https://127.0.0.1:1", "--data", data).returncode == 2
    assert "ringrift drain" in ringrift("stop", "gpu-3", "--data", data).stderr
    assert not sentinel.terminate.called


@pytest.mark.extended
def test_timeout_exits_1_without_killing(data: Path, sentinel: Mock) -> None:
    sentinel.is_running = lambda: True
    with fake_node(node_socket_path(data)):
        assert ringrift("stop", "--timeout", "1s", "--data", data).returncode == 1
    assert sentinel.terminate.called and not sentinel.kill.called


@pytest.mark.parametrize(
    ("typed", "yes", "stopped"), [("y\n", False, True), ("\n", False, False), ("", True, True)]
)
def test_losing_quorum_requires_confirmation(
    data: Path, sentinel: Mock, monkeypatch, capsys, typed: str, yes: bool, stopped: bool
) -> None:
    monkeypatch.setattr("sys.stdin", Terminal(typed))
    with fake_node(node_socket_path(data)) as node:
        node.status = dashboard.CLUSTER
        with nullcontext() if stopped else pytest.raises(SystemExit, match="2"), exit_on_error():
            stop.stop(yes=yes, target=Target(data=data))
    assert sentinel.terminate.called == stopped
    assert "loses the quorum" in capsys.readouterr().err
