"""The host's lock, across reconnections and on a full disk."""

import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from ringrift.deploy.agent import lease
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.system import AgentError
from tests.support.deploy.full_disk import refuse_new_files


@pytest.fixture
def layout(tmp_path: Path) -> Layout:
    config = {"name": "a", "service": "user", "port_offset": 0, "profile": None, "env": {}}
    return Layout(config | {"install_env": {}, "install_dir": tmp_path, "data": tmp_path / "data"})


def connect(name: str, *, was_held: bool = False) -> lease.Lease:
    return lease.Lease({"id": name, "name": name}, was_held=was_held)


def lock_and_release(session: lease.Lease, layout: Layout) -> None:
    assert session.acquire(layout) is None
    session.release()


def test_reconnected_command_notices_a_takeover(layout: Layout) -> None:
    lock_and_release(connect("bob"), layout)
    with pytest.raises(AgentError, match="lost its lock to bob"):
        connect("alice", was_held=True).acquire(layout)


def test_lock_that_was_released_after_a_reconnection_is_not_lost(layout: Layout) -> None:
    watch = connect("watch", was_held=True)
    for session in (watch, connect("bob"), watch):
        lock_and_release(session, layout)


@pytest.mark.parametrize("was_deployed", [True, False])
def test_lock_works_on_a_full_disk(layout: Layout, was_deployed: bool, monkeypatch) -> None:
    if was_deployed:
        lock_and_release(connect("deploy"), layout)
    refuse_new_files(monkeypatch)
    first = connect("alice")
    assert first.acquire(layout) is None
    assert connect("bob").acquire(layout) == lease.UNKNOWN_HOLDER
    monkeypatch.setattr(lease.time, "sleep", lambda _: first.release())
    lock_and_release(connect("alice", was_held=True), layout)


@pytest.mark.skipif(sys.platform != "linux", reason="holders are found in /proc")
@pytest.mark.parametrize(
    ("name", "was_held", "waited_s"), [("bob", False, 0), ("alice", True, 120)]
)
def test_only_a_reconnected_holder_waits_for_the_lock(
    layout, monkeypatch, name, was_held, waited_s
):
    sleeps: list[float] = []
    monkeypatch.setattr(
        lease, "time", SimpleNamespace(monotonic=lambda: sum(sleeps), sleep=sleeps.append)
    )
    holder = connect("alice")
    assert lease.find_holder(layout) is None
    assert [holder.acquire(layout), holder.acquire(layout)] == [None, None]
    assert connect(name, was_held=was_held).acquire(layout) == "alice"
    assert sum(sleeps) == waited_s
    assert layout.lock.stat().st_mode & 0o077 == 0
    for _ in range(2):
        holder.release()
    assert lease.find_holder(layout) is None


def test_other_errors_are_not_mistaken_for_a_full_disk(layout: Layout) -> None:
    layout.lock.mkdir()
    with pytest.raises(IsADirectoryError):
        connect("alice").acquire(layout)
