"""Wait until a node is drained."""

import time

from ringrift.base.errors import UserError
from ringrift.base.format import plural
from ringrift.client import Client
from ringrift.ops import Reporter
from ringrift.wire.impact import describe_files_at_risk, find_drain_obstacle
from ringrift.wire.views import NodeView

POLL_INTERVAL_S = 0.5
STALE_POLL_INTERVAL_S = 0.1
OBSTACLE_TIMEOUT_S = 15.0
"""How long files may have nowhere to go. It spans a node's restart and two replication scans."""


def await_drained(
    client: Client, node: str, log_index: int, timeout_s: int | None, reporter: Reporter
) -> None:
    """Report progress until the node is drained. An interruption does not cancel the drain."""
    last_count = -1
    started = unblocked_at = time.monotonic()
    while True:
        status = client.status()
        if status.applied_index < log_index:  # The cached status predates the drain request.
            time.sleep(STALE_POLL_INTERVAL_S)
            continue
        view = next((view for view in status.nodes if view.id == node), None)
        if view is None or view.mode == "active":
            raise UserError(f"The drain was cancelled, or {node} left the cluster", exit_code=1)
        if view.mode == "drained":
            reporter.info(f"{node} is drained.")
            if len(status.nodes) == 1:
                reporter.note("It is the only node, so its disk still holds all games and models.")
            return
        if (obstacle := find_drain_obstacle(view)) is None:
            unblocked_at = time.monotonic()
        elif time.monotonic() - unblocked_at >= OBSTACLE_TIMEOUT_S:
            raise UserError(f"{obstacle}. The drain continues; keep this disk", exit_code=1)
        waiting = _describe_progress(view)
        if timeout_s is not None and time.monotonic() - started >= timeout_s:
            raise UserError(
                f"Timed out after {timeout_s} s; the drain continues. {waiting}", exit_code=1
            )
        if view.items != last_count:
            last_count = view.items
            reporter.note(f"{waiting}; press Ctrl-C to stop waiting.")
        time.sleep(POLL_INTERVAL_S)


def _describe_progress(view: NodeView) -> str:
    if view.items:
        return f"{plural(view.items, 'item')} left on {view.id}"
    if view.files_at_risk is None:
        return f"Checking the copies of the files on {view.id}"
    return describe_files_at_risk(view.id, view.files_at_risk)
