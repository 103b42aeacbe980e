"""Write an exported file atomically, without overwriting another file by accident."""

import os
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import BinaryIO

from ringrift.base.errors import UserError
from ringrift.base.writing import atomic_write, remove_abandoned


def check_output_path(path: Path, *, force: bool) -> None:
    """Raise `UserError` if `path` must not be written."""
    try:
        if path.exists() and not path.is_file():
            raise UserError(f"{path} is not a regular file. Choose another file name")
        if not path.parent.is_dir():
            raise UserError(f"The directory {path.parent} does not exist. Create it first")
    except OSError as error:
        raise UserError(f"Cannot write {path} ({error.strerror})") from error
    if os.path.lexists(path) and not force:
        raise UserError(
            f"{path} already exists. Choose another file name, or replace it with --force"
        )


@contextmanager
def create_output_file(path: Path, *, force: bool, mode: int | None = None) -> Generator[BinaryIO]:
    """Yield a temporary file that becomes `path` only if the block succeeds."""
    remove_abandoned(path.parent)
    # A destination that cannot be created is the user's mistake. A failure after that is not.
    exit_code = 2
    try:
        with atomic_write(path, mode=mode, exclusive=not force) as file:
            exit_code = 1
            yield file
    except OSError as error:
        raise UserError(
            f"Cannot write {path} ({error.strerror}). Choose another path", exit_code
        ) from error


def choose_output_path(out: Path | None, name: str) -> Path:
    """Return `out`, or the file `name` within it if it is a directory or None."""
    out = out or Path()
    return out / name if os.path.isdir(out) else out  # noqa: PTH112 - never raises
