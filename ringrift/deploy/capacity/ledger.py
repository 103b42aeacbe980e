"""The autoscaler's durable record of its launches and spending.

A launch is recorded before it is requested, and reserves the most that it can cost. The backend
ends it after `duration_s`, so the budget holds even if the autoscaler never runs again. Once the
instance has ended, its actual cost replaces the reservation.
"""

import re
from typing import Annotated, Final, Literal

import msgspec

HOUR_S: Final = 3_600

Condition = Literal[
    "unlisted",
    "queued",
    "starting",
    "busy",
    "idle",
    "silent",
    "drained",
    "unknown",
    "stopping",
    "ended",
]
"""What the backend and the cluster together report about a launch. See `policy.classify`."""

Reason = Literal[
    "surplus",
    "budget",
    "time_limit",
    "idle",
    "silent",
    "not_joined",
    "unlisted",
    "untracked",
    "no_gpu",
    "ended",
]
"""Why a launch is being retired."""

_Amount = Annotated[float, msgspec.Meta(ge=0)]


class Launch(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A launch whose cost is not yet final. Times are in Unix seconds.

    Attributes:
        duration_s: The time limit given to the backend.
        overhead_s: The longest time that can be billed beyond the time limit.
        price: US dollars per hour: the maximum price until the backend reports the actual one.
            None if the pool has no budget.
        token_id: The ID of its join token.
        since: When it entered its current `condition`.
        billed_s: The billed time that the backend last reported.
        provisioning_s: The part of that time before its commands started.
        provider, instance_id, detail: The backend's latest description of the instance.
        node: The ID of its node, once that has started.
        is_voter: Whether an operator has made its node a voter.
        has_worked: Whether its node was ever seen with a job.
        reason, retired_at: Why and when the policy retired it.
        stopped_at: When the backend last confirmed a request to stop it.
    """

    name: str
    launched_at: float
    duration_s: int
    overhead_s: int
    price: _Amount | None
    token_id: str | None = None
    condition: Condition = "unlisted"
    since: float
    billed_s: _Amount = 0.0
    provisioning_s: _Amount = 0.0
    provider: str | None = None
    instance_id: str | None = None
    detail: str = ""
    node: str | None = None
    is_voter: bool = False
    has_worked: bool = False
    reason: Reason | None = None
    retired_at: float | None = None
    stopped_at: float | None = None

    @property
    def rate(self) -> float:
        """The hourly price that it counts against the hourly budget."""
        return 0.0 if self.condition == "ended" else self.price or 0.0

    @property
    def cost(self) -> float:
        """The cost so far."""
        return self.compute_cost(self.billed_s)

    @property
    def max_cost(self) -> float:
        """The most that it can cost in total."""
        if self.condition == "ended":
            return self.cost
        return self.compute_cost(max(self.billed_s, self.duration_s + self.overhead_s))

    def compute_cost(self, seconds: float) -> float:
        """Return the cost of running for `seconds`."""
        return (self.price or 0.0) * seconds / HOUR_S


class Ledger(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The launches and spending of one pool.

    Attributes:
        id: Eight random hex digits, which appear in the name of every launch.
        backend, cluster: The backend's address and the cluster ID of the open launches.
        settled: The final cost of all closed launches, in US dollars.
        failures: The number of consecutive rounds in which a launch failed.
        last_failure: The cause of the latest failure.
        retry_at: The time before which nothing is launched.
    """

    format: Literal[1] = 1
    pool: str
    id: str
    backend: str | None = None
    cluster: str | None = None
    settled: _Amount
    launches: tuple[Launch, ...]
    failures: int = 0
    last_failure: str = ""
    retry_at: float = 0.0

    @property
    def spent(self) -> float:
        """The cost so far."""
        return self.settled + sum(launch.cost for launch in self.launches)

    @property
    def committed(self) -> float:
        """The cost if every open launch runs to its time limit."""
        return self.settled + sum(launch.max_cost for launch in self.launches)

    @property
    def rate(self) -> float:
        """The hourly price of all open launches."""
        return sum(launch.rate for launch in self.launches)

    def build_name(self, number: int) -> str:
        """Return the name of a launch, given a random 24-bit number."""
        return f"{self.pool}-{self.id}-{number:06x}"

    def find_owner(self, name: str) -> str | None:
        """Return the ID of the ledger that launched an instance, or None if not of this pool."""
        match = re.fullmatch(rf"{self.pool}-([0-9a-f]{{8}})-[0-9a-f]{{6}}", name)
        return match[1] if match else None

    def with_launch(self, launch: Launch) -> Ledger:
        """Return the ledger with `launch` added or updated."""
        launches = {other.name: other for other in self.launches} | {launch.name: launch}
        return msgspec.structs.replace(self, launches=tuple(launches.values()))


def create_ledger(pool: str, number: int) -> Ledger:
    """Return an empty ledger, given a random 32-bit number."""
    return Ledger(pool=pool, id=f"{number:08x}", settled=0.0, launches=())
