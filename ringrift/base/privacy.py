"""Keep the files that ringrift writes from other accounts."""

import os
import stat
from collections.abc import Generator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

SHARED_BITS: Final = stat.S_IRWXG | stat.S_IRWXO


@contextmanager
def private_by_default() -> Generator[None]:
    """Make new files and directories private, including those of subprocesses."""
    previous = os.umask(SHARED_BITS)
    os.umask(previous | SHARED_BITS)
    try:
        yield
    finally:
        os.umask(previous)


def make_private(target: Path | int) -> None:
    """Take a regular file or directory, given by path or descriptor, away from other accounts.

    Failures are ignored: it may not exist, or be on a file system without permissions.
    """
    with suppress(OSError):
        status = os.stat(target)  # noqa: PTH116 - it may be a descriptor
        is_stored = stat.S_ISREG(status.st_mode) or stat.S_ISDIR(status.st_mode)
        if is_stored and status.st_mode & SHARED_BITS and status.st_uid == os.geteuid():
            os.chmod(target, stat.S_IMODE(status.st_mode) & ~SHARED_BITS)  # noqa: PTH101
