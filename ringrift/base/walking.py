"""List the files below a directory."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path


def walk_files(
    directory: Path,
    on_error: Callable[[OSError], None],
    include: Callable[[Path], bool] = lambda folder: True,
    *,
    hidden: bool = False,
) -> Iterator[Path]:
    """Yield the files in the included folders, sorted by name.

    Links are followed, because a folder may be on another disk, and each folder is visited once.
    Hidden entries are ignored unless `hidden` is set.
    """
    visited: set[Path] = set()
    for parent, folders, names in os.walk(directory, onerror=on_error, followlinks=True):
        if (resolved := Path(parent).resolve()) in visited or not include(resolved):
            folders.clear()
            continue
        visited.add(resolved)
        folders[:] = sorted(name for name in folders if hidden or not name.startswith("."))
        yield from (Path(parent, it) for it in sorted(names) if hidden or not it.startswith("."))
