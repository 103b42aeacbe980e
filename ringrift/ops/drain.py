"""Wait until a node is drained."""

import time

from ringrift.base.errors import UserError
from ringrift.base.format import plural
from ringrift.client import Client
from ringrift.ops import Reporter

POLL_INTERVAL_S = 0.5
STALE_POLL_INTERVAL_S = 0.1


def await_drained(
    client: Client, node: str, log_index: int, timeout_s: int | None, reporter: Reporter
) -> None:
    """Report progress until the node is drained. An interruption does not cancel the drain."""
    last_count = -1
    started = time.monotonic()
    while True:
        status = client.status()
        if status.applied_index < log_index:  # The cached status predates the drain request.
            time.sleep(STALE_POLL_INTERVAL_S)
            continue
        found = [view for view in status.nodes if view.id == node]
        if not found or found[0].mode == "active":
            raise UserError(f"The drain was cancelled, or {node} left the cluster", exit_code=1)
        if found[0].mode == "drained":
            reporter.info(f"{node} is drained.")
            return
        items = found[0].items
        waiting = (
            f"{plural(items, 'item')} left on {node}" if items else f"Copying files from {node}"
        )
        if timeout_s is not None and time.monotonic() - started >= timeout_s:
            raise UserError(
                f"Timed out after {timeout_s} s; the drain continues. {waiting}", exit_code=1
            )
        if items != last_count:
            last_count = items
            reporter.note(f"{waiting}; press Ctrl-C to stop waiting.")
        time.sleep(POLL_INTERVAL_S)
