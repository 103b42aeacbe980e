"""Keep subprocesses independent of the working directory."""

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


ENV_FILE_VARIABLE = "RINGRIFT_ENV_FILE"
"""Names a file of variables that `ringrift` loads itself, because launchd cannot."""


def existing_cwd() -> Path:
    """Return the working directory, or the root directory if it is deleted or inaccessible."""
    try:
        directory = Path.cwd()
        (directory / "..").stat()  # Fails without search permission.
    except OSError:
        return Path("/")
    return directory


def share_working_directory_imports(root: Path) -> None:
    """Make subprocesses run the package in `root`, if `-m` found it in the working directory.

    With `-P`, they would otherwise run an installed copy, which may be another version.
    """
    if root.resolve() == existing_cwd().resolve():
        entries = [str(root.resolve()), os.environ.get("PYTHONPATH", "")]
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, entries))
