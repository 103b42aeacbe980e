"""A host as the operator's machine sees it: its observed state, and the errors of its agent."""

from collections.abc import Mapping
from typing import Any, Literal, Protocol

import msgspec

from ringrift.wire.certificates import CertificateError, read_certificates
from ringrift.wire.views import StatusView


class HostError(Exception):
    """An operation on a host failed. `exit_code` is set if a command caused the failure."""

    def __init__(self, message: str, exit_code: int | None = None) -> None:
        super().__init__(message)
        self.exit_code = exit_code


class UnreachableError(HostError):
    """The host cannot be reached. An operation that was already sent may still take effect."""


class Transport(Protocol):
    """A connection to a host's agent. `agent/server.py` lists the operations."""

    def call(self, operation: str, arguments: Mapping[str, object], timeout_s: float) -> Any:
        """Run an operation and return its result. Raises `HostError`."""
        ...

    def close(self) -> None:
        """Disconnect, which releases the host's lock."""
        ...


class HostState(msgspec.Struct, frozen=True, kw_only=True):
    """What the agent observed on a host.

    Attributes:
        service: The state of the service, or `manual` if the node runs outside it.
        supervisor: What runs the service. Without systemd, nothing starts it at boot.
        needs_linger: Whether it is a user service that would stop at logout.
        data: The data directory.
        installed: The installed releases.
        release: The release that the service starts.
        previous: The release before the last upgrade.
        previous_format: The newest state format that `previous` supports.
        running: The release that the service is running.
        trial: The release of a switch that is neither confirmed nor undone.
        trial_change: The ID of that switch's change.
        release_age_s: The time since it was switched to `release`.
        architecture: The CPU architecture.
        torch_build: The PyTorch build of `release`.
        lock_holder: The command that holds the host's lock.
        rejected: The ID of the last change that was undone because the node failed on it.
        node_id: The member's ID, or None if the host has not joined.
        cluster: The member's cluster ID.
        votes: Whether the member starts as a voter.
        signs: Whether it has a signing certificate.
        root_certificate: The root certificate of the member's cluster, as PEM.
        certificate: The member's certificate chain, as PEM.
        time: The host's Unix time.
        has_root_key: Whether the root key of a new cluster is still on the host.
        configured: Whether the service matches the inventory.
        differences: The fields and variables that differ from the inventory, without values.
        rebuilt: Whether the release got another PyTorch build that no restart has confirmed.
        stale: Whether the node has been running since before its configuration changed.
        held: Whether the host holds the state format.
        obstacle: Why the host cannot be managed as the inventory describes.
        status: The node's status, or None if it does not respond.
    """

    service: Literal["missing", "stopped", "failed", "running", "manual"] = "missing"
    supervisor: Literal["systemd", "sentinel"] = "systemd"
    needs_linger: bool = False
    data: str = ""
    installed: tuple[str, ...] = ()
    release: str | None = None
    previous: str | None = None
    previous_format: int | None = None
    running: str | None = None
    trial: str | None = None
    trial_change: str | None = None
    release_age_s: float = 0.0
    architecture: str = ""
    torch_build: str | None = None
    lock_holder: str | None = None
    rejected: str | None = None
    node_id: str | None = None
    cluster: str | None = None
    votes: bool = False
    signs: bool = False
    root_certificate: str | None = None
    certificate: str | None = None
    time: float = 0.0
    has_root_key: bool = False
    configured: bool = False
    differences: tuple[str, ...] = ()
    rebuilt: bool = False
    stale: bool = False
    held: bool = False
    obstacle: str | None = None
    status: StatusView | None = None

    @property
    def has_process(self) -> bool:
        """Whether a node is running, even if it does not respond."""
        return self.service in ("running", "manual") or self.status is not None

    @property
    def needs_token(self) -> bool:
        """Whether it is a non-voter whose certificate has expired. Voters renew automatically."""
        if self.certificate is None or self.votes:
            return False
        try:
            certificate = read_certificates(self.certificate.encode())[0]
        except CertificateError:
            return False  # The node reports damaged credentials when it starts.
        return self.time >= certificate.not_valid_after_utc.timestamp()

    @property
    def kinds(self) -> tuple[str, ...]:
        """The kinds of jobs that the node runs. Empty if it does not respond."""
        nodes = () if self.status is None else self.status.nodes
        return next((node.kinds or () for node in nodes if node.id == self.node_id), ())

    @property
    def host_kind(self) -> tuple[object, ...]:
        """What decides which code a release runs here: the platform, GPUs and kinds of jobs."""
        nodes = () if self.status is None else self.status.nodes
        gpus = {gpu.name for node in nodes if node.id == self.node_id for gpu in node.cards}
        return self.architecture, self.torch_build, frozenset(gpus), frozenset(self.kinds)

    def has_confirmed(self, release: str) -> bool:
        """Return whether the node runs a release, and has passed its rollout."""
        return self.release == self.running == release and self.trial is None

    @property
    def readiness(self) -> str:
        """`ready`, or the reason that the node is not ready."""
        status = self.status
        if status is None:
            return "not_responding" if self.has_process else "not_running"
        if status.readiness is not None:
            return status.readiness
        if status.leader_id is None:  # Version 0.1.0 does not report readiness.
            return "no_leader"
        return "ready" if status.applied_index >= status.commit_index else "catching_up"

    @property
    def is_ready(self) -> bool:
        """Whether the node has a leader and is caught up."""
        return self.readiness == "ready"


def find_cluster_status(states: Mapping[str, HostState]) -> tuple[str, StatusView] | None:
    """Return the host with the best view of the cluster and that view, or None without a leader."""
    views = [
        (name, state.status)
        for name, state in states.items()
        if state.status is not None and state.status.leader_id and state.status.voter_quorum_ok
    ]

    def rank(view: tuple[str, StatusView]) -> tuple[int, bool, bool, int]:
        status = view[1]
        is_leader, is_voter = status.node_id == status.leader_id, status.node_id in status.voters
        return status.term, is_leader, is_voter, status.applied_index

    return max(views, key=rank, default=None)
