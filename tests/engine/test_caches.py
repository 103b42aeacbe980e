"""Compiled kernels have a place, whoever the user is and whatever he may write."""

import tempfile
from pathlib import Path

import pytest

from ringrift.engine.caches import (
    CacheError,
    build_cache_environment,
    cache_directory,
    temporary_cache_path,
)


@pytest.fixture
def nowhere(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A home in which nobody can make files, not even root."""
    (tmp_path / "file").touch()
    (tmp_path / "temporary").mkdir()
    monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "temporary"))
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "file" / "home"))
    return tmp_path


def test_a_user_has_caches_at_home(nowhere: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(nowhere / "home"))
    assert cache_directory(nowhere / "cache") == nowhere / "home" / ".cache"
    monkeypatch.setenv("XDG_CACHE_HOME", "relative")
    assert cache_directory() == nowhere / "home" / ".cache"
    monkeypatch.setenv("XDG_CACHE_HOME", str(nowhere / "own"))
    assert cache_directory() == nowhere / "own"


def test_a_node_without_a_home_has_them_with_its_data(nowhere: Path) -> None:
    environment = build_cache_environment({"A": "b"}, nowhere / "cache")
    assert environment == {"A": "b", "XDG_CACHE_HOME": str(nowhere / "cache")}


def test_who_has_neither_gets_a_directory_that_nobody_else_writes(nowhere: Path) -> None:
    found = cache_directory(nowhere / "no data yet" / "cache")
    assert found == temporary_cache_path() == cache_directory()
    assert found.stat().st_mode & 0o777 == 0o700
    found.chmod(0o777)
    with pytest.raises(CacheError, match="XDG_CACHE_HOME"):
        cache_directory()
    found.rmdir()
    found.symlink_to(nowhere)
    with pytest.raises(CacheError, match="XDG_CACHE_HOME"):
        cache_directory()


def test_without_a_name_in_the_list_of_users_it_is_the_same(
    nowhere: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(_: int) -> None:
        raise KeyError

    monkeypatch.delenv("HOME")
    monkeypatch.setattr("pwd.getpwuid", unknown)
    assert cache_directory(nowhere / "cache") == nowhere / "cache"
