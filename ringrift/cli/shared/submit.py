"""Submit operator actions, and resolve the nodes and models that they name."""

import sys
from collections.abc import Iterable, Sequence
from pathlib import Path
from typing import TYPE_CHECKING

from ringrift.base.errors import UserError
from ringrift.cli.shared.output import Console, print_json, warn
from ringrift.cli.shared.target import Target, open_client, open_registry
from ringrift.ops.action_checks import require_possible
from ringrift.present.nodes import build_display_names
from ringrift.settings.location.locate import Need
from ringrift.wire import actions
from ringrift.wire.impact import ActionWarning, action_warnings, stop_warnings

if TYPE_CHECKING:
    from ringrift.client import Client
    from ringrift.wire.views import StatusView


MAX_LISTED_NODES = 20
INVALID_REQUEST_STATUSES = (400, 404)
"""HTTP statuses for requests that would also fail if retried."""


def submit_action(target: Target, request: actions.ActionRequest, *, as_json: bool = False) -> None:
    """Connect to a node, submit an action and print the result."""
    with open_client(target) as client:
        submit(client, request, as_json=as_json)


def select_node(client: Client, status: StatusView, target: Target, name: str | None) -> str:
    """Return the ID of the node that an action applies to.

    The default is the connected node, unless failover may have chosen it.
    """
    from ringrift.client import Remote

    if name is not None:
        return resolve_node_id(status, name)
    if target.url is None and isinstance(client.address, Remote):
        raise UserError("Specify a node by name or ID. `ringrift members` lists the nodes")
    return status.node_id


def confirm_warnings(warnings: Sequence[ActionWarning], *, yes: bool) -> None:
    """Print warnings. On a terminal, the severe ones require confirmation unless `yes` is set."""
    for warning in warnings:
        warn(warning.message)
    is_severe = any(warning.code in ("quorum", "last_champion") for warning in warnings)
    if is_severe and not yes and sys.stdin.isatty():
        ask_to_continue()


def ask_to_continue() -> None:
    """Prompt on the terminal, and raise `UserError` unless the answer is yes."""
    if Console().ask("Continue? [y/N] ").lower() not in ("y", "yes"):
        raise UserError("Cancelled; nothing was changed")


def submit(
    client: Client, request: actions.ActionRequest, *, yes: bool = False, as_json: bool = False
) -> actions.ActionReply:
    """Check an action, confirm its warnings and submit it. Print and return the reply."""
    reply = _send(client, request, yes=yes)
    if as_json:
        print_json(reply)
    else:
        print(f"{reply.text} (log #{reply.index})")
    return reply


def submit_all(client: Client, requests: Iterable[actions.ActionRequest], *, as_json: bool) -> None:
    """Submit actions in order, and stop at the first failure.

    With `as_json`, print a list of the replies. After a failure, it holds the applied actions.
    """
    if not as_json:
        for request in requests:
            submit(client, request)
        return
    replies: list[actions.ActionReply] = []
    try:
        for request in requests:
            reply = _send(client, request)
            replies.append(reply)
    finally:
        print_json(replies)


def _send(
    client: Client, request: actions.ActionRequest, *, yes: bool = False
) -> actions.ActionReply:
    from ringrift.client import RefusedError

    confirm_warnings(action_warnings(require_possible(client, request), request), yes=yes)
    try:
        return client.act(request)
    except RefusedError as error:
        raise UserError(str(error), 2 if error.status in INVALID_REQUEST_STATUSES else 1) from error


def resolve_hash_prefix(target: Target, text: str, config: str | None) -> str:
    """Convert a model reference to the hash prefix that an action takes.

    A hash prefix is left for the node to match, because games can outlive their model.
    """
    from ringrift.registry.references import parse_reference

    reference = parse_reference(text, config)
    if reference.kind == "hash" and reference.config == config:
        return reference.value
    with open_registry(target, Need.CONNECTION) as registry:
        return registry.find(reference, live_only=True).sha256


def expand_display_name(status: StatusView, given: str) -> str:
    """Convert a name with an ID suffix to the member's ID. Return anything else unchanged."""
    if any(given in (each.id, each.name) for each in (*status.members, *status.nodes)):
        return given
    members = {name: member for member, name in build_display_names(status).items()}
    return members.get(given, given)


def resolve_node_id(status: StatusView, given: str) -> str:
    """Return the ID of the node with this ID, name or display name."""
    given = expand_display_name(status, given)
    matches = [node.id for node in status.nodes if node.id == given]
    matches = matches or [node.id for node in status.nodes if node.name == given]
    if not matches:
        names = build_display_names(status)
        known = ", ".join(names[node.id] for node in status.nodes[:MAX_LISTED_NODES]) or "none"
        if len(status.nodes) > MAX_LISTED_NODES:
            known += " and others; see `ringrift members`"
        raise UserError(f"Unknown node {given!r}. Available nodes: {known}")
    if len(matches) > 1:
        raise UserError(f"Several nodes are named {given!r}. Specify an ID: {', '.join(matches)}")
    return matches[0]


def confirm_stop(directory: Path, *, yes: bool) -> None:
    """Warn if stopping a running node would break the quorum, and confirm on a terminal."""
    from ringrift.client import Client, ClientError, node_socket_path

    try:
        with Client(node_socket_path(directory)) as client:
            status = client.status()
    except ClientError:
        warn("the node is not responding, so the effect on the quorum is unknown.")
    else:
        confirm_warnings(stop_warnings(status), yes=yes)
