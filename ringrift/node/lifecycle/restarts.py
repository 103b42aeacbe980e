"""Decide when the sentinel restarts or kills its node. This module does no I/O.

A node that stops responding is killed. After any exit, the exit code determines whether the node
restarts immediately, restarts with backoff or stays stopped.
"""

import random
from dataclasses import dataclass

from ringrift.base.format import format_duration
from ringrift.node.runtime.loops import STABLE_AFTER_S, RestartPolicy
from ringrift.settings.logs.setup import signal_name

EXIT_STOPPED = 0
EXIT_FAILED = 1
EXIT_REFUSED = 2
EXIT_RESTART = 75
"""Exit codes: stopped on request; failed, retry; cannot run until fixed; restart immediately."""
EXIT_UNAVAILABLE = 69
"""The node cannot start yet, as when its port is in use. A sentinel of any release retries."""

STARTUP_TIMEOUT_S = 120.0
"""The time allowed for a node's first response, which includes replaying a long Raft log."""
HUNG_EXIT = "killed by the sentinel after it stopped responding"
LIVENESS_TIMEOUT_S = 30.0
"""The time without a response after which a running node is considered hung."""


@dataclass(frozen=True, slots=True)
class Start:
    """A decision to restart the node after `delay_s`."""

    delay_s: float

    def describe(self) -> str:
        """Return the decision as it appears in the sentinel's log."""
        return f"restart after {format_duration(self.delay_s)}" if self.delay_s else "restart"


@dataclass(frozen=True, slots=True)
class Stop:
    """A decision to exit the sentinel with `code`."""

    code: int

    def describe(self) -> str:
        """Return the decision as it appears in the sentinel's log."""
        return f"exit with code {self.code}"


class RestartTracker:
    """A node's start, response and exit history. Times are monotonic seconds."""

    def __init__(self, policy: RestartPolicy, rng: random.Random) -> None:
        self._policy = policy
        self._rng = rng
        self._failures = 0
        self._started_at, self._hung = 0.0, False
        self._responded_at: float | None = None
        self.restarts = 0
        self.last_exit: str | None = None
        self.last_restart_at: float | None = None

    def record_start(self, now: float) -> None:
        """Record that the node process started."""
        if self.last_exit is not None:
            self.restarts += 1
            self.last_restart_at = now
        self._started_at, self._hung = now, False
        self._responded_at = None

    def record_response(self, now: float) -> None:
        """Record a successful liveness probe."""
        self._responded_at = now

    @property
    def has_responded(self) -> bool:
        """Whether the node has responded since its latest start."""
        return self._responded_at is not None

    def is_hung(self, now: float) -> bool:
        """Return whether the node has exceeded its startup or liveness timeout."""
        since, timeout_s = self._responded_at, LIVENESS_TIMEOUT_S
        if since is None:
            since, timeout_s = self._started_at, STARTUP_TIMEOUT_S
        self._hung = now - since >= timeout_s
        return self._hung

    def record_exit(self, code: int, now: float, *, stopping: bool) -> Start | Stop:
        """Record an exit and decide whether to restart. `stopping` means a stop was requested."""
        self.last_exit = HUNG_EXIT if self._hung else describe_exit_code(code)
        if stopping or code in (EXIT_STOPPED, EXIT_REFUSED):
            return Stop(EXIT_REFUSED if code == EXIT_REFUSED else EXIT_STOPPED)
        if code == EXIT_RESTART:
            self._failures = 0
            return Start(0.0)
        was_stable = now - self._started_at >= STABLE_AFTER_S and self._responded_at is not None
        self._failures = 1 if was_stable else self._failures + 1
        return Start(self._policy.delay_s(self._failures, self._rng))


def describe_exit_code(code: int) -> str:
    """Describe a node's exit code. A negative code is a signal number."""
    if code < 0:
        return f"killed by {signal_name(-code)}"
    known = {
        EXIT_STOPPED: "stopped on request",
        EXIT_REFUSED: "stopped by a configuration or storage error",
        EXIT_UNAVAILABLE: "could not start yet",
        EXIT_RESTART: "restart requested",
    }
    return known.get(code, f"failed with exit code {code}")


def is_planned_restart(last_exit: str | None) -> bool:
    """Return whether a sentinel's description of an exit denotes a requested restart."""
    return last_exit == describe_exit_code(EXIT_RESTART)
