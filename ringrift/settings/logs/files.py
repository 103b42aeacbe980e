"""Limit the size of log files, and recreate log files that were deleted."""

import logging
import logging.handlers
import os
import sys
from contextlib import suppress
from io import TextIOWrapper
from pathlib import Path

from ringrift.base.lock import is_open_at
from ringrift.base.writing import append_lines

FILE_BYTES = 5_000_000
FILES_KEPT = 4
OUTPUT_LOG = "up.log"


class LogFileHandler(logging.handlers.RotatingFileHandler):
    """Rotate a log file by size, and reopen it if another program deletes or renames it."""

    def __init__(self, path: Path, max_bytes: int = FILE_BYTES) -> None:
        super().__init__(path, maxBytes=max_bytes, backupCount=FILES_KEPT, encoding="utf-8")

    def _open(self) -> TextIOWrapper:
        # A full disk must not keep the node from starting.
        with suppress(OSError), append_lines(Path(self.baseFilename)):
            pass
        return super()._open()

    def emit(self, record: logging.LogRecord) -> None:
        # If the whole directory was moved, reopening fails and the record goes to the moved file.
        with suppress(OSError):
            if self.stream and not is_open_at(self.stream.fileno(), Path(self.baseFilename)):
                previous, self.stream = self.stream, self._open()
                previous.close()
        super().emit(record)

    def handleError(self, record: logging.LogRecord) -> None:  # noqa: N802 - an override
        # A full or unwritable disk is reported as a health problem, not once for every record.
        if not isinstance(sys.exception(), OSError):
            super().handleError(record)


class OutputLog:
    """The file that receives the standard output and error of a node started by `ringrift up`.

    The sentinel and the node both append to it, so rotation copies and truncates it. Output that
    was redirected anywhere else is left alone.
    """

    def __init__(
        self, path: Path, descriptors: tuple[int, ...] = (1, 2), max_bytes: int = FILE_BYTES
    ) -> None:
        self._path, self._max_bytes = path, max_bytes
        self._descriptors: list[int] = []
        for descriptor in descriptors:
            with suppress(OSError):
                if is_open_at(descriptor, path):
                    self._descriptors.append(descriptor)

    def reopen(self) -> None:
        """Redirect output to a new log file if the file was deleted or renamed (blocking I/O)."""
        with suppress(OSError):  # The previous file remains usable.
            for descriptor in self._descriptors:
                if not is_open_at(descriptor, self._path):
                    with self._path.open("ab") as file:
                        os.dup2(file.fileno(), descriptor)

    def rotate(self) -> None:
        """Reopen the log file and rotate it if it exceeds the size limit (blocking I/O).

        Rotation moves the newest content to `NAME.1`.
        """
        self.reopen()
        with suppress(OSError):
            if self._descriptors and self._path.stat().st_size > self._max_bytes:
                with self._path.open("r+b") as file:
                    file.seek(-self._max_bytes, os.SEEK_END)
                    newest = file.read()
                    file.truncate(0)
                Path(f"{self._path}.1").write_bytes(newest)
