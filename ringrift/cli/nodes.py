"""`ringrift drain`, `undrain` and `restart`."""

import sys
import time
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.submit import NodeName, Yes, submit, submit_with_warnings
from ringrift.cli.target import (
    LOCAL_NODE,
    Target,
    fail,
    flag,
    open_client,
    parse_duration,
)
from ringrift.wire import actions

if TYPE_CHECKING:
    from ringrift.client import Client


POLL_INTERVAL_S = 0.5
STALE_POLL_INTERVAL_S = 0.1


def drain(
    node: NodeName = None,
    /,
    *,
    deadline: Annotated[
        str | None,
        Parameter(
            help="What runs may go on for so long (30m, 2h) before it is handed in; at once if not "
            "given."
        ),
    ] = None,
    timeout: Annotated[
        str | None,
        Parameter(help="Exit with code 1 if the node is not drained in this time, such as 10m."),
    ] = None,
    detach: Annotated[bool, flag("Do not wait until the node is drained.")] = False,
    target: Target = LOCAL_NODE,
) -> None:
    """Let a node claim no more work; its children hand in what they have."""
    for_s = (
        None
        if deadline is None
        else parse_duration(deadline, "--deadline", minimum="1s", maximum="30d")
    )
    timeout_s = (
        None
        if timeout is None
        else parse_duration(timeout, "--timeout", minimum="1s", maximum="30d")
    )
    with open_client(target) as client:
        drained = _node_id(client, node)
        request = actions.SetNodeMode(node=drained, mode="draining", deadline_s=for_s)
        since = submit_with_warnings(client, request)
        if not detach:
            _await_drained(client, drained, since, timeout_s)


def _await_drained(client: "Client", node: str, since: int, timeout_s: int | None) -> None:
    """Say how much is left until nothing is; the drain itself goes on if this is interrupted."""
    told, started = -1, time.monotonic()
    while True:
        status = client.status()
        if status.applied_index < since:  # a picture from before it was decided
            time.sleep(STALE_POLL_INTERVAL_S)
            continue
        found = [view for view in status.nodes if view.id == node]
        if not found or found[0].mode == "active":
            fail(f"{node} is not to be drained any more", 1)
        if found[0].mode == "drained":
            print(f"{node} is drained.")
            return
        items = found[0].items
        waiting = f"{items} items left on {node}" if items else f"Copying files from {node}"
        if timeout_s is not None and time.monotonic() - started >= timeout_s:
            fail(f"Timed out after {timeout_s} s; the drain continues. {waiting}", 1)
        if items != told:
            told = items
            print(f"{waiting}; press Ctrl-C to stop waiting.", file=sys.stderr)
        time.sleep(POLL_INTERVAL_S)


def undrain(node: NodeName = None, /, *, target: Target = LOCAL_NODE) -> None:
    """Let a drained node claim work again."""
    with open_client(target) as client:
        submit(client, actions.SetNodeMode(node=_node_id(client, node), mode="active"))


def restart(node: NodeName = None, /, *, yes: Yes = False, target: Target = LOCAL_NODE) -> None:
    """End a node cleanly; its sentinel starts it anew."""
    with open_client(target) as client:
        submit_with_warnings(client, actions.RestartNode(node=_node_id(client, node)), yes=yes)


def _node_id(client: "Client", wanted: str | None) -> str:
    status = client.status()
    if wanted is None:
        return status.node_id
    found = [node.id for node in status.nodes if wanted in (node.id, node.name)]
    if not found:
        known = ", ".join(node.name for node in status.nodes) or "none"
        fail(f"There is no node {wanted!r}; known are {known}", 2)
    if len(found) > 1:
        fail(f"Several nodes are named {wanted!r}; give an id: {', '.join(found)}", 2)
    return found[0]
