"""Monitoring commands: `status`, `members`, `events` and `audit`.

ringrift status
ringrift status --all
ringrift status --json
ringrift status --url https://gpu-1:8775 --data ~/operator
ringrift members
ringrift events --follow --match model_promoted
ringrift audit --limit 20
"""

import shutil
import sys
import time
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import Parameter

from ringrift.cli.shared.options import AsJson, flag, number
from ringrift.cli.shared.output import print_json, warn
from ringrift.cli.shared.streams import exit_when_output_closes
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client, open_connection
from ringrift.present import text
from ringrift.present.events import event_matches
from ringrift.present.fleet import (
    describe_cost,
    describe_upgrade,
    format_price,
    get_upgrade_label,
    has_hosting,
)
from ringrift.present.nodes import build_display_names, format_raft_role
from ringrift.present.status_report import format_full_report, format_screen
from ringrift.present.table import format_table
from ringrift.wire.views import MemberView, StatusView

if TYPE_CHECKING:
    from ringrift.client import Client

MIN_SCREEN_COLUMNS = 60
MIN_SCREEN_LINES = 24


def status(
    *,
    show_all: Annotated[
        bool, flag("Show every problem, configuration, job, node and background loop.", "--all")
    ] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Show health, throughput, problems and work on one screen.

    The last line counts anything that did not fit.
    """
    with open_client(target) as client:
        if as_json:
            print_json(client.status())
        else:
            print_status(client, show_all=show_all)


def print_status(client: Client, *, show_all: bool = False) -> None:
    """Print the cluster's status as plain text that fits the terminal, or in full.

    Raises:
        ClientError: The node cannot be queried.
    """
    status = client.status()
    if show_all:
        lines = format_full_report(status, client.work())
    else:
        size = shutil.get_terminal_size()
        height = max(size.lines, MIN_SCREEN_LINES) - 1  # The shell's prompt takes a line.
        lines = format_screen(status, max(size.columns, MIN_SCREEN_COLUMNS), height)
    print("\n".join(lines))


def members(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """List cluster members."""
    with open_client(target) as client:
        status = client.status()
    if as_json:
        print_json(status.members)
        return
    columns = MEMBER_COLUMNS + (HOSTING_COLUMNS if has_hosting(status) else ())
    rows = (_format_member(member, status)[: len(columns)] for member in status.members)
    print("\n".join(format_table(columns, rows, right=("COST/H",))))
    totals = {
        "Cost": describe_cost(status),
        get_upgrade_label(status): " · ".join(describe_upgrade(status)),
    }
    if lines := [f"{label}: {value}" for label, value in totals.items() if value]:
        print("", *lines, sep="\n")
    if not status.voter_quorum_ok:
        print("This node has no leader, so the list may be out of date.", file=sys.stderr)


MEMBER_COLUMNS = (
    "MEMBER",
    "ROLE",
    "RAFT",
    "STATUS",
    "MODE",
    "VERSION",
    "ADDRESSES",
    "FORMAT (ACTIVE/MAX)",
    "EPHEMERAL",
    "INSTANCE",
)
HOSTING_COLUMNS = ("PROVIDER", "COST/H")


def _format_member(member: MemberView, status: StatusView) -> tuple[str, ...]:
    if not member.machine or member.left or member.revoked:
        liveness = ""
    elif member.id == status.node_id:
        liveness = "this node"
    elif any(node.id == member.id and node.restarting for node in status.nodes):
        liveness = "restarting"
    else:
        liveness = {True: "alive", False: "unreachable", None: "unknown"}[member.alive]
    mode = "quarantined" if member.quarantined else member.mode
    node = next((node for node in status.nodes if node.id == member.id), None)
    formats = f"{status.active_format}/{member.supported_format}" if member.supported_format else ""
    return (
        member.id,
        member.role,
        format_raft_role(status, member),
        liveness,
        "revoked" if member.revoked else "left" if member.left else mode,
        member.version or "",
        " ".join(member.addresses),
        f"{status.active_format}/held" if node is not None and node.format_held else formats,
        {True: "yes", False: "no", None: ""}[member.ephemeral],
        member.instance_id or "",
        "" if node is None else member.provider or text.UNKNOWN,
        "" if node is None else format_price(member.cost_per_hour),
    )


def events(
    *,
    target: Target = LOCAL_NODE,
    follow: Annotated[bool, flag("Stream new events until Ctrl-C.")] = False,
    as_json: Annotated[bool, flag("Print one JSON object per line.", "--json")] = False,
    limit: Annotated[int, number("Number of past events to show.", 1, 1000)] = 50,
    match: Annotated[str, Parameter(help="Show only events that contain all of these words.")] = "",
) -> None:
    """Show or follow events."""
    from ringrift.registry.connection.events import follow_events

    if follow:
        exit_when_output_closes()
    with open_connection(target) as connection:
        found = (
            follow_events(connection, limit, warn, match)
            if follow
            else iter(connection.connect().recent_events(limit, match=match))
        )
        for event in found:
            if not event_matches(event, match):
                continue
            if as_json:
                line = msgspec.json.encode(event).decode()
            else:
                at = text.clock(event.at, time.time())
                line = f"{at}  {event.name.lower():<22} {event.text}"
            sys.stdout.write(line + "\n")
            sys.stdout.flush()


def audit(
    *,
    target: Target = LOCAL_NODE,
    limit: Annotated[int, number("Number of recent entries to show.", 1, 1000)] = 50,
    as_json: AsJson = False,
) -> None:
    """Show the audit log of cluster changes."""
    with open_client(target) as client:
        lines = client.audit(limit)
        status = client.status()
    # A command that the leader proposed has its controller as the actor.
    names = {loop.name: loop.label for loop in status.loops} | build_display_names(status)
    if as_json:
        print_json(lines)
        return
    for line in lines:
        result = ("refused: " if line.refused else "") + line.result
        actor = names.get(line.by, line.by)
        print(f"{text.moment(line.at)}  {actor}: {result} (log #{line.index})")
