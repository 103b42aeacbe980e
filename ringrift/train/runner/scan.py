"""Find importable files in a directory, such as a data directory or the output of `learn`."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path

from ringrift.train.base.artifacts import hash_in_name

_SUFFIXES = (".shard", ".safetensors", ".state")


def find_artifacts(directory: Path, on_error: Callable[[OSError], None]) -> Iterator[Path]:
    """Yield the files under `directory` that have a known suffix or a hash as their name.

    Files are selected by name so that a damaged one is reported instead of skipped. Hidden entries
    are ignored. Symbolic links are followed, because `blobs/` may be on another disk.
    """
    visited: set[Path] = set()
    for parent, folders, names in os.walk(directory, onerror=on_error, followlinks=True):
        if (resolved := Path(parent).resolve()) in visited:
            folders.clear()
            continue
        visited.add(resolved)
        folders[:] = sorted(name for name in folders if not name.startswith("."))
        for path in (Path(parent, name) for name in sorted(names) if not name.startswith(".")):
            if path.suffix.lower() in _SUFFIXES or hash_in_name(path) == path.name:
                yield path
