"""Repair file permissions that are too permissive."""

import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path

from ringrift.doctor.check import Repair


def plan_chmod(paths: Sequence[Path], forbidden: int) -> Repair | None:
    """Return a repair that clears the mode bits `forbidden`, or None if no path can be changed.

    Symbolic links and other users' files are left alone, because something else manages them.
    """
    owned = [path for path in paths if not path.is_symlink() and path.stat().st_uid == os.getuid()]

    def repair() -> Iterator[str]:
        for path in owned:
            mode = stat.S_IMODE(path.stat().st_mode)
            path.chmod(mode & ~forbidden)
            yield f"changed the mode of {path} from {mode:04o} to {mode & ~forbidden:04o}"

    return repair if owned else None
