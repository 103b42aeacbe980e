"""Read and follow the log of a node or job, across outages."""

import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from ringrift.base.errors import UserError
from ringrift.client import (
    ClientError,
    CredentialsError,
    InvalidResponseError,
    NotRunningError,
    RefusedError,
)
from ringrift.registry.connection import Warn
from ringrift.registry.connection.failover import NodeConnection
from ringrift.wire.logs import MAX_LOG_LINES, LogLevel, LogsView

POLL_INTERVAL_S = 1.0
TRANSIENT_STATUSES = (429, 502, 503, 504)


@dataclass(slots=True)
class LogSource:
    """One log, read through the API or, while the local node is stopped, from its files."""

    connection: NodeConnection
    node: str | None
    job: int | None
    level: LogLevel
    warn: Warn
    _reads_files: bool = False

    def read(self, limit: int, after: str | None = None) -> LogsView:
        """Return the last lines, or those that follow a cursor. Raises `ClientError`."""
        # A node log's cursor names the node, which a restarting node may be unable to look up.
        node = None if after is not None and self.job is None else self.node
        try:
            page = self.connection.read(
                lambda client: client.logs(
                    node, job=self.job, limit=limit, after=after, level=self.level
                )
            )
        except NotRunningError as error:
            if (page := self._read_files(limit, after)) is None:
                is_local = isinstance(self.connection.addresses[0], Path)
                if is_local and (self.node or self.job is not None):
                    raise NotRunningError(
                        f"{error} Its data directory does not contain the requested log."
                    ) from error
                raise
        else:
            self._reads_files = False
        return page

    def _read_files(self, limit: int, after: str | None) -> LogsView | None:
        """Read the log from the data directory, or return None if it is not stored there."""
        from ringrift.ops.local_logs import LocalLogs

        address = self.connection.addresses[0]
        if not isinstance(address, Path):
            return None
        files = LocalLogs(address.parent)
        try:
            page = files.read(self.node, self.job, limit, after, self.level)
        except OSError as error:
            raise UserError(
                f"Cannot read {error.filename or address.parent}: {error.strerror}", exit_code=1
            ) from error
        if page is not None and not self._reads_files:
            self._reads_files = True
            self.warn(f"the node is not responding; reading its log files in {address.parent}")
        return page


def follow_log(source: LogSource, page: LogsView) -> Iterator[LogsView]:
    """Yield the pages after `page` until the log is finished, waiting through outages."""
    is_connected = True
    is_idle = True
    while not page.finished:
        if is_idle:
            time.sleep(POLL_INTERVAL_S)
        try:
            page = source.read(MAX_LOG_LINES, page.cursor)
        except ClientError as error:
            if not _is_transient(error):
                raise
            if is_connected:
                source.warn(f"{str(error).rstrip('.')}. Waiting to reconnect.")
            is_connected = False
            is_idle = True
        else:
            is_connected = True
            is_idle = not page.lines
            yield page


def _is_transient(error: ClientError) -> bool:
    if isinstance(error, RefusedError):
        return error.status in TRANSIENT_STATUSES
    return not isinstance(error, CredentialsError | InvalidResponseError)
