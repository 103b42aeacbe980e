"""Identify the root key, and keep it out of version control."""

import re
from collections.abc import Iterable
from pathlib import Path
from typing import Final

from ringrift.base.bounded import MIB, read_bounded
from ringrift.base.subprocesses import RunError, run_command
from ringrift.base.writing import append_lines
from ringrift.wire import certificates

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


def matches_root(path: Path, roots: Iterable[str]) -> bool:
    """Return whether a file is readable and holds the key of one of these PEM certificates."""
    try:
        key = certificates.read_key(read_bounded(path, MIB)).public_key()
        return any(certificates.read_root(root.encode()).public_key() == key for root in roots)
    except OSError, certificates.CertificateError:
        return False
