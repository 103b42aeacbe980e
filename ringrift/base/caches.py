"""Locate a writable cache directory, mainly for compiled kernels.

The user's cache directory is preferred. Fallbacks are needed because a container may run without a
home directory (`docker run --user`) or with a read-only one.
"""

import os
import stat
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.base.paths import find_xdg_directory

CACHE_HOME_VARIABLE = "XDG_CACHE_HOME"


class CacheError(UserError, ValueError):
    """No usable cache directory exists. The message names the environment variable to set."""


def cache_directory(spare: Path | None = None) -> Path:
    """Return a writable cache directory.

    The user's cache directory is tried first, then `spare`, then a private temporary directory.

    Args:
        spare: Fallback directory. It need not exist yet, but its parent must.

    Raises:
        CacheError: None of the directories is usable.
    """
    for candidate in _user_cache_candidates():
        if can_write(candidate):
            return candidate
    if spare is not None and os.access(spare.parent, os.F_OK) and can_write(spare):
        return spare
    return _create_temporary_cache()


def kernel_directories() -> tuple[Path, ...]:
    """Return the writable kernel cache, plus the default cache if the default is read-only.

    Running ringrift once with sudo can leave a cache that only root can write to.
    """
    usual = cache_directory() / "ringrift" / "numba"
    return (
        (usual,) if can_write(usual) else (_create_temporary_cache() / "ringrift" / "numba", usual)
    )


def build_cache_environment(environment: Mapping[str, str], spare: Path) -> dict[str, str]:
    """Return a subprocess environment with `XDG_CACHE_HOME` set to `cache_directory(spare)`."""
    return {**environment, CACHE_HOME_VARIABLE: str(cache_directory(spare))}


def can_write(directory: Path) -> bool:
    """Return whether the current user can create files in `directory`, which need not exist."""
    while not os.access(directory, os.F_OK) and directory != directory.parent:
        directory = directory.parent
    return directory.is_dir() and os.access(directory, os.W_OK | os.X_OK)


def temporary_cache_path() -> Path:
    """Return the path of the last-resort cache in the system's temporary directory."""
    return Path(tempfile.gettempdir()) / f"ringrift-{os.getuid()}"


def _user_cache_candidates() -> Iterator[Path]:
    if configured := find_xdg_directory(CACHE_HOME_VARIABLE):
        yield configured
    try:
        yield Path.home() / ".cache"
    except RuntimeError:
        return  # HOME is unset and the user has no passwd entry


def _create_temporary_cache() -> Path:
    """Create the temporary cache. It must be private because code is loaded from it."""
    directory = temporary_cache_path()
    advice = f"Set {CACHE_HOME_VARIABLE} to a writable directory."
    try:
        directory.mkdir(0o700, exist_ok=True)
        info = directory.lstat()
    except OSError as error:
        raise CacheError(
            f"Cannot create the kernel cache {directory} ({error.strerror}). {advice}"
        ) from error
    owned = stat.S_ISDIR(info.st_mode) and info.st_uid == os.getuid()
    if not owned or stat.S_IMODE(info.st_mode) & 0o077:
        raise CacheError(
            f"Cannot use {directory} as the kernel cache: it must be a directory "
            f"that only the current user can access. {advice}"
        )
    return directory
