"""Check an operator action before it is submitted."""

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
POLL_INTERVAL_S = 0.2


def require_possible(client: Client, action: ActionRequest) -> StatusView:
    """Return the status, or raise `UserError` with the reason why `action` cannot succeed."""
    deadline = time.monotonic() + OBSTACLE_TIMEOUT_S
    while obstacle := find_obstacle(status := client.status(), action):
        if time.monotonic() >= deadline:
            raise UserError(f"{obstacle} Nothing was changed", exit_code=1)
        time.sleep(POLL_INTERVAL_S)
    return status
