"""The sd_notify protocol, against a socket that stands in for systemd."""

import signal
import socket
import tempfile
from collections.abc import Iterator
from pathlib import Path

import psutil
import pytest

from ringrift.node.lifecycle import notify
from tests.support.node.process import NodeProcess
from tests.support.waiting import DEADLINE_S


@pytest.fixture
def directory() -> Iterator[Path]:
    with tempfile.TemporaryDirectory(prefix="rr-") as name:
        yield Path(name)


@pytest.fixture
def manager(directory: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[socket.socket]:
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as receiver:
        receiver.bind(str(directory / "notify"))
        receiver.settimeout(DEADLINE_S)
        monkeypatch.setenv("NOTIFY_SOCKET", receiver.getsockname())
        monkeypatch.setenv("WATCHDOG_USEC", "600000")
        yield receiver


def receive_until(manager: socket.socket, expected: str) -> list[str]:
    lines: list[str] = []
    while expected not in lines:
        lines += manager.recv(4096).decode().splitlines()
    return lines


@pytest.mark.extended
def test_sentinel_reports_its_lifecycle(directory: Path, manager: socket.socket) -> None:
    site = NodeProcess(directory)
    site.profile.write_text("[worker]\nkinds = []\n")
    with site.client, site.running("ringrift.node.lifecycle.sentinel") as sentinel:
        receive_until(manager, "READY=1")
        environment = psutil.Process(site.client.status().pid).environ()
        assert not environment.keys() & set(notify.VARIABLES)
        receive_until(manager, "WATCHDOG=1")
        sentinel.terminate()
        assert receive_until(manager, "STOPPING=1")[-1] == "EXTEND_TIMEOUT_USEC=90000000"
        assert sentinel.wait(DEADLINE_S) == 0


@pytest.mark.extended
def test_long_wait_becomes_ready_and_feeds_the_watchdog(manager: socket.socket) -> None:
    with notify.keep_service_alive("Waiting\nREADY=0"):
        lines = receive_until(manager, "WATCHDOG=1")
    assert lines == ["STATUS=Waiting READY=0", "READY=1", "WATCHDOG=1"]


def test_immediate_failure_is_not_reported_as_ready(
    manager: socket.socket, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("WATCHDOG_USEC")
    with pytest.raises(SystemExit), notify.keep_service_alive("Waiting"):
        raise SystemExit(2)
    notify.Notifier({"NOTIFY_SOCKET": manager.getsockname()}).ping()
    assert "READY=1" not in receive_until(manager, "WATCHDOG=1")


def test_missing_socket_warns_once(directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
    notifier = notify.Notifier({"NOTIFY_SOCKET": str(directory / "missing")})
    notifier.ping()
    notifier.ping()
    assert capsys.readouterr().err.count("NOTIFY_SOCKET") == 1


@pytest.fixture
def default_sighup() -> Iterator[None]:
    """Undo `nohup`, whose ignored SIGHUP the sentinel would inherit and respect."""
    previous = signal.signal(signal.SIGHUP, signal.SIG_DFL)
    yield
    signal.signal(signal.SIGHUP, previous)


@pytest.mark.extended
@pytest.mark.usefixtures("default_sighup")
def test_sighup_stops_the_node_before_the_sentinel(directory: Path, manager: socket.socket) -> None:
    site = NodeProcess(directory)
    site.profile.write_text("[worker]\nkinds = []\n")
    with site.client, site.running("ringrift.node.lifecycle.sentinel") as sentinel:
        receive_until(manager, "READY=1")
        node = site.client.status().pid
        sentinel.send_signal(signal.SIGHUP)
        assert sentinel.wait(DEADLINE_S) == 0
        assert not psutil.pid_exists(node)
