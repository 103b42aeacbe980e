"""The `logs` command.

ringrift logs gpu-3 --follow --level warning
ringrift logs --job 9
"""

import sys
from contextlib import suppress
from typing import Annotated

import msgspec
from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import flag, number, parse_work_id
from ringrift.cli.shared.output import warn
from ringrift.cli.shared.streams import exit_when_output_closes
from ringrift.cli.shared.submit import INVALID_REQUEST_STATUSES, resolve_node_id
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_connection
from ringrift.settings.location.locate import Need
from ringrift.wire.logs import MAX_LOG_LINES, LogLevel, LogsView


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
    """Show or follow the log of any node or job.

    Requires the node's Unix socket or the operator role. If the local node is stopped, reads its
    log files. With --job, --follow ends when the work item has finished.
    """
    from ringrift.client import ClientError, RefusedError
    from ringrift.ops.logs import LogSource, follow_log

    item = None if job is None else 0 if job == "0" else parse_work_id(job)
    with open_connection(target, Need.ACCESS) as connection:
        client = connection.connect()
        if isinstance(client.address, str):
            raise UserError(
                "Logs are not served on the read-only HTTP port. Omit --url on the node's machine, "
                "or use https://HOST:8775 with an operator's credentials"
            )
        if node is not None:
            with suppress(ClientError):  # The logs are available even if the status is not.
                node = resolve_node_id(client.status(), node)
        source = LogSource(connection, node, item, level, warn)
        try:
            page = source.read(lines)
        except RefusedError as error:
            raise UserError(
                str(error), 2 if error.status in INVALID_REQUEST_STATUSES else 1
            ) from error
        _print_page(page, as_json=as_json)
        if follow:
            exit_when_output_closes()
            for later in follow_log(source, page):
                _print_page(later, as_json=as_json)
        elif not page.lines:
            subject = f"node {page.node}" if item is None else f"work item #{item}"
            severity = "" if level == "debug" else f" at level {level} or above"
            print(f"The log of {subject} has no lines{severity}.", file=sys.stderr)


def _print_page(page: LogsView, *, as_json: bool) -> None:
    from ringrift.settings.logs.records import format_line, supports_color

    color = supports_color(sys.stdout)
    for line in page.lines:
        if as_json:
            fields = {"node": page.node, "job": page.job, **msgspec.structs.asdict(line)}
            print(msgspec.json.encode(fields).decode())
        else:
            print(format_line(line, color=color))
    sys.stdout.flush()
