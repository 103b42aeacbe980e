"""Start Python subprocesses that do not depend on the working directory."""

import sys
from pathlib import Path

PYTHON = (sys.executable, "-P")
"""This interpreter. Without `-P`, `-m` and `-c` import modules from the working directory."""


def existing_cwd() -> Path:
    """Return the working directory, or the root directory if it is deleted or inaccessible."""
    try:
        directory = Path.cwd()
        (directory / "..").stat()  # Fails without search permission.
    except OSError:
        return Path("/")
    return directory
