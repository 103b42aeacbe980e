"""The response bodies of the routes that describe the queue, one work item or one node."""

from typing import Literal

from ringrift.wire.views import CircuitView, LoopView, NodeView, View, WorkView

CheckResult = Literal["pass", "wait", "fail", "skipped"]
Prospect = Literal["now", "later", "never", "unknown"]
AttemptOutcome = Literal["running", "completed", "failed", "released"]


class WorkListView(View, frozen=True):
    """The response of `GET /work`.

    Attributes:
        at: When the view was built, in Unix seconds.
        items: The selected work items: claimed, then pending, then finished.
    """

    at: float
    items: tuple[WorkView, ...]


class PlacementView(View, frozen=True):
    """Whether one node can run a work item.

    Attributes:
        node: The node's ID.
        checks: The result of each check, in order. Every node has the same checks, and those after
            the first failure are skipped.
        reason: The first obstacle, or an empty string if there is none.
        prospect: When the node can run the item.
    """

    node: str
    checks: dict[str, CheckResult]
    reason: str
    prospect: Prospect


class AttemptView(View, frozen=True):
    """One attempt to run a work item, as recorded in this node's history.

    Attributes:
        node: The ID of the node that claimed the item.
        started_at: The time of the claim, in Unix seconds.
        duration_s: How long the attempt ran, or has been running.
        outcome: How the attempt ended.
        reason: The error message, or the reason why the claim was released.
    """

    node: str
    started_at: float
    duration_s: float | None
    outcome: AttemptOutcome
    reason: str = ""


class WorkDetailView(View, frozen=True):
    """The response of `GET /work/{id}`.

    Attributes:
        at: When the view was built, in Unix seconds.
        item: The work item.
        placement: Each node's ability to run it, best first. Empty unless it is pending or failed.
        attempts: The item's attempts, oldest first.
        parameters: The job's parameters, formatted for display.
    """

    at: float
    item: WorkView
    placement: tuple[PlacementView, ...]
    attempts: tuple[AttemptView, ...]
    parameters: dict[str, str]


class PeerLinkView(View, frozen=True):
    """A connection between two nodes.

    Attributes:
        node: The peer's ID.
        rtt_ms: The round-trip time.
    """

    node: str
    rtt_ms: float | None


class NodeDetailView(View, frozen=True):
    """The response of `GET /nodes/{id}`. Fields that only the node itself knows may be None.

    Attributes:
        at: When the view was built, in Unix seconds.
        node: The node.
        work: The work items that it has claimed.
        error: Why the node could not be queried, or an empty string.
        profile: The name of its settings profile.
        loops: All of its background loops.
        circuits: All of its circuit breakers.
        peers: Its current connections.
        files: The number of required files that it stores.
        file_bytes: The total size of those files.
        sole_files: The number of required files that would be lost with its disk.
        settings: Its node-level settings that differ from the defaults, without secrets.
    """

    at: float
    node: NodeView
    work: tuple[WorkView, ...]
    error: str = ""
    profile: str | None = None
    loops: tuple[LoopView, ...] | None = None
    circuits: tuple[CircuitView, ...] | None = None
    peers: tuple[PeerLinkView, ...] | None = None
    files: int | None = None
    file_bytes: int | None = None
    sole_files: int | None = None
    settings: dict[str, str] | None = None


class AccessView(View, frozen=True):
    """The response of `GET /access`: what the caller is allowed to do on this connection.

    Attributes:
        role: The caller's member role, `local` on the Unix socket, or `anonymous` on loopback.
        actions: Whether the caller may submit actions.
        logs: Whether the caller may read logs.
    """

    role: str
    actions: bool
    logs: bool
