"""Write an exported file atomically, without overwriting another file by accident."""

import os
import secrets
import signal
import sys
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Annotated, BinaryIO

from ringrift.cli.target import fail, flag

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
    from ringrift.train.base.artifacts import fsync_descriptor, fsync_path

    check_output_path(path, force=force)
    partial = path.with_name(f".ringrift-{secrets.token_hex(6)}.partial")
    try:
        file = partial.open("xb")
    except OSError as error:
        fail(f"Cannot write {path} ({error.strerror})", 2)
    # By default, SIGTERM would skip the cleanup and leave a large hidden file.
    previous = signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))
    try:
        with file:
            yield file
            file.flush()
            fsync_descriptor(file.fileno())
        if not force:
            path.touch(exist_ok=False)  # Fails if the name was taken during the export.
        partial.replace(path)
        fsync_path(path.absolute().parent)
    except OSError as error:
        fail(f"Cannot write {path} ({error.strerror})", 1)
    finally:
        with suppress(OSError):
            partial.unlink()
        signal.signal(signal.SIGTERM, previous)
