"""The view of the whole cluster that `/status` returns."""

from typing import Literal

from ringrift.wire.views.base import View
from ringrift.wire.views.configs import ConfigView
from ringrift.wire.views.fleet import CostView, UpgradeView
from ringrift.wire.views.health import CircuitView, HealthView, LoopView, ProblemView
from ringrift.wire.views.learning import ArchitectureView, FeedbackView
from ringrift.wire.views.nodes import JoinRequestView, MemberView, NodeView, PeerRole, PeerView
from ringrift.wire.views.work import StageView, WaitCountView, WorkView

Readiness = Literal[
    "ready", "starting", "no_leader", "catching_up", "stopping", "duplicate", "diverged", "stalled"
]


class ReplicasView(View, frozen=True):
    """Replica counts of the files that the cluster needs, counting only reachable nodes.

    Attributes:
        files: The number of required files.
        wanted: The target number of replicas, limited by the number of nodes that can store them.
        fewest: The lowest replica count of any required file, or None if there are no files.
        under_replicated: The number of files with fewer than `wanted` replicas.
        unavailable: The number of files with no reachable replica.
        lost: The number of shards and current models that no member holds.
        not_backed_up: The number of files that are not in a backup which this node writes to S3
            or to a network file system.
    """

    files: int
    wanted: int
    fewest: int | None
    under_replicated: int
    unavailable: int
    lost: int | None = None
    not_backed_up: int | None = None


class BackupAgeView(View, frozen=True):
    """The latest backup of a node that has backups configured.

    Attributes:
        node: The node's ID.
        age_s: Seconds since its last successful backup, or None if it has not completed one.
        interval_s: The configured time between backups.
    """

    node: str
    age_s: float | None
    interval_s: float


class StatusView(View, frozen=True):
    """The response of `GET /status`: this node's status and its view of the cluster.

    Attributes:
        at: When the view was built, in Unix seconds.
        cluster: The cluster ID.
        node_id: This node's ID.
        name: This node's name.
        version: The ringrift version.
        profile: The settings profile.
        pid: The node's process ID.
        uptime_s: Seconds since the node started.
        leader_id: The leader's ID, or None if no leader is known.
        term: The current Raft term.
        voter_quorum_ok: Whether the cluster has a quorum.
        voters: The IDs of the Raft voters.
        alive_peers: The number of other nodes known to be alive.
        commit_index: The last Raft log index known to be committed.
        applied_index: The last Raft log index applied on this node.
        applied_age_s: The age of the last applied entry, in seconds.
        state_digest: `INDEX:DIGEST`. Nodes at the same index must have the same digest.
        healthy: Whether this node is healthy, or None if unknown.
        reason: An explanation of `healthy`.
        stages: The pipeline stages.
        loops: This node's background loops.
        members: All members, including operators, viewers and revoked members.
        nodes: The current nodes.
        configs: The game configurations.
        work_counts: The number of work items in each state.
        work: Up to 100 work items: running training and evaluation, then recent failures, running
            self-play, pending items and other finished items.
        problems: The current problems.
        circuits: This node's circuit breakers.
        health: The cluster's health score.
        resilience: This node's resilience score.
        feedback: The feedback loops of each game configuration.
        architectures: The cost and strength of each architecture.
        timing: The cluster's timing profile.
        readiness: The reason code returned by `GET /ready`.
        build: The build ID: the version and commit.
        supported_format: The newest state format that this node supports.
        active_format: The state format that the cluster uses.
        ephemeral: Whether this node leaves the cluster when it stops.
        instance_id: This node's ID at the hosting provider.
        data: This node's data directory.
        port_offset: This node's `--port-offset`.
        wait_reasons: All pending work items, counted by reason, most frequent first.
        games_per_s: The rate at which games were stored in the last ten minutes.
        replicas: The replica counts of required files.
        backups: The latest backup of each node that has backups configured.
        election_s: Seconds without a leader before the latest election that this node observed.
        role: `leader`, or `follower` for every other node, including non-voters.
        is_leader: Whether this node is the leader.
        voters_alive: The number of voters that are alive and responding.
        voter_quorum_size: The number of voters that form a majority.
        self: This node, in the format of `peers`.
        peers: The other current nodes by ID, for monitoring scripts of the previous system.
        upgrade: The progress of an upgrade, or None if all nodes run one build without a hold.
        cost: The cluster's hourly cost, or None if no machine's cost is known.
        election_percentiles_s: `p50`, `p95` and `p99` of `election_s` over the last 100 elections
            since this node started, or None if it has observed none.
        join_requests: The machines that are waiting to be admitted, oldest first.
        standalone: Whether this node runs alone, and no other machine can join it.
    """

    at: float
    cluster: str
    node_id: str
    name: str
    version: str
    profile: str
    pid: int
    uptime_s: float
    leader_id: str | None
    term: int
    voter_quorum_ok: bool
    voters: tuple[str, ...]
    alive_peers: int
    commit_index: int
    applied_index: int
    applied_age_s: float | None
    state_digest: str
    healthy: bool | None
    reason: str
    stages: tuple[StageView, ...]
    loops: tuple[LoopView, ...]
    members: tuple[MemberView, ...]
    nodes: tuple[NodeView, ...]
    configs: tuple[ConfigView, ...]
    work_counts: dict[str, int]
    work: tuple[WorkView, ...]
    problems: tuple[ProblemView, ...] | None = None
    circuits: tuple[CircuitView, ...] | None = None
    health: HealthView | None = None
    resilience: HealthView | None = None
    feedback: tuple[FeedbackView, ...] | None = None
    architectures: tuple[ArchitectureView, ...] | None = None
    timing: str | None = None
    readiness: Readiness | None = None
    build: str | None = None
    supported_format: int | None = None
    active_format: int | None = None
    ephemeral: bool | None = None
    instance_id: str | None = None
    data: str | None = None
    port_offset: int | None = None
    wait_reasons: tuple[WaitCountView, ...] | None = None
    games_per_s: float | None = None
    replicas: ReplicasView | None = None
    backups: tuple[BackupAgeView, ...] | None = None
    election_s: float | None = None
    role: PeerRole | None = None
    is_leader: bool | None = None
    voters_alive: int | None = None
    voter_quorum_size: int | None = None
    self: PeerView | None = None
    peers: dict[str, PeerView] | None = None
    upgrade: UpgradeView | None = None
    cost: CostView | None = None
    election_percentiles_s: dict[str, float] | None = None
    join_requests: tuple[JoinRequestView, ...] | None = None
    standalone: bool | None = None
