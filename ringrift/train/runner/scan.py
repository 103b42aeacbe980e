"""Find importable files in a directory, such as a data directory or the output of `learn`."""

import os
from collections.abc import Callable, Iterator
from pathlib import Path

from ringrift.base.walking import walk_files
from ringrift.train.base.artifacts import hash_in_name

_SUFFIXES = (".shard", ".safetensors", ".state")


def find_artifacts(directory: Path, on_error: Callable[[OSError], None]) -> Iterator[Path]:
    """Yield the files under `directory` that have a known suffix or a hash as their name.

    Files are selected by name so that a damaged one is reported instead of skipped.
    """
    return filter(_is_artifact, walk_files(directory, on_error))


def find_other_files(directory: Path, on_error: Callable[[OSError], None]) -> Iterator[Path]:
    """Yield the regular files that `find_artifacts` does not, which may hold recorded games.

    Data directories are left out, because their logs and databases never hold games.
    """
    files = walk_files(directory, on_error, lambda folder: not _is_data_directory(folder))
    return (path for path in files if not _is_artifact(path) and os.path.isfile(path))  # noqa: PTH113


def _is_artifact(path: Path) -> bool:
    return (
        path.name.lower().removesuffix(".gz").endswith(_SUFFIXES) or hash_in_name(path) == path.name
    )


def _is_data_directory(folder: Path) -> bool:
    return os.access(folder / "identity.json", os.F_OK) and os.access(folder / "blobs", os.F_OK)
