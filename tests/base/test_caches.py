"""The user's cache directory, and a node's spare one."""

from pathlib import Path

import pytest

from ringrift.base.caches import (
    CacheError,
    build_cache_environment,
    cache_directory,
    find_node_cache,
)


@pytest.fixture
def no_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Set HOME to a path that even root cannot create, and return the test directory."""
    (tmp_path / "file").touch()
    monkeypatch.delenv("XDG_CACHE_HOME", raising=False)
    monkeypatch.setenv("HOME", str(tmp_path / "file" / "home"))
    return tmp_path


def test_user_cache_directory_is_preferred(no_home: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(no_home / "home"))
    assert find_node_cache(no_home / "cache") == no_home / "home" / ".cache"
    monkeypatch.setenv("XDG_CACHE_HOME", "relative")
    assert cache_directory() == no_home / "home" / ".cache"
    monkeypatch.setenv("XDG_CACHE_HOME", str(no_home / "own"))
    assert cache_directory() == no_home / "own"


def test_unwritable_home_falls_back_to_the_data_directory(no_home: Path) -> None:
    environment = build_cache_environment({"A": "b"}, no_home / "cache")
    assert environment == {"A": "b", "XDG_CACHE_HOME": str(no_home / "cache")}


def test_unwritable_cache_names_the_variable(no_home: Path) -> None:
    with pytest.raises(CacheError, match="XDG_CACHE_HOME"):
        cache_directory()
    with pytest.raises(CacheError, match="XDG_CACHE_HOME"):
        find_node_cache(no_home / "no data yet" / "cache")


def test_missing_passwd_entry_falls_back_to_the_data_directory(
    no_home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def unknown(_: int) -> None:
        raise KeyError

    monkeypatch.delenv("HOME")
    monkeypatch.setattr("pwd.getpwuid", unknown)
    assert find_node_cache(no_home / "cache") == no_home / "cache"
