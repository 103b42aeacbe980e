"""`ringrift drain`, `undrain` and `restart`."""

import sys
import time
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import Parameter

from ringrift.cli.json_result import json_result
from ringrift.cli.submit import NodeName, Yes, select_node, submit, submit_with_warnings
from ringrift.cli.target import (
    LOCAL_NODE,
    AsJson,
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
            help="Time to let running jobs continue, such as 30m or 2h. By default they save "
            "their results and stop immediately."
        ),
    ] = None,
    timeout: Annotated[
        str | None,
        Parameter(help="Exit with code 1 if the node is not drained in this time, such as 10m."),
    ] = None,
    detach: Annotated[bool, flag("Do not wait until the node is drained.")] = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Stop a node from claiming work and wait for its jobs to submit their results."""
    deadline_s = (
        None
        if deadline is None
        else parse_duration(deadline, "--deadline", minimum="1s", maximum="30d")
    )
    timeout_s = (
        None
        if timeout is None
        else parse_duration(timeout, "--timeout", minimum="1s", maximum="30d")
    )
    with open_client(target) as client, json_result(as_json) as result:
        node_id = select_node(client, client.status(), target, node)
        request = actions.SetNodeMode(node=node_id, mode="draining", deadline_s=deadline_s)
        reply = submit_with_warnings(client, request)
        if not detach:
            _await_drained(client, node_id, reply.index, timeout_s)
        result.update(msgspec.structs.asdict(reply))


def _await_drained(client: "Client", node: str, log_index: int, timeout_s: int | None) -> None:
    """Print progress until the node is drained. An interruption does not cancel the drain."""
    last_count, started = -1, time.monotonic()
    while True:
        status = client.status()
        if status.applied_index < log_index:  # The cached status predates the drain request.
            time.sleep(STALE_POLL_INTERVAL_S)
            continue
        found = [view for view in status.nodes if view.id == node]
        if not found or found[0].mode == "active":
            fail(f"The drain was cancelled, or {node} left the cluster", 1)
        if found[0].mode == "drained":
            print(f"{node} is drained.")
            return
        items = found[0].items
        waiting = f"{items} items left on {node}" if items else f"Copying files from {node}"
        if timeout_s is not None and time.monotonic() - started >= timeout_s:
            fail(f"Timed out after {timeout_s} s; the drain continues. {waiting}", 1)
        if items != last_count:
            last_count = items
            print(f"{waiting}; press Ctrl-C to stop waiting.", file=sys.stderr)
        time.sleep(POLL_INTERVAL_S)


def undrain(
    node: NodeName = None, /, *, target: Target = LOCAL_NODE, as_json: AsJson = False
) -> None:
    """Allow a drained node to claim work again."""
    with open_client(target) as client:
        node_id = select_node(client, client.status(), target, node)
        submit(client, actions.SetNodeMode(node=node_id, mode="active"), as_json=as_json)


def restart(
    node: NodeName = None,
    /,
    *,
    yes: Yes = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Shut down a node gracefully so that its sentinel restarts it."""
    with open_client(target) as client:
        node_id = select_node(client, client.status(), target, node)
        submit_with_warnings(client, actions.RestartNode(node=node_id), yes=yes, as_json=as_json)
