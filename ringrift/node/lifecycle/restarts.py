"""Decides what a sentinel does: restart an ended node or not, and end one that hangs. Pure.

starting --answers--> answering --silent too long--> hung (killed) --+
    +------------------- ended: by its exit code ------------------- +--> stop or restart
"""

import random
from dataclasses import dataclass

from ringrift.node.runtime.loops import STABLE_AFTER_S, RestartPolicy
from ringrift.node.runtime.reporting import signal_name

EXIT_STOPPED = 0
EXIT_FAILED = 1
EXIT_REFUSED = 2
EXIT_RESTART = 75
"""Exit codes: stopped on request; failed, retry; cannot run until fixed; restart immediately."""

STARTUP_TIMEOUT_S = 120.0
"""How long a node may take to its first answer; recovering a long log takes its time."""
HUNG_EXIT = "silent for too long, and ended by its sentinel"
LIVENESS_TIMEOUT_S = 30.0
"""How long a node that has answered may be silent before it is taken for hung."""


@dataclass(frozen=True, slots=True)
class Start:
    """Start the node again after `pause_s`."""

    delay_s: float


@dataclass(frozen=True, slots=True)
class Stop:
    """Do not start it again; end with `code`."""

    code: int


class RestartTracker:
    """The memory of a sentinel about its node; times are monotonic seconds."""

    def __init__(self, policy: RestartPolicy, rng: random.Random) -> None:
        self._policy = policy
        self._rng = rng
        self._failures = 0
        self._started_at, self._silent = 0.0, False
        self._answered_at: float | None = None
        self.restarts = 0
        self.last_exit: str | None = None
        self.last_restart_at: float | None = None

    def record_start(self, now: float) -> None:
        """Note that the node was started."""
        if self.last_exit is not None:
            self.restarts += 1
            self.last_restart_at = now
        self._started_at, self._silent = now, False
        self._answered_at = None

    def record_response(self, now: float) -> None:
        """Note that the node answered."""
        self._answered_at = now

    @property
    def has_responded(self) -> bool:
        """Whether the node has responded since its latest start."""
        return self._answered_at is not None

    def is_hung(self, now: float) -> bool:
        """Whether the running node has been silent for too long."""
        since, patience_s = self._answered_at, LIVENESS_TIMEOUT_S
        if since is None:
            since, patience_s = self._started_at, STARTUP_TIMEOUT_S
        self._silent = now - since >= patience_s
        return self._silent

    def record_exit(self, code: int, now: float, *, stopping: bool) -> Start | Stop:
        """Decide what follows an exit; `stopping` says that the end was asked for."""
        self.last_exit = HUNG_EXIT if self._silent else describe_exit_code(code)
        if stopping or code in (EXIT_STOPPED, EXIT_REFUSED):
            return Stop(EXIT_REFUSED if code == EXIT_REFUSED else EXIT_STOPPED)
        if code == EXIT_RESTART:
            self._failures = 0
            return Start(0.0)
        good = now - self._started_at >= STABLE_AFTER_S and self._answered_at is not None
        self._failures = 1 if good else self._failures + 1
        return Start(self._policy.delay_s(self._failures, self._rng))


def describe_exit_code(code: int) -> str:
    """Say in words how a process ended."""
    if code < 0:
        return f"killed by {signal_name(-code)}"
    known = {
        EXIT_STOPPED: "stopped as asked",
        EXIT_REFUSED: "could not run like this",
        EXIT_RESTART: "asked to be started anew",
    }
    return known.get(code, f"failed with exit code {code}")
