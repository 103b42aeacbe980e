"""Monitoring commands: `status`, `members`, `events` and `audit`."""

import sys
import time
from collections.abc import Iterator
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import Parameter
from rich.cells import cell_len

from ringrift.cli.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    flag,
    number,
    open_client,
    print_json,
)
from ringrift.tui import text
from ringrift.tui.columns import clip
from ringrift.tui.rows import matching
from ringrift.wire.text import printable
from ringrift.wire.views import EventView, MemberView, StatusView

if TYPE_CHECKING:
    from ringrift.client import Client


def status(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """Show pipeline stages, work, game configurations, nodes and background loops."""
    from ringrift.tui.run import once

    with open_client(target) as client:
        if as_json:
            print_json(client.status())
        else:
            sys.stdout.write(once(client, "overview"))


def members(*, target: Target = LOCAL_NODE, as_json: AsJson = False) -> None:
    """List the cluster's nodes and users, with their roles and Raft status."""
    with open_client(target) as client:
        status = client.status()
    if as_json:
        print_json(status.members)
        return
    lines = [MEMBER_COLUMNS, *(_format_member(member, status) for member in status.members)]
    widths = [max(map(cell_len, column)) for column in zip(*lines, strict=True)]
    for line in lines:
        padded = (clip(text, width) for text, width in zip(line, widths, strict=True))
        print("  ".join(padded).rstrip())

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


def _format_member(member: MemberView, status: StatusView) -> tuple[str, ...]:
    vote = "leader" if member.id == status.leader_id else "voter" if member.votes else ""
    if not member.machine or member.left or member.revoked:
        liveness = ""
    elif member.id == status.node_id:
        liveness = "this node"
    elif any(node.id == member.id and node.restarting for node in status.nodes):
        liveness = "restarting"
    else:
        liveness = {True: "alive", False: "unreachable", None: "unknown"}[member.alive]
    cells = (
        member.id,
        member.role,
        vote,
        liveness,
        "revoked" if member.revoked else "left" if member.left else member.mode,
        member.version or "",
        " ".join(member.addresses),
        f"{status.active_format}/{member.supported_format}" if member.supported_format else "",
        {True: "yes", False: "no", None: ""}[member.ephemeral],
        member.instance_id or "",
    )
    return tuple(map(printable, cells))


RECONNECT_INTERVAL_S = 1.0
MAX_CATCH_UP_EVENTS = 1000


def events(
    *,
    target: Target = LOCAL_NODE,
    follow: Annotated[bool, flag("Stream new events until Ctrl-C.")] = False,
    as_json: Annotated[bool, flag("Print one JSON object per line.", "--json")] = False,
    limit: Annotated[int, number("Number of past events to show.", 1, 1000)] = 50,
    match: Annotated[str, Parameter(help="Show only events that contain all of these words.")] = "",
) -> None:
    """Show recent events, oldest first."""
    with open_client(target) as client:
        found = (
            follow_events(client, limit, match)
            if follow
            else iter(client.recent_events(limit, match=match))
        )
        for event in found:
            if not matching(event, match):
                continue
            if as_json:
                line = msgspec.json.encode(event).decode()
            else:
                line = f"{text.clock(event.at)}  {event.name.lower():<22} {event.text}"
            sys.stdout.write(line + "\n")
            sys.stdout.flush()


def audit(
    *,
    target: Target = LOCAL_NODE,
    limit: Annotated[int, number("Number of recent entries to show.", 1, 1000)] = 50,
    as_json: AsJson = False,
) -> None:
    """Show changes made by operators or the leader, with their results."""
    with open_client(target) as client:
        lines = client.audit(limit)
        names = {member.id: member.name for member in client.status().members}
    if as_json:
        print_json(lines)
        return
    for line in lines:
        result = f"refused: {line.result}" if line.refused else line.result
        print(f"{text.moment(line.at)}  #{line.index}  {names.get(line.by, line.by)}: {result}")


def follow_events(client: "Client", limit: int, match: str = "") -> Iterator[EventView]:
    """Yield the last `limit` matching events, then all new events, across node restarts."""
    from ringrift.client import NotRunningError

    last = -1
    for event in client.recent_events(limit, match=match):
        last = event.seq
        yield event
    warned = False
    while True:
        try:
            for event in client.events():
                warned = False
                if event.seq > last + 1:  # Fetch the events missed while disconnected.
                    for missed in client.recent_events(MAX_CATCH_UP_EVENTS, max(last, 0)):
                        if last < missed.seq < event.seq:
                            last = missed.seq
                            yield missed
                if event.seq > last:
                    last = event.seq
                    yield event
        except NotRunningError as error:
            if not warned:  # Warn once per outage.
                print(f"{error} Waiting to reconnect.", file=sys.stderr)
            warned = True
        time.sleep(RECONNECT_INTERVAL_S)
