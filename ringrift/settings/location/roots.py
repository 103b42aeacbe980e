"""List the default data directories, including those under another shell's `XDG_DATA_HOME`.

Cron, SSH commands and services often lack the variable. Each value that has held a node is
therefore recorded as a symbolic link in the home directory, where every environment finds it.
"""

import hashlib
import os
from contextlib import suppress
from pathlib import Path

from ringrift.base.paths import list_data_roots
from ringrift.base.writing import create_directory

LINKS = ".roots"
RUNS = "learn"
"""The directory in a root that holds the runs of `ringrift learn`."""


def remember_root(data: Path) -> None:
    """Record the root of a node or a run, if it is the root that `XDG_DATA_HOME` selects."""
    root = data.parent.parent if data.parent.name == RUNS else data.parent
    # The variable is also the remedy for a read-only home, which must not prevent a start.
    with suppress(OSError, RuntimeError):
        home, *configured = list_data_roots()
        if root in configured:
            create_directory(home / LINKS)
            name = hashlib.sha256(bytes(root)).hexdigest()[:12]
            (home / LINKS / name).symlink_to(root)


def list_roots(home: Path | None = None) -> list[Path]:
    """Return this environment's roots, `XDG_DATA_HOME` first, followed by the recorded roots.

    `home` replaces this account's home directory.

    Raises:
        RuntimeError: See `list_data_roots`.
    """
    current = list_data_roots(home)
    recorded = [link.readlink() for link in _list_entries(current[0] / LINKS) if link.is_symlink()]
    return list(dict.fromkeys([*reversed(current), *recorded]))


def list_default_directories(home: Path | None = None) -> list[Path]:
    """Return the existing directories of all profiles, in the order of `list_roots`."""
    entries = (entry for root in list_roots(home) for entry in _list_entries(root))
    return list(filter(os.path.isdir, entries))


def _list_entries(directory: Path) -> list[Path]:
    try:
        return sorted(directory.iterdir())
    except OSError:  # An unusable directory is reported when it is opened.
        return []
