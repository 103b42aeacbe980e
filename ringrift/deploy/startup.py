"""Wait until a node that was started over SSH is ready."""

from typing import Literal

from ringrift.deploy.fleet import POLL_INTERVAL_S, Fleet
from ringrift.deploy.host import HostError, HostState, UnreachableError


def await_ready(
    fleet: Fleet, host: str, timeout_s: float, release: str | None = None, min_uptime_s: float = 0
) -> HostState:
    """Wait until a node is ready, reconnecting if necessary, and return the host's state.

    Raises:
        HostError: The node exited or timed out. The message ends with the service's output.
    """
    deadline = fleet.runtime.now() + timeout_s
    while True:
        is_late = fleet.runtime.now() >= deadline
        try:
            state = fleet.inspect(host)
        except UnreachableError:
            if is_late:
                raise
        else:
            verdict = classify_startup(state, release, min_uptime_s)
            if verdict == "ready":
                return state
            if verdict == "failed" or is_late:
                problem = f"the node was not ready after {timeout_s:g} s ({state.readiness})"
                if verdict == "failed":
                    problem = "the node did not start" if state.has_process else "the node exited"
                raise HostError(fleet.call(host, "explain", problem=problem))
        fleet.runtime.sleep(POLL_INTERVAL_S)


def classify_startup(
    state: HostState, release: str | None, min_uptime_s: float
) -> Literal["ready", "starting", "failed"]:
    """Return a node's startup state. With `release`, it must be a new process of that release."""
    if not state.has_process:
        return "failed"
    if state.status is None:
        return "starting"
    if release is not None and (state.running != release or state.stale):
        return "failed"
    return "ready" if state.is_ready and state.status.uptime_s >= min_uptime_s else "starting"
