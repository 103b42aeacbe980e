"""Locate the user's cache directory, which holds compiled kernels and downloaded models."""

import os
from collections.abc import Mapping
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.base.paths import find_xdg_directory

CACHE_HOME_VARIABLE = "XDG_CACHE_HOME"


class CacheError(UserError, ValueError):
    """No usable cache directory exists. The message names the environment variable to set."""


def cache_directory() -> Path:
    """Return `XDG_CACHE_HOME` or `~/.cache`. Raises `CacheError` if it is not writable."""
    # Unlike `Path.home`, this does not raise for a user without a home directory.
    default = Path(os.path.expanduser("~/.cache"))  # noqa: PTH111
    directory = find_xdg_directory(CACHE_HOME_VARIABLE) or default
    # Running ringrift once with sudo can leave a subdirectory that only root can write to.
    if not directory.is_absolute() or not can_write(directory / "ringrift"):
        raise CacheError(
            f"Cannot write to the cache {directory / 'ringrift'}. Set {CACHE_HOME_VARIABLE} to a "
            "writable directory."
        )
    return directory


def find_node_cache(spare: Path) -> Path:
    """Return the user's cache directory or, for a node whose account has none, `spare`."""
    try:
        return cache_directory()
    except CacheError:
        if os.access(spare.parent, os.F_OK) and can_write(spare):
            return spare
        raise


def build_cache_environment(environment: Mapping[str, str], spare: Path) -> dict[str, str]:
    """Return a subprocess environment with `XDG_CACHE_HOME` set to `find_node_cache(spare)`."""
    return {**environment, CACHE_HOME_VARIABLE: str(find_node_cache(spare))}


def can_write(directory: Path) -> bool:
    """Return whether the current user can create files in `directory`, which need not exist."""
    while not os.access(directory, os.F_OK) and directory != directory.parent:
        directory = directory.parent
    return directory.is_dir() and os.access(directory, os.W_OK | os.X_OK)
