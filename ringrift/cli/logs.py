"""The `logs` command."""

import sys
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import Parameter

from ringrift.cli.closed_output import exit_when_output_closes
from ringrift.cli.identifiers import parse_work_id, resolve_node_id
from ringrift.cli.shared.target import LOCAL_NODE, Target, fail, flag, number, open_connection, warn
from ringrift.wire.logs import MAX_LOG_LINES, LogLevel, LogsView

if TYPE_CHECKING:
    from ringrift.client import ClientError
    from ringrift.connection.failover import NodeConnection

POLL_INTERVAL_S = 1.0
TRANSIENT_STATUSES = (429, 502, 503, 504)


def logs(
    node: Annotated[
        str | None,
        Parameter(
            help="Name or ID of any node. Default: the connected node or, with --job, the node of "
            "the latest attempt."
        ),
    ] = None,
    /,
    *,
    job: Annotated[
        str | None,
        Parameter(help="Show a work item's log, such as 9 or '#9'. Job 0 is offline self-play."),
    ] = None,
    follow: Annotated[
        bool,
        Parameter(
            name=("--follow", "-f"),
            negative="",
            help="Print new lines until Ctrl-C, or until the work item has finished.",
        ),
    ] = False,
    lines: Annotated[int, number("Number of past lines to show.", 1, MAX_LOG_LINES)] = 100,
    level: Annotated[LogLevel, Parameter(help="Lowest severity to show.")] = "debug",
    as_json: Annotated[bool, flag("Print one JSON object per line.", "--json")] = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Print the last lines of a node log or job log."""
    from ringrift.client import ClientError, RefusedError

    item = None if job is None else 0 if job == "0" else parse_work_id(job)
    with open_connection(target) as connection:
        client = connection.connect()
        if isinstance(client.address, str):
            fail(
                "Logs are not served on the read-only HTTP port. Omit --url on the node's machine, "
                "or use https://HOST:8775 with an operator's credentials",
                2,
            )
        if node is not None:
            with suppress(ClientError):  # The logs are available even if the status is not.
                node = resolve_node_id(client.status(), node)
        source = LogSource(connection, node, item, level)
        try:
            page = source.read(lines)
        except RefusedError as error:
            fail(str(error), 2 if error.status in (400, 404) else 1)
        _print_page(page, as_json=as_json)
        if follow:
            exit_when_output_closes()
            for later in follow_log(source, page):
                _print_page(later, as_json=as_json)
        elif not page.lines:
            subject = f"node {page.node}" if item is None else f"work item #{item}"
            severity = "" if level == "debug" else f" at level {level} or above"
            print(f"The log of {subject} has no lines{severity}.", file=sys.stderr)


@dataclass(slots=True)
class LogSource:
    """One log, read through the API or, while the local node is stopped, from its files."""

    connection: "NodeConnection"
    node: str | None
    job: int | None
    level: LogLevel
    _reads_files: bool = False

    def read(self, limit: int, after: str | None = None) -> LogsView:
        """Return the last lines, or those that follow a cursor. Raises `ClientError`."""
        from ringrift.client import NotRunningError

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
            fail(f"Cannot read {error.filename or address.parent}: {error.strerror}", 1)
        if page is not None and not self._reads_files:
            self._reads_files = True
            warn(f"the node is not responding; reading its log files in {address.parent}")
        return page


def follow_log(source: LogSource, page: LogsView) -> Iterator[LogsView]:
    """Yield the pages after `page` until the log is finished, waiting through outages."""
    from ringrift.client import ClientError

    is_connected, is_idle = True, True
    while not page.finished:
        if is_idle:
            time.sleep(POLL_INTERVAL_S)
        try:
            page = source.read(MAX_LOG_LINES, page.cursor)
        except ClientError as error:
            if not _is_transient(error):
                raise
            if is_connected:
                warn(f"{str(error).rstrip('.')}. Waiting to reconnect.")
            is_connected, is_idle = False, True
        else:
            is_connected, is_idle = True, not page.lines
            yield page


def _is_transient(error: "ClientError") -> bool:
    from ringrift.client import CredentialsError, InvalidResponseError, RefusedError

    if isinstance(error, RefusedError):
        return error.status in TRANSIENT_STATUSES
    return not isinstance(error, CredentialsError | InvalidResponseError)


def _print_page(page: LogsView, *, as_json: bool) -> None:
    from ringrift.node.runtime.log_records import format_line, supports_color

    color = supports_color(sys.stdout)
    for line in page.lines:
        if as_json:
            fields = {"node": page.node, "job": page.job, **msgspec.structs.asdict(line)}
            print(msgspec.json.encode(fields).decode())
        else:
            print(format_line(line, color=color))
    sys.stdout.flush()
