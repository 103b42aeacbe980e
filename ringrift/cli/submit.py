"""Submit operator actions, and parse the arguments that several actions share."""

import sys
from typing import TYPE_CHECKING, Annotated

from cyclopts import Parameter

from ringrift.cli.target import (
    Target,
    fail,
    flag,
    open_client,
    warn,
)
from ringrift.wire import actions
from ringrift.wire.impact import action_warnings

if TYPE_CHECKING:
    from ringrift.client import Client


# Host names such as "ünit" used to produce node IDs with a leading hyphen, which may still exist.
NodeName = Annotated[
    str | None,
    Parameter(help="Node name or ID. Default: the node you connect to.", allow_leading_hyphen=True),
]
Yes = Annotated[bool, flag("Do not ask for confirmation if this would lose the quorum.")]
ConfigName = Annotated[str, Parameter(help="Game configuration, such as hex8_2p.")]


INVALID_REQUEST_STATUSES = (400, 404)
"""HTTP statuses for requests that would also fail if retried."""


def submit_action(target: Target, request: actions.ActionRequest) -> None:
    """Connect to a node, submit an action and print the result."""
    with open_client(target) as client:
        submit(client, request)


def require_upgraded_node(target: Target) -> None:
    """Exit with an explanation if the node runs ringrift 0.1.0, which lacks this command."""
    with open_client(target) as client:
        status = client.status()
    if status.supported_format is None:
        fail(
            f"{status.name} runs an earlier release without this feature. Upgrade and restart it", 1
        )


def submit_with_warnings(
    client: "Client", request: actions.ActionRequest, *, yes: bool = False
) -> int:
    """Print an action's warnings, submit the action and return its log index.

    On a terminal, an action that risks losing quorum requires confirmation unless `yes` is set.
    """
    warnings = action_warnings(client.status(), request)
    for warning in warnings:
        warn(warning.message)
    if any(warning.code == "quorum" for warning in warnings) and not yes and sys.stdin.isatty():
        # The prompt goes to stderr so that it is visible when stdout is redirected.
        print("Continue? [y/N] ", end="", file=sys.stderr, flush=True)
        if sys.stdin.readline().strip().lower() not in ("y", "yes"):
            fail("Cancelled; nothing was changed", 2)
    return submit(client, request)


def submit(client: "Client", request: actions.ActionRequest) -> int:
    """Submit an action, print the result and return its log index. Exit if it is rejected."""
    from ringrift.client import RefusedError

    try:
        reply = client.act(request)
    except RefusedError as error:
        fail(str(error), 2 if error.status in INVALID_REQUEST_STATUSES else 1)
    print(f"{reply.text} (log #{reply.index})")
    return reply.index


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
