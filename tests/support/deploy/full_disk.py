"""A stand-in for a host's file system without free inodes."""

import errno
import os

import pytest


def refuse_new_files(patch: pytest.MonkeyPatch) -> None:
    """Make `os.open` fail if it would create a file."""
    real_open = os.open

    def open_existing(path, flags, *args, **options) -> int:
        if flags & os.O_CREAT and not os.path.lexists(path):
            raise OSError(errno.ENOSPC, "No space left on device")
        return real_open(path, flags, *args, **options)

    patch.setattr(os, "open", open_existing)
