"""Store one bounded log for each work item that this node has run. All I/O blocks.

job-logs/<item>.jsonl      the output of every attempt on this node
job-logs/<item>.jsonl.1    the preceding output, after rotation
job-logs/<item>.failed     an empty marker, present if any attempt failed
"""

import os
import re
import threading
from collections.abc import Container
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

from ringrift.base.writing import append_lines

MAX_FILE_BYTES: Final = 512 * 1024
"""The size at which a job's log file is rotated. One older file is kept."""
SUFFIXES: Final = (".jsonl", ".jsonl.1", ".failed")
_FILE_NAME: Final = re.compile(r"([0-9]{1,18})(\.jsonl|\.jsonl\.1|\.failed)")

# Offline self-play jobs share one log, and two attempts of an item can overlap.
_write_lock: Final = threading.Lock()


class Quota(NamedTuple):
    """Limits on the number and total size of job logs."""

    jobs: int
    bytes: int


# The quotas are separate, so that successful jobs never displace a traceback.
SUCCEEDED_QUOTA: Final = Quota(jobs=500, bytes=32 << 20)
FAILED_QUOTA: Final = Quota(jobs=500, bytes=64 << 20)


@dataclass(slots=True)
class StoredLog:
    """The total size and latest modification time of one work item's log files."""

    item: int
    bytes: int = 0
    modified_ns: int = 0
    failed: bool = False


@dataclass(frozen=True, slots=True)
class JobLogFiles:
    """A node's directory of job logs."""

    directory: Path

    def path(self, item: int) -> Path:
        """Return the path of a work item's current log file."""
        return self.directory / f"{item}.jsonl"

    def append(self, item: int, records: bytes) -> None:
        """Append complete records, rotating the file first if needed. Raises `OSError`."""
        path = self.path(item)
        with _write_lock:
            self.directory.mkdir(mode=0o700, exist_ok=True)
            with suppress(FileNotFoundError):
                if path.stat().st_size + len(records) > MAX_FILE_BYTES:
                    path.replace(f"{path}.1")
            with append_lines(path) as file:
                file.write(records)

    def mark_failed(self, item: int) -> None:
        """Keep a work item's log under the quota for failed jobs. Raises `OSError`."""
        (self.directory / f"{item}.failed").touch()

    def list_logs(self) -> list[StoredLog]:
        """Return the stored logs, newest first. Raises `OSError` if the directory is unreadable."""
        logs: dict[int, StoredLog] = {}
        with suppress(FileNotFoundError), os.scandir(self.directory) as entries:
            for entry in entries:
                if name := _FILE_NAME.fullmatch(entry.name):
                    with suppress(FileNotFoundError):
                        status = entry.stat()
                        log = logs.setdefault(int(name[1]), StoredLog(int(name[1])))
                        log.bytes += status.st_size
                        log.modified_ns = max(log.modified_ns, status.st_mtime_ns)
                        log.failed |= name[2] == ".failed"
        return sorted(logs.values(), key=lambda log: (log.modified_ns, log.item), reverse=True)

    def prune(self, running: Container[int]) -> None:
        """Delete the oldest logs that exceed the quotas, except those of running jobs."""
        logs = self.list_logs()
        for failed, quota in ((False, SUCCEEDED_QUOTA), (True, FAILED_QUOTA)):
            total_bytes = 0
            for count, log in enumerate((log for log in logs if log.failed == failed), 1):
                total_bytes += log.bytes
                if (count > quota.jobs or total_bytes > quota.bytes) and log.item not in running:
                    for suffix in SUFFIXES:
                        (self.directory / f"{log.item}{suffix}").unlink(missing_ok=True)
