"""Keep the cluster on its current state format while a file exists in the data directory.

A node with a hold announces the active format as the newest that it supports. The state machine of
every release then refuses to raise the format, so the hold needs no command that an old release
could not decode.
"""

from dataclasses import dataclass
from pathlib import Path

from ringrift.base.bounded import read_bounded
from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.text import decode_text
from ringrift.cluster.state import formats
from ringrift.node.runtime.loops import LoopReporter
from ringrift.wire.reports import FormatHoldReport, shorten

POLL_INTERVAL_S = 1.0
MAX_FILE_BYTES = 1024


@dataclass(frozen=True, slots=True)
class _HoldFile:
    modified_at: float
    target: str | None


def _read_hold_file(path: Path) -> _HoldFile | None:
    """Return the hold, or None if there is none. A file that cannot be read still holds."""
    try:
        modified_at = path.lstat().st_mtime
    except FileNotFoundError:
        return None
    try:
        words = decode_text(read_bounded(path, MAX_FILE_BYTES)).split()
    except OSError:
        words = []
    return _HoldFile(modified_at, shorten(words[0]) if words else None)


class FormatHold:
    """The background loop that watches the hold file. It may name the build being installed."""

    def __init__(self, path: Path, clock: Clock, blocking: BlockingRunner) -> None:
        self._path, self._clock, self._blocking = path, clock, blocking
        self._file: _HoldFile | None = None
        self._is_known = False

    def limit_format(self, active: int) -> int:
        """Return the format to announce as supported. Until the file is checked, assume a hold."""
        return formats.NEWEST if self._is_known and self._file is None else active

    def build_report(self) -> FormatHoldReport | None:
        """Describe the hold, or return None if there is none."""
        if self._file is None:
            return None
        age_s = max(0.0, self._clock.wall_ms() / 1000 - self._file.modified_at)
        return FormatHoldReport(round(age_s, 1), formats.NEWEST, self._file.target)

    async def run(self, reporter: LoopReporter) -> None:
        """Check the file until cancelled."""
        while True:
            self._file = await self._blocking(lambda: _read_hold_file(self._path))
            self._is_known = True
            reporter.report(reason="no hold" if self._file is None else f"held by {self._path}")
            await self._clock.sleep(POLL_INTERVAL_S)
