"""One id, one boot a life, one life at a time; and a directory that a socket fits in."""

import errno
import itertools
import os
from pathlib import Path

import pytest

from ringrift.node.runtime.directory import (
    NodePaths,
    PathError,
    data_directory,
    lock_data_directory,
    start_next_boot,
)


def digits(count: int) -> str:
    return "".join(itertools.islice(itertools.cycle("0123456789abcdef"), count))


def test_lives_are_counted_and_the_rest_stays(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path)
    first, second = start_next_boot(paths, "box", digits), start_next_boot(paths, "renamed", digits)
    assert (first.node_id, first.boot, second.boot) == ("box-012345", 1, 2)
    assert (second.node_id, second.incarnation) == (first.node_id, first.incarnation)


def test_a_damaged_identity_is_not_replaced_by_a_new_one(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path)
    paths.identity.write_text('{"node_id": "box-1"}')
    with pytest.raises(PathError, match="is damaged"):
        start_next_boot(paths, "box", digits)
    assert paths.identity.read_text() == '{"node_id": "box-1"}'


def test_a_directory_has_one_life_at_a_time(tmp_path: Path) -> None:
    paths = NodePaths(tmp_path / "data")
    with lock_data_directory(paths):
        pass
    # Who is named is who lives there, also when a longer number stood there before.
    paths.lock.write_text("4194304000\n")
    named = rf"a node is running in .* \(pid {os.getpid()}\)"
    with (
        lock_data_directory(paths),
        pytest.raises(PathError, match=named),
        lock_data_directory(paths),
    ):
        pass
    with lock_data_directory(paths):
        pass


def test_a_file_system_without_locks_is_not_taken_for_another_node(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(descriptor: int, how: int) -> None:  # Lustre mounted without flock
        raise OSError(errno.ENOSYS, "Function not implemented")

    monkeypatch.setattr("fcntl.flock", unknown)
    with (
        pytest.raises(PathError, match="cannot lock files"),
        lock_data_directory(NodePaths(tmp_path)),
    ):
        pass


def test_a_directory_that_cannot_be_made_is_one_sentence(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with (
        pytest.raises(PathError, match="--data"),
        lock_data_directory(NodePaths(tmp_path / "file" / "data")),
    ):
        pass


def test_the_default_directory_is_named_by_the_profile() -> None:
    assert data_directory("laptop", None).parts[-2:] == ("ringrift", "laptop")
    assert data_directory("my/own.toml", None).name == "own"


def test_a_user_without_a_home_is_told_to_name_a_directory(monkeypatch: pytest.MonkeyPatch) -> None:
    def unknown(_: int) -> None:
        raise KeyError

    monkeypatch.delenv("HOME", raising=False)
    monkeypatch.setattr("pwd.getpwuid", unknown)
    assert data_directory("laptop", Path("/d")) == Path("/d")
    for given in (None, Path("~nobody-of-this-name/d")):
        with pytest.raises(PathError, match="--data"):
            data_directory("laptop", given)


def test_a_socket_must_fit(tmp_path: Path) -> None:
    assert data_directory("laptop", Path("/d")) == Path("/d")
    with pytest.raises(PathError, match="too long for a Unix socket"):
        data_directory("laptop", Path("/" + "x" * 100))
