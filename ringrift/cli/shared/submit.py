"""Submit operator actions, and parse the arguments that several actions share."""

import sys
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.identifiers import resolve_node_id
from ringrift.cli.shared.target import (
    Target,
    fail,
    flag,
    open_client,
    print_json,
    read_answer,
    warn,
)
from ringrift.wire import actions
from ringrift.wire.impact import ActionWarning, action_warnings

if TYPE_CHECKING:
    from ringrift.client import Client
    from ringrift.wire.views import StatusView


# Host names such as "ünit" used to produce node IDs with a leading hyphen, which may still exist.
NodeName = Annotated[
    str | None,
    Parameter(
        help="Node name or ID. Default: the local node, or the node at --url.",
        allow_leading_hyphen=True,
    ),
]
Yes = Annotated[bool, flag("Do not ask for confirmation if this would lose the quorum.")]
ConfigName = Annotated[str, Parameter(help="Game configuration, such as hex8_2p.")]


INVALID_REQUEST_STATUSES = (400, 404)
"""HTTP statuses for requests that would also fail if retried."""


def submit_action(target: Target, request: actions.ActionRequest, *, as_json: bool = False) -> None:
    """Connect to a node, submit an action and print the result."""
    with open_client(target) as client:
        submit(client, request, as_json=as_json)


def require_upgraded_node(target: Target) -> None:
    """Exit with an explanation if the node runs ringrift 0.1.0, which lacks this command."""
    with open_client(target) as client:
        status = client.status()
    if status.supported_format is None:
        fail(
            f"{status.name} runs an earlier release without this feature. Upgrade and restart it", 1
        )


def select_node(client: "Client", status: "StatusView", target: Target, name: str | None) -> str:
    """Return the ID of the node that an action applies to, or exit with code 2.

    The default is the connected node, unless failover may have chosen it.
    """
    from ringrift.client import Remote

    if name is not None:
        return resolve_node_id(status, name)
    if target.url is None and isinstance(client.address, Remote):
        fail("Specify a node by name or ID. `ringrift members` lists the nodes", 2)
    return status.node_id


def confirm_warnings(warnings: Sequence[ActionWarning], *, yes: bool) -> None:
    """Print warnings. On a terminal, a loss of quorum requires confirmation unless `yes` is set."""
    for warning in warnings:
        warn(warning.message)
    needs_confirmation = any(warning.code == "quorum" for warning in warnings) and not yes
    if needs_confirmation and sys.stdin.isatty():
        answer = read_answer("Continue? [y/N] ")
        if answer.lower() not in ("y", "yes"):
            fail("Cancelled; nothing was changed", 2)


def submit_with_warnings(
    client: "Client", request: actions.ActionRequest, *, yes: bool = False, as_json: bool = False
) -> actions.ActionReply:
    """Submit an action after `confirm_warnings`, then print and return the reply."""
    confirm_warnings(action_warnings(client.status(), request), yes=yes)
    return submit(client, request, as_json=as_json)


def submit(
    client: "Client", request: actions.ActionRequest, *, as_json: bool = False
) -> actions.ActionReply:
    """Submit an action, then print and return the reply. Exit if the action is rejected."""
    reply = _send(client, request)
    if as_json:
        print_json(reply)
    else:
        print(f"{reply.text} (log #{reply.index})")
    return reply


def submit_all(
    client: "Client", requests: Iterable[actions.ActionRequest], *, as_json: bool
) -> None:
    """Submit actions in order, and exit at the first failure.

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


def _send(client: "Client", request: actions.ActionRequest) -> actions.ActionReply:
    from ringrift.client import RefusedError

    try:
        return client.act(request)
    except RefusedError as error:
        fail(str(error), 2 if error.status in INVALID_REQUEST_STATUSES else 1)


def parse_config_name(name: str) -> str:
    """Return the canonical name of a game configuration, or exit with code 2."""
    from ringrift.engine.config import Config, EngineError

    try:
        return Config.parse(name.lower()).name
    except EngineError as error:
        fail(str(error), 2)


def parse_hash_prefix(value: str, noun: str = "model hash", alternatives: str = "") -> str:
    """Normalize a hexadecimal prefix, or exit with code 2."""
    digits = value.strip().lower()
    if not (4 <= len(digits) <= 64 and set(digits) <= set("0123456789abcdef")):
        fail(f"Invalid {noun} {value!r}: expected 4 to 64 hex digits{alternatives}", 2)
    return digits
