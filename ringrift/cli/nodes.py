"""`ringrift drain`, `undrain` and `restart`."""

import sys
import time
from contextlib import redirect_stdout
from typing import TYPE_CHECKING, Annotated

import msgspec
from cyclopts import Parameter

from ringrift.cli.json_result import json_result
from ringrift.cli.shared.submit import (
    NodeName,
    Yes,
    confirm_warnings,
    select_node,
    submit,
    submit_with_warnings,
)
from ringrift.cli.shared.target import (
    LOCAL_NODE,
    AsJson,
    Target,
    fail,
    flag,
    number,
    open_client,
    parse_duration,
    print_json,
)
from ringrift.wire import actions

if TYPE_CHECKING:
    from ringrift.client import Client


POLL_INTERVAL_S = 0.5
STALE_POLL_INTERVAL_S = 0.1
DEFAULT_RESTART_TIMEOUT = "5m"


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
    all_nodes: Annotated[
        bool,
        flag(
            "Restart every node in turn: non-voters, followers, then the leader. A voter restarts "
            "only while the others form a quorum.",
            "--all",
        ),
    ] = False,
    parallel: Annotated[
        int | None, number("With --all, the non-voters to restart together. Default: 1.", 1, 1000)
    ] = None,
    timeout: Annotated[
        str | None,
        Parameter(
            help="With --all, stop if a node is not ready in this time. "
            f"Default: {DEFAULT_RESTART_TIMEOUT}."
        ),
    ] = None,
    yes: Yes = False,
    target: Target = LOCAL_NODE,
    as_json: AsJson = False,
) -> None:
    """Shut down a node gracefully so that its sentinel restarts it."""
    if all_nodes:
        if node is not None:
            fail("Specify either a node or --all, not both", 2)
        duration = DEFAULT_RESTART_TIMEOUT if timeout is None else timeout
        timeout_s = parse_duration(duration, "--timeout", minimum="1s", maximum="1d")
        _restart_all(target, timeout_s, parallel or 1, yes=yes, as_json=as_json)
        return
    if parallel is not None or timeout is not None:
        fail("--parallel and --timeout require --all", 2)
    with open_client(target) as client:
        node_id = select_node(client, client.status(), target, node)
        submit_with_warnings(client, actions.RestartNode(node=node_id), yes=yes, as_json=as_json)


def _restart_all(
    target: Target, timeout_s: int, parallel: int, *, yes: bool, as_json: bool
) -> None:
    """Run a rolling restart. Exit with code 1 unless every node was restarted."""
    from ringrift.ops.restart import RollingRestart, RollingRestartError, check_cluster

    with open_client(target) as client:
        status = client.status()
        try:
            confirm_warnings(check_cluster(status), yes=yes)
        except RollingRestartError as error:
            fail(f"{error} No node was restarted", 1)
        rolling, failure = RollingRestart(client, timeout_s, parallel), None
        try:
            with redirect_stdout(sys.stderr if as_json else sys.stdout):
                rolling.run(status)
        except RollingRestartError as error:
            failure = str(error)
    if as_json:
        print_json(
            {
                "restarted": rolling.restarted,
                "skipped": rolling.skipped,
                "remaining": sorted(rolling.remaining),
                "error": failure,
            }
        )
    summary = f"Restarted {len(rolling.restarted)} of {len(status.nodes)} nodes"
    if failure is not None:
        fail(f"{failure} {summary}", 1)
    if rolling.skipped:
        fail(f"{summary}; unreachable: {', '.join(rolling.skipped)}", 1)
    if not as_json:
        print(f"{summary}.")
