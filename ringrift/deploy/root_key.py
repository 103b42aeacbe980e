"""Keep the root key out of version control."""

import re
from pathlib import Path
from typing import Final

from ringrift.base.subprocesses import RunError, run_command
from ringrift.base.writing import append_lines

GIT_TIMEOUT_S: Final = 30.0
_NOT_IGNORED: Final = 1
"""The exit code of `git check-ignore` inside a repository, for a file that git would add."""


def exclude_from_git(path: Path) -> Path | None:
    """Make git ignore a file that it would otherwise add, in this clone only.

    Returns:
        The exclude file that was changed, or None if nothing was needed.

    Raises:
        OSError: The exclude file cannot be written.
    """
    git = ["git", "-C", str(path.parent)]
    try:
        ignored = run_command(
            [*git, "check-ignore", "-q", "--", path.name], timeout_s=GIT_TIMEOUT_S
        )
        if ignored.returncode != _NOT_IGNORED:
            return None
        query = [*git, "rev-parse", "--git-path", "info/exclude"]
        exclude = path.parent / run_command(query, timeout_s=GIT_TIMEOUT_S).stdout.rstrip("\n")
    except RunError:  # Without git, nothing can be committed.
        return None
    exclude.parent.mkdir(exist_ok=True)
    pattern = re.sub(r"[^\w.-]", r"\\\g<0>", path.name)
    with append_lines(exclude) as file:
        file.write(f"{pattern}\n".encode())
    return exclude
