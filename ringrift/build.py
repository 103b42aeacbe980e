"""Identify the installed build by its version and source commit.

Wheels and sdists record their commit in `COMMIT_FILE`. A checkout is queried with git. The build
hook imports this module before dependencies are installed, so it uses only the standard library.
"""

import os
from functools import cache
from pathlib import Path

from ringrift import __version__
from ringrift.base.subprocesses import RunError, run_command

PACKAGE = Path(__file__).resolve().parent
COMMIT_FILE = "COMMIT"
GIT_TIMEOUT_S = 10.0


@cache
def build_id() -> str:
    """Return the version and commit, such as `0.2.0+1a2b3c4` or `0.2.0+1a2b3c4.dirty`.

    The first call may run git, so make it before starting an event loop. Later calls return the
    same value even if the installed code has changed.
    """
    return f"{__version__}+{source_commit(PACKAGE) or 'unknown'}"


def source_commit(package: Path) -> str | None:
    """Return the abbreviated commit of a package directory, or None if it is unknown."""
    recorded = package / COMMIT_FILE
    if recorded.is_file():
        return recorded.read_text().strip() or None
    # Without this check, git would report any repository that contains the environment.
    if not (package.parent / ".git").exists():
        return None
    try:
        described = run_command(
            ["git", "describe", "--always", "--abbrev=7", "--exclude=*", "--dirty=.dirty"],
            timeout_s=GIT_TIMEOUT_S,
            env={name: value for name, value in os.environ.items() if not name.startswith("GIT_")},
            cwd=package.parent,
        )
    except RunError:
        return None
    return None if described.returncode else described.stdout.strip()
