"""Decide which hosts `ringrift fleet watch` restarts, and when. Performs no I/O."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Final, Literal

from ringrift.base.backoff import compute_backoff_s
from ringrift.deploy.fleet_release import list_stragglers
from ringrift.deploy.host import HostState

HUNG_AFTER_S: Final = 150.0
"""Longer than the 120 s that a sentinel gives a starting node, so the sentinel acts first."""
FIRST_BACKOFF_S: Final = 60.0
MAX_BACKOFF_S: Final = 1_800.0
STABLE_AFTER_S: Final = 600.0
"""A node that is ready this long after a restart has recovered, which resets its backoff."""

Fault = Literal["dead", "hung", "interrupted", "outdated"]


@dataclass(slots=True)
class Attempts:
    """The recent restarts of a host.

    Attributes:
        count: The restarts since the node was last stable.
        at: When the latest restart ended.
        fault: The reason for it.
        error: Why it failed, or None.
    """

    count: int
    at: float
    fault: Fault
    error: str | None


class RepairPlanner:
    """The history from which restarts are planned. Times are monotonic seconds."""

    def __init__(self) -> None:
        self.attempts: dict[str, Attempts] = {}
        self._silent_since: dict[str, float] = {}

    def plan(self, states: Mapping[str, HostState], now: float) -> dict[str, Fault]:
        """Record an observation, and return the hosts that are due for a restart."""
        self._silent_since = {
            host: self._silent_since.get(host, now)
            for host, state in states.items()
            if state.service == "running" and state.status is None
        }
        faults: dict[str, Fault] = {}
        stragglers = list_stragglers(states)
        for host, state in states.items():
            attempts = self.attempts.get(host)
            is_outdated = host in stragglers and state.service != "stopped"
            if attempts is not None and state.is_ready and not is_outdated:
                attempts.error = None
            is_settled = state.is_ready or state.service in ("stopped", "missing")
            is_settled &= not is_outdated
            if attempts is not None and is_settled and now - attempts.at >= STABLE_AFTER_S:
                del self.attempts[host]
            fault = self._diagnose(host, state, now, is_outdated=is_outdated)
            if fault is not None and now >= self._get_due_time(host):
                faults[host] = fault
        return faults

    def record_attempt(self, host: str, fault: Fault, error: str | None, now: float) -> None:
        """Record a restart, whether or not it helped."""
        count = self.attempts[host].count if host in self.attempts else 0
        self.attempts[host] = Attempts(count + 1, now, fault, error)
        self._silent_since.pop(host, None)

    def _diagnose(
        self, host: str, state: HostState, now: float, *, is_outdated: bool
    ) -> Fault | None:
        # A stopped service is the operator's choice, and a host that has not joined needs a deploy.
        if state.service not in ("running", "failed") or not state.node_id or state.obstacle:
            return None
        if state.trial is not None:
            return "interrupted"
        # After a failed upgrade, a node that is down is still worth starting on its old release.
        attempts = self.attempts.get(host)
        needs_start = (
            not state.has_process and attempts is not None and attempts.fault == "outdated"
        )
        if is_outdated and not state.needs_token and not needs_start:
            return "outdated"
        if state.service == "failed":
            return "dead"
        return "hung" if now - self._silent_since.get(host, now) >= HUNG_AFTER_S else None

    def _get_due_time(self, host: str) -> float:
        if (attempts := self.attempts.get(host)) is None:
            return float("-inf")
        return attempts.at + compute_backoff_s(attempts.count, FIRST_BACKOFF_S, MAX_BACKOFF_S)
