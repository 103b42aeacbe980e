"""The interface between the autoscaler and a system that runs workers."""

import datetime as dt
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Literal, Protocol

InstanceState = Literal["queued", "running", "stopping", "ended"]
"""`queued` is not billed. `running` includes provisioning. `ended` is no longer billed."""


class BackendError(Exception):
    """A backend request failed. It may still have taken effect."""


class RejectedError(BackendError):
    """A backend request failed and is known to have started nothing."""


@dataclass(frozen=True, slots=True)
class Instance:
    """A batch job or cloud instance, as its backend reports it.

    Attributes:
        name: The name of its launch.
        billed_s: The time billed so far.
        price: US dollars per hour, if the backend reports it.
        provider: The provider's name, once it is known.
        id: The provider's ID for the instance, once it is known.
        detail: The backend's own status, such as `PREEMPTED`.
        is_provisioning: Whether it is billed, but its commands have not started yet.
    """

    name: str
    state: InstanceState
    billed_s: float
    price: float | None = None
    provider: str | None = None
    id: str | None = None
    detail: str = ""
    is_provisioning: bool = False


@dataclass(frozen=True, slots=True)
class WorkerSpec:
    """A worker to launch.

    Attributes:
        name: A unique name for the instance and its node.
        duration_s: The time after which the backend must end the instance, in whole minutes.
        max_price: The highest acceptable price in US dollars per hour, if there is a budget.
        profile: The node's settings profile, or None to choose one from the hardware.
        setup: Shell commands to run before the node.
        env: Environment variables for the node.
    """

    name: str
    duration_s: int
    max_price: float | None
    profile: str | None
    setup: tuple[str, ...]
    env: Mapping[str, str]

    @property
    def node_arguments(self) -> tuple[str, ...]:
        """The arguments of the `ringrift` program."""
        return ("node",) if self.profile is None else ("node", f"--profile={self.profile}")


class Backend(Protocol):
    """Lists, launches and stops instances by name. Every method can raise `BackendError`."""

    @property
    def address(self) -> str:
        """Identifies the system, so that a ledger is never compared with another system's list."""
        ...

    @property
    def overhead_s(self) -> int:
        """The longest time that startup and shutdown are billed beyond `WorkerSpec.duration_s`."""
        ...

    def list(self, prefix: str, expected: Collection[str]) -> list[Instance]:
        """List active instances whose names start with `prefix`, and ended ones in `expected`.

        The list may be stale, and may omit instances that ended some time ago.
        """
        ...

    def validate(self, spec: WorkerSpec) -> None:
        """Check that the backend would accept a launch, without starting anything."""
        ...

    def launch(self, spec: WorkerSpec, join_token: str) -> None:
        """Start a worker. Raises `RejectedError` only if it certainly did not start."""
        ...

    def stop(self, name: str) -> None:
        """Stop an instance gracefully and delete its join token. Succeeds if there is none."""
        ...


def to_unix_time(time: dt.datetime) -> float:
    """Convert a provider's timestamp, which is in UTC unless it names a zone."""
    return time.replace(tzinfo=time.tzinfo or dt.UTC).timestamp()
