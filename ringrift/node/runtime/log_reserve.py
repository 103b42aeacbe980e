"""Set disk space aside for the Raft log, so that a voter can commit on a full disk.

Dropping games, draining a node and removing it all need a commit. The reserve consists of many
files, because the log may lack inodes, and because other writers soon take whatever is released.
"""

import secrets
from pathlib import Path
from typing import Final

from ringrift.base.writing import atomic_write
from ringrift.settings.disk_space import get_free_disk_bytes

FILES: Final = 32
FILE_BYTES: Final = 128 << 10
MIN_FREE_BYTES: Final = 2 * FILES * FILE_BYTES
"""With less, the reserve would take back the space that it has just released."""


class LogReserve:
    """The reserve's files in `directory`. All methods block."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._files = [directory / f"{number}.reserve" for number in range(FILES)]

    def refill(self) -> None:
        """Create the missing files, unless the disk is almost full."""
        missing = [path for path in self._files if not path.exists()]
        if missing and get_free_disk_bytes(self._directory) >= MIN_FREE_BYTES:
            self._directory.mkdir(exist_ok=True)
            for path in missing:
                with atomic_write(path, durable=False) as file:
                    file.write(secrets.token_bytes(FILE_BYTES))  # Zeros may be compressed.

    def release(self, files: int = 1) -> bool:
        """Delete some files. Return False if the reserve is used up."""
        released = [path for path in self._files if path.exists()][:files]
        for path in released:
            path.unlink(missing_ok=True)
        return bool(released)

    def release_for_startup(self) -> None:
        """On a full disk, make room for the files that a node creates before it opens its log."""
        if get_free_disk_bytes(self._directory) < FILE_BYTES:
            self.release(FILES // 4)
