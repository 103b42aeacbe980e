"""Keeps a node from doing again and again what fails, with a circuit for each such thing. Pure.

    closed --it fails--> open --its pause is over--> half open --it succeeds--> closed
                          ^------ it fails again -------+

Half open lets one try through. The pause doubles from failure to failure, up to a longest one that
grows in four tiers: what has failed for hours is tried once an hour. An operator may close any.
"""

from dataclasses import dataclass

from ringrift.wire.views import CircuitState, CircuitView

FAILURES_PER_TIER = 5
IDLE_EXPIRY_S = 6 * 3600.0
"""A circuit that nobody has used for so long is not remembered."""


@dataclass(frozen=True, slots=True)
class BackoffPolicy:
    """For how long a circuit opens at first, and at most: in each tier, the last one for good."""

    max_delays_s: tuple[float, ...]
    first_s: float = 1.0

    def delay_s(self, failures: int) -> float:
        """The pause after so many failures in a row, from 1."""
        again = failures - 1
        longest = self.max_delays_s[min(again // FAILURES_PER_TIER, len(self.max_delays_s) - 1)]
        return min(self.first_s * 2.0 ** min(again, 30), longest)


@dataclass(slots=True)
class _Circuit:
    """What happened to one thing since it last succeeded, which was `since`, or never."""

    since: float
    failures: int = 0
    retry_at: float | None = None
    reason: str = ""

    def state(self, now: float) -> CircuitState:
        if self.retry_at is None:
            return "closed"
        return "open" if now < self.retry_at else "half open"


class CircuitBreakers:
    """Circuits by name: what is done, and to whom. Times are of a clock that never goes back."""

    def __init__(self) -> None:
        self._known: dict[str, _Circuit] = {}

    def state(self, name: str, now: float) -> CircuitState:
        """Whether something may be done: not while it is open, and half open once."""
        known = self._known.get(name)
        return "closed" if known is None else known.state(now)

    def record_success(self, name: str, now: float) -> None:
        """Close a circuit: what it is about has worked."""
        self._known[name] = _Circuit(since=now)

    def record_failure(self, name: str, reason: str, now: float, policy: BackoffPolicy) -> float:
        """Note a failure; returns for how long it is not to be tried again.

        What was begun before the circuit opened, and fails with it, is one failure.
        """
        circuit = self._known.setdefault(name, _Circuit(since=now))
        if circuit.retry_at is not None and now < circuit.retry_at:
            return circuit.retry_at - now
        circuit.failures, circuit.reason = circuit.failures + 1, reason
        if circuit.failures == 1:
            circuit.since = now
        pause_s = policy.delay_s(circuit.failures)
        circuit.retry_at = now + pause_s
        return pause_s

    def forget(self, name: str) -> None:
        """Remember nothing of what is not done any more."""
        self._known.pop(name, None)

    def failures(self, name: str) -> int:
        """How often something has failed in a row."""
        return self._known[name].failures if name in self._known else 0

    def describe(self, name: str, now: float) -> str:
        """Why something is not done now, in a few words."""
        circuit = self._known[name]
        many = f"{circuit.failures} times in a row" if circuit.failures > 1 else "once"
        wait_s = max(0.0, (circuit.retry_at or now) - now)
        return f"{name} failed {many}, the next try is in {wait_s:.0f} s: {circuit.reason}"

    def reset(self, name: str | None = None) -> None:
        """Close one, or all, as an operator wishes."""
        if name is None:
            self._known.clear()
        else:
            self.forget(name)

    def counts(self, now: float) -> tuple[int, int]:
        """How many are not closed, and how many are remembered."""
        return sum(it.state(now) != "closed" for it in self._known.values()), len(self._known)

    def views(self, now: float) -> tuple[CircuitView, ...]:
        """All that are remembered, those that are not closed first."""
        for name, circuit in list(self._known.items()):
            if now - max(circuit.since, circuit.retry_at or 0.0) > IDLE_EXPIRY_S:
                del self._known[name]
        shown = [
            CircuitView(
                name=name,
                state=circuit.state(now),
                failures=circuit.failures,
                since_s=now - circuit.since,
                retry_in_s=None if circuit.retry_at is None else max(0.0, circuit.retry_at - now),
                reason=circuit.reason,
            )
            for name, circuit in self._known.items()
        ]
        return tuple(sorted(shown, key=lambda view: (view.state == "closed", view.name)))
