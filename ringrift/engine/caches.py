"""Finds a directory for what can be made anew, compiled kernels above all.

That is the user's own, unless there is none: a container may run as a user without a home
(`docker run --user`), or with one that cannot be written.
"""

import os
import stat
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

CACHE_HOME_VARIABLE = "XDG_CACHE_HOME"


class CacheError(ValueError):
    """There is no directory for caches: one sentence that says what to set."""


def cache_directory(spare: Path | None = None) -> Path:
    """The user's directory for caches, else `spare`, else one in the system's temporary directory.

    `spare` is made when it is needed, if the directory above it exists. Raises CacheError when
    nothing can be written.
    """
    for own in _own():
        if can_write(own):
            return own
    if spare is not None and os.access(spare.parent, os.F_OK) and can_write(spare):
        return spare
    return _temporary()


def kernel_directories() -> tuple[Path, ...]:
    """Return the writable kernel cache, followed by the usual one if that is read-only.

    Running ringrift once with sudo can leave a cache that only root can write to.
    """
    usual = cache_directory() / "ringrift" / "numba"
    return (usual,) if can_write(usual) else (_temporary() / "ringrift" / "numba", usual)


def build_cache_environment(environment: Mapping[str, str], spare: Path) -> dict[str, str]:
    """The environment of a child that is to have its caches where `cache_directory` says."""
    return {**environment, CACHE_HOME_VARIABLE: str(cache_directory(spare))}


def can_write(directory: Path) -> bool:
    """Whether this user can make files in a directory, which may have to be made first."""
    while not os.access(directory, os.F_OK) and directory != directory.parent:
        directory = directory.parent
    return directory.is_dir() and os.access(directory, os.W_OK | os.X_OK)


def temporary_cache_path() -> Path:
    """The directory that is left to a user who can write in no other."""
    return Path(tempfile.gettempdir()) / f"ringrift-{os.getuid()}"


def _own() -> Iterator[Path]:
    named = Path(os.environ.get(CACHE_HOME_VARIABLE, ""))
    if named.is_absolute():  # others are to be ignored, says the standard
        yield named
    try:
        yield Path.home() / ".cache"
    except RuntimeError:
        return  # neither HOME nor an entry in the list of users


def _temporary() -> Path:
    """Make that directory, for this user alone: code is loaded from it."""
    directory = temporary_cache_path()
    advice = f"set {CACHE_HOME_VARIABLE} to a directory that this user can write"
    try:
        directory.mkdir(0o700, exist_ok=True)
        found = directory.lstat()
    except OSError as error:
        raise CacheError(
            f"there is no place for compiled code: {directory} cannot be made "
            f"({error.strerror}); {advice}"
        ) from error
    ours = stat.S_ISDIR(found.st_mode) and found.st_uid == os.getuid()
    if not ours or stat.S_IMODE(found.st_mode) & 0o077:
        raise CacheError(f"{directory} is not this user's alone, so it takes no code; {advice}")
    return directory
