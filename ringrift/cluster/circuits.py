"""Circuit breakers that back off from repeatedly failing operations. This module does no I/O.

    closed --failure--> open --delay elapses--> half open --success--> closed
                         ^-------- failure ---------+

A half-open breaker allows one attempt. The delay doubles with each failure, up to a cap that rises
in tiers, so an operation that has failed for hours is rarely retried. Operators can reset breakers.
"""

from dataclasses import dataclass

from ringrift.base.backoff import compute_backoff_s
from ringrift.base.format import format_duration
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.views import CircuitState, CircuitView

FAILURES_PER_TIER = 5
IDLE_EXPIRY_S = 6 * 3600.0
"""The time after which an unused circuit breaker is removed."""
_SCOPE_SEPARATOR = ":"


def scoped_circuit_name(operation: str, scope: str) -> str:
    """Return the name of a breaker that covers part of an operation, and is reset with it."""
    return f"{operation}{_SCOPE_SEPARATOR}{scope}"


def split_circuit_name(name: str) -> tuple[str, str | None]:
    """Return a breaker's operation and, if it has one, its scope."""
    operation, _, scope = name.partition(_SCOPE_SEPARATOR)
    return operation, scope or None


@dataclass(frozen=True, slots=True)
class BackoffPolicy:
    """How a breaker's delay grows.

    Attributes:
        max_delays_s: The maximum delay of each escalation tier. The last tier applies indefinitely.
        first_s: The delay after the first failure.
        idle_expiry_s: The time after which a half-open breaker with no attempts is removed.
    """

    max_delays_s: tuple[float, ...]
    first_s: float = 1.0
    idle_expiry_s: float = IDLE_EXPIRY_S

    def tier(self, failures: int) -> int:
        """Return the escalation tier, from 1, after `failures` consecutive failures."""
        return min((failures - 1) // FAILURES_PER_TIER + 1, len(self.max_delays_s))

    def delay_s(self, failures: int) -> float:
        """Return the delay after `failures` consecutive failures (at least 1)."""
        cap_s = self.max_delays_s[self.tier(failures) - 1]
        return compute_backoff_s(failures, self.first_s, cap_s)


@dataclass(slots=True)
class _Circuit:
    """The failure history of one operation. `since` is its last success or first failure."""

    since: float
    failures: int = 0
    retry_at: float | None = None
    reason: str = ""
    policy: BackoffPolicy | None = None

    def state(self, now: float) -> CircuitState:
        if self.retry_at is None:
            return "closed"
        return "open" if now < self.retry_at else "half open"

    def is_idle(self, now: float) -> bool:
        expiry_s = IDLE_EXPIRY_S if self.policy is None else self.policy.idle_expiry_s
        return now - max(self.since, self.retry_at or 0.0) > expiry_s


class CircuitBreakers:
    """Circuit breakers, named after their operation and target. Times must be monotonic."""

    def __init__(self) -> None:
        self._circuits: dict[str, _Circuit] = {}

    def state(self, name: str, now: float) -> CircuitState:
        """Return a breaker's state. Unknown breakers are closed."""
        known = self._circuits.get(name)
        return "closed" if known is None else known.state(now)

    def record_success(self, name: str, now: float) -> None:
        """Close the breaker and clear its failure count."""
        self._circuits[name] = _Circuit(since=now)

    def record_failure(self, name: str, reason: str, now: float, policy: BackoffPolicy) -> float:
        """Open the breaker and return the seconds until the next attempt.

        Attempts that were already in flight when the breaker opened do not count as new failures.
        """
        circuit = self._circuits.setdefault(name, _Circuit(since=now))
        if circuit.retry_at is not None and now < circuit.retry_at:
            return circuit.retry_at - now
        circuit.failures, circuit.reason = circuit.failures + 1, REDACTOR.redact(reason)
        if circuit.failures == 1:
            circuit.since = now
        backoff_s = policy.delay_s(circuit.failures)
        circuit.retry_at, circuit.policy = now + backoff_s, policy
        return backoff_s

    def forget(self, name: str) -> None:
        """Remove the breaker of an operation that is no longer attempted."""
        self._circuits.pop(name, None)

    def failures(self, name: str) -> int:
        """Return the number of consecutive failures."""
        return self._circuits[name].failures if name in self._circuits else 0

    def describe(self, name: str, now: float) -> str:
        """Describe the last failure and the time until the next attempt."""
        circuit = self._circuits[name]
        count = f"{circuit.failures} times in a row" if circuit.failures > 1 else "once"
        wait_s = max(0.0, (circuit.retry_at or now) - now)
        return f"{name} failed {count}, retrying in {format_duration(wait_s)}: {circuit.reason}"

    def reset(self, name: str | None = None) -> None:
        """Close the named breaker and its scoped breakers, or all breakers if `name` is None."""
        for known in list(self._circuits):
            if name in (None, known, split_circuit_name(known)[0]):
                self.forget(known)

    def counts(self, now: float) -> tuple[int, int]:
        """Return the number of open or half-open breakers, and the total number."""
        return sum(each.state(now) != "closed" for each in self._circuits.values()), len(
            self._circuits
        )

    def views(self, now: float) -> tuple[CircuitView, ...]:
        """Remove idle breakers and return the rest, with closed breakers last."""
        for name, circuit in list(self._circuits.items()):
            if circuit.is_idle(now):
                del self._circuits[name]
        rows = [
            CircuitView(
                name=name,
                state=circuit.state(now),
                failures=circuit.failures,
                since_s=now - circuit.since,
                retry_in_s=None if circuit.retry_at is None else max(0.0, circuit.retry_at - now),
                reason=circuit.reason,
                tier=None if circuit.policy is None else circuit.policy.tier(circuit.failures),
                max_tier=None if circuit.policy is None else len(circuit.policy.max_delays_s),
            )
            for name, circuit in self._circuits.items()
        ]
        return tuple(sorted(rows, key=lambda view: (view.state == "closed", view.name)))
