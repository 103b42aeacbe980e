"""Node identity, directory locking and data directory resolution."""

import errno
import itertools
import os
from pathlib import Path

import pytest

from ringrift.settings.directory import (
    NodePaths,
    PathError,
    lock_data_directory,
    start_next_boot,
)
from ringrift.settings.location.paths import resolve_data_directory


def fake_hex(count: int) -> str:
    return "".join(itertools.islice(itertools.cycle("0123456789abcdef"), count))


def test_restart_increments_boot_and_keeps_ids(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path)
    first, second = (
        start_next_boot(paths, "box", fake_hex),
        start_next_boot(paths, "renamed", fake_hex),
    )
    assert (first.node_id, first.boot, second.boot) == ("box-012345", 1, 2)
    assert (second.node_id, second.incarnation) == (first.node_id, first.incarnation)


def test_damaged_identity_is_not_overwritten(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path)
    paths.identity.write_text('{"node_id": "box-1"}')
    with pytest.raises(PathError, match="is damaged"):
        start_next_boot(paths, "box", fake_hex)
    assert paths.identity.read_text() == '{"node_id": "box-1"}'


def test_directory_lock_is_exclusive(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path / "data")
    with lock_data_directory(paths):
        pass
    # A longer stale PID must be overwritten completely.
    paths.lock.write_text("4194304000\n")
    message = rf"a node is running in .* \(pid {os.getpid()}\)"
    with (
        lock_data_directory(paths),
        pytest.raises(PathError, match=message),
        lock_data_directory(paths),
    ):
        pass
    with lock_data_directory(paths):
        pass


def test_missing_flock_support_is_reported(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(descriptor: int, how: int) -> None:  # Lustre mounted without flock
        raise OSError(errno.ENOSYS, "Function not implemented")

    monkeypatch.setattr("fcntl.flock", fail)
    with (
        pytest.raises(PathError, match="cannot lock files"),
        lock_data_directory(NodePaths(tmp_path)),
    ):
        pass


def test_directory_creation_failure_suggests_data_flag(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with (
        pytest.raises(PathError, match="--data"),
        lock_data_directory(NodePaths(tmp_path / "file" / "data")),
    ):
        pass


def test_default_directory_is_named_after_profile() -> None:
    assert resolve_data_directory("laptop", None).parts[-2:] == ("ringrift", "laptop")
    assert resolve_data_directory("my/own.toml", None).name == "own"


def test_missing_home_suggests_data_flag(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(_: int) -> None:
        raise KeyError

    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setattr("pwd.getpwuid", fail)
    assert resolve_data_directory("laptop", Path("/d")) == Path("/d")
    for given in (None, Path("~nobody-of-this-name/d")):
        with pytest.raises(PathError, match="--data"):
            resolve_data_directory("laptop", given)


def test_overlong_socket_path_is_rejected(tmp_path: Path) -> None:
    assert resolve_data_directory("laptop", Path("/d")) == Path("/d")
    with pytest.raises(PathError, match="too long for a Unix socket"):
        resolve_data_directory("laptop", Path("/" + "x" * 100))
