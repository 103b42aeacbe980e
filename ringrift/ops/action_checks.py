"""Check an operator action before it is submitted, and an election afterwards."""

import time
from typing import TYPE_CHECKING

from ringrift.base.errors import UserError
from ringrift.wire.actions import ActionRequest
from ringrift.wire.impact import find_obstacle
from ringrift.wire.views import StatusView

if TYPE_CHECKING:
    from ringrift.client import Client

OBSTACLE_TIMEOUT_S = 4.0
"""A script must not fail because of a routine election, or a node that has just returned."""
ELECTION_TIMEOUT_S = 15.0
POLL_INTERVAL_S = 0.2


def require_possible(client: "Client", action: ActionRequest) -> StatusView:
    """Return the status, or raise `UserError` with the reason why `action` cannot succeed."""
    deadline = time.monotonic() + OBSTACLE_TIMEOUT_S
    while obstacle := find_obstacle(status := client.status(), action):
        if time.monotonic() >= deadline:
            raise UserError(f"{obstacle} Nothing was changed", exit_code=1)
        time.sleep(POLL_INTERVAL_S)
    return status


def require_elected(client: "Client", before: StatusView, successor: str | None) -> None:
    """Raise `UserError` unless the named voter, or any voter in a later term, becomes leader."""
    deadline = time.monotonic() + ELECTION_TIMEOUT_S
    while not _is_elected(client.status(), before, successor):
        if time.monotonic() >= deadline:
            message = "The leadership transfer has not finished. Run `ringrift health`"
            raise UserError(message, exit_code=1)
        time.sleep(POLL_INTERVAL_S)


def _is_elected(status: StatusView, before: StatusView, successor: str | None) -> bool:
    if successor is None:
        return status.leader_id is not None and status.term > before.term
    return any(it.id == status.leader_id and successor in (it.id, it.name) for it in status.nodes)
