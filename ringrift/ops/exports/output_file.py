"""Write an exported file atomically, without overwriting another file by accident."""

import os
from collections.abc import Generator
from contextlib import contextmanager
from pathlib import Path
from typing import Annotated, BinaryIO

from ringrift.base.writing import atomic_write, remove_abandoned
from ringrift.cli.shared.target import fail, flag

Force = Annotated[bool, flag("Replace the output file if it exists.")]


def check_output_path(path: Path, *, force: bool) -> None:
    """Exit with code 2 if `path` must not be written."""
    try:
        if path.exists() and not path.is_file():
            fail(f"{path} is not a regular file. Choose another file name", 2)
        if not path.parent.is_dir():
            fail(f"The directory {path.parent} does not exist. Create it first", 2)
    except OSError as error:
        fail(f"Cannot write {path} ({error.strerror})", 2)
    if os.path.lexists(path) and not force:
        fail(f"{path} already exists. Choose another file name, or replace it with --force", 2)


@contextmanager
def create_output_file(path: Path, *, force: bool) -> Generator[BinaryIO]:
    """Yield a temporary file that becomes `path` only if the block succeeds. Exits on failure."""
    check_output_path(path, force=force)
    remove_abandoned(path.parent)
    # A destination that cannot be created is the user's mistake. A failure after that is not.
    exit_code = 2
    try:
        with atomic_write(path, exclusive=not force) as file:
            exit_code = 1
            yield file
    except OSError as error:
        fail(f"Cannot write {path} ({error.strerror})", exit_code)
