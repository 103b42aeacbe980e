"""Keep subprocesses and stored paths independent of the working directory."""

import os
import sys
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path

PYTHON = (sys.executable, "-P")
"""This interpreter. Without `-P`, `-m` and `-c` import modules from the working directory."""


@contextmanager
def safe_spawning() -> Generator[None]:
    """Apply `-P` to the processes that `multiprocessing` spawns within the context."""
    previous = os.environ.get("PYTHONSAFEPATH")
    os.environ["PYTHONSAFEPATH"] = "1"
    try:
        yield
    finally:
        if not previous:
            del os.environ["PYTHONSAFEPATH"]


def absolute_path(path: Path) -> Path:
    """Expand `~` and resolve `..`, so that the result stays valid without the working directory.

    Symbolic links after the last `..` are kept.
    """
    result = Path()
    for part in path.expanduser().absolute().parts:
        result = result.resolve().parent if part == ".." else result / part
    return result


def existing_cwd() -> Path:
    """Return the working directory, or the root directory if it is deleted or inaccessible."""
    try:
        directory = Path.cwd()
        (directory / "..").stat()  # Fails without search permission.
    except OSError:
        return Path("/")
    return directory
