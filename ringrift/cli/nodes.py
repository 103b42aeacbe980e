"""`ringrift drain`, `undrain` and `restart`.

ringrift drain gpu-3 --deadline 30m
ringrift undrain gpu-3
ringrift restart gpu-3
ringrift restart --all --parallel 10
"""

from typing import Annotated

import msgspec
from cyclopts import Parameter

from ringrift.base.errors import UserError
from ringrift.cli.shared.options import AsJson, NodeName, Yes, flag, number, parse_duration
from ringrift.cli.shared.output import Console, json_result
from ringrift.cli.shared.submit import confirm_warnings, select_node, submit
from ringrift.cli.shared.target import LOCAL_NODE, Target, open_client
from ringrift.wire import actions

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
    """Stop a node's jobs and prevent it from claiming work.

    Waits until the jobs have submitted their results, and a durable node that is staying has each
    of the node's files. Exits 1 if no node can take them. The drain continues after that, and
    after Ctrl-C.
    """
    from ringrift.ops.drain import await_drained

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
        reply = submit(client, request)
        if not detach:
            await_drained(client, node_id, reply.index, timeout_s, Console())
        result.update(msgspec.to_builtins(reply))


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
    """Restart a node gracefully."""
    if all_nodes:
        if node is not None:
            raise UserError("Specify either a node or --all, not both")
        duration = DEFAULT_RESTART_TIMEOUT if timeout is None else timeout
        timeout_s = parse_duration(duration, "--timeout", minimum="1s", maximum="1d")
        _restart_all(target, timeout_s, parallel or 1, yes=yes, as_json=as_json)
        return
    if parallel is not None or timeout is not None:
        raise UserError("--parallel and --timeout require --all")
    with open_client(target) as client:
        node_id = select_node(client, client.status(), target, node)
        submit(client, actions.RestartNode(node=node_id), yes=yes, as_json=as_json)


def _restart_all(
    target: Target, timeout_s: int, parallel: int, *, yes: bool, as_json: bool
) -> None:
    """Run a rolling restart. Exit with code 1 unless every node was restarted."""
    from ringrift.ops.restart import RollingRestart, check_cluster

    failure = None
    with open_client(target) as client, json_result(as_json) as result:
        status = client.status()
        confirm_warnings(check_cluster(status), yes=yes)
        rolling = RollingRestart(client, Console(), timeout_s, parallel)
        try:
            rolling.run(status)
        except UserError as error:
            failure = f"{str(error).rstrip('.')}."
        result.update(restarted=rolling.restarted, skipped=rolling.skipped)
        result.update(remaining=sorted(rolling.remaining), error=failure)
    summary = f"Restarted {len(rolling.restarted)} of {len(status.nodes)} nodes"
    if failure is not None:
        raise UserError(f"{failure} {summary}", exit_code=1)
    if rolling.skipped:
        raise UserError(f"{summary}; unreachable: {', '.join(rolling.skipped)}", exit_code=1)
    if not as_json:
        print(f"{summary}.")
