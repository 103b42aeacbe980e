"""Views of this node, its sentinel and the other members."""

from typing import Literal

from ringrift.wire.views.base import View
from ringrift.wire.views.health import CircuitView, LoopView

NodeMode = Literal["active", "draining", "drained"]

PeerRole = Literal["leader", "follower"]


class GpuView(View, frozen=True):
    """A GPU or MIG instance.

    Attributes:
        name: The GPU's model name.
        busy_percent: The GPU's utilization, which is unknown for a MIG instance.
        memory_used_bytes: Memory in use.
        memory_bytes: Total memory.
        work: The jobs running on it.
        idle_reason: Why it has no job, if that is known.
    """

    name: str
    busy_percent: float | None
    memory_used_bytes: int | None
    memory_bytes: int | None
    work: tuple[str, ...] = ()
    idle_reason: str | None = None


class FilesAtRiskView(View, frozen=True):
    """The required files that would be lost with a node's disk.

    Attributes:
        count: The number of its files without a copy on a durable node that is staying.
        examples: The kind and abbreviated hash of the first few.
        obstacle: How to make room for them, or None if another node can take them.
    """

    count: int
    examples: tuple[str, ...]
    obstacle: str | None


class NodeView(View, frozen=True):
    """A node's desired state and, while it is alive, its latest metrics.

    Attributes:
        id: The node's ID.
        name: The node's name.
        votes: Whether it is currently a Raft voter.
        items: The number of work items that it has claimed.
        mode: The node's drain status. A drained node has no jobs and no files at risk.
        restart_generation: The number of restarts requested.
        alive: Whether it is alive, or None if unknown.
        age_s: Seconds since its current boot registered with the cluster.
        version: The node's build ID.
        slots: Total compute slots.
        slots_busy: Compute slots in use.
        cpu_percent: CPU utilization.
        memory_percent: Memory utilization.
        memory_pressure_tier: `NORMAL`, `CAUTION`, `WARNING`, `CRITICAL` or `EMERGENCY`.
        disk_free_bytes: Free disk space.
        loop_lag_ms: The 99th percentile of event loop lag.
        gpus_busy_percent: The utilization of each GPU.
        sick_loops: The names of its unhealthy background loops.
        cards: The node's GPUs.
        kinds: The kinds of work that it runs.
        restarting: Whether a planned restart is in progress.
        silent: Whether it is a voter that stopped responding, even before gossip confirms it.
        unreachable_s: Seconds since it became unreachable, or None if it is not.
        games_per_s: The rate at which its games were stored in the last ten minutes.
        cores: The number of CPU cores available to it.
        memory_bytes: Total memory.
        disk_bytes: The size of the file system that holds its data directory.
        circuits: The circuit breakers that are not closed. Long lists are truncated.
        circuit_count: The total number of its circuit breakers.
        failing_loops: Its unhealthy background loops. Long lists are truncated.
        loop_count: The total number of its background loops.
        inbound: Whether it accepts connections on its peer port. If not, it uses relays.
        rtt_ms: The round-trip time from this node, if they are directly connected.
        clock_offset_s: How far its clock is ahead of this node's clock.
        certificate_expires_s: Seconds until its certificate expires.
        signer: Whether it can sign certificates.
        open_circuit_count: The number of its circuit breakers that are not closed.
        quarantined: Whether it gets no work because it misreported evaluation results.
        boot: The number of times that it has started.
        readiness: The reason code of its `GET /ready`, or None if it has not reported one.
        format_held: Whether it holds the state format, or None if unknown.
        provider: The name of its hosting provider.
        cost_per_hour: Its price in US dollars.
        files_at_risk: The files that would be lost with its disk, if any are known.
    """

    id: str
    name: str
    votes: bool
    items: int
    mode: NodeMode
    restart_generation: int
    alive: bool | None
    age_s: float | None
    version: str | None
    slots: int | None
    slots_busy: int | None
    cpu_percent: float | None
    memory_percent: float | None
    memory_pressure_tier: str | None
    disk_free_bytes: int | None
    loop_lag_ms: float | None
    gpus_busy_percent: tuple[float, ...] = ()
    sick_loops: tuple[str, ...] | None = None
    cards: tuple[GpuView, ...] = ()
    kinds: tuple[str, ...] | None = None
    restarting: bool = False
    silent: bool = False
    unreachable_s: float | None = None
    games_per_s: float | None = None
    cores: int | None = None
    memory_bytes: int | None = None
    disk_bytes: int | None = None
    circuits: tuple[CircuitView, ...] | None = None
    circuit_count: int | None = None
    failing_loops: tuple[LoopView, ...] | None = None
    loop_count: int | None = None
    inbound: bool | None = None
    rtt_ms: float | None = None
    clock_offset_s: float | None = None
    certificate_expires_s: float | None = None
    signer: bool | None = None
    open_circuit_count: int | None = None
    quarantined: bool = False
    boot: int | None = None
    readiness: str | None = None
    format_held: bool | None = None
    provider: str | None = None
    cost_per_hour: float | None = None
    files_at_risk: FilesAtRiskView | None = None


class PeerView(View, frozen=True, omit_defaults=True):
    """A node, with the field names of the previous system. New clients should read `nodes`.

    Unknown values are omitted, because existing scripts compare them with numbers.

    Attributes:
        node_id: The node's ID.
        name: The node's name.
        role: `leader`, or `follower` for every other node, including non-voters.
        selfplay_jobs: The number of self-play items that it has claimed.
        training_jobs: The number of training items that it has claimed.
        host: The host of its first advertised address.
        last_heartbeat: In Unix seconds, the current time if it is alive, or else when this node
            last received gossip from it.
        nat_blocked: Whether it is reachable only through relays.
        cpu_percent: CPU utilization.
        memory_percent: Memory utilization.
        disk_percent: Disk utilization.
        disk_free_gb: Free disk space in GiB.
        has_gpu: Whether it has a usable GPU.
        gpu_name: The GPU's model name.
        gpu_percent: The mean utilization of its GPUs.
    """

    node_id: str
    name: str
    role: PeerRole
    selfplay_jobs: int
    training_jobs: int
    host: str | None = None
    last_heartbeat: int | None = None
    nat_blocked: bool | None = None
    cpu_percent: float | None = None
    memory_percent: float | None = None
    disk_percent: float | None = None
    disk_free_gb: float | None = None
    has_gpu: bool | None = None
    gpu_name: str | None = None
    gpu_percent: float | None = None


class MemberView(View, frozen=True):
    """A current or former member: a node, operator or viewer.

    Attributes:
        id: The member's ID.
        name: The member's name.
        role: `node`, `voter`, `operator` or `viewer`.
        machine: Whether its role is `node` or `voter`.
        votes: Whether it is currently a Raft voter.
        revoked: Whether its access was revoked.
        alive: Whether it is alive, or None if unknown.
        mode: The member's drain status.
        version: The member's build ID.
        addresses: The member's advertised addresses, as HOST:PORT.
        warnings: The consequences of losing this member.
        supported_format: The newest state format that it supports, or the format that it holds.
        ephemeral: Whether it leaves the cluster when it stops.
        instance_id: The member's ID at the hosting provider.
        left: Whether it is an ephemeral member that has left.
        data: The member's data directory.
        port_offset: The member's `--port-offset`.
        quarantined: Whether it gets no work because it misreported evaluation results.
        panel_key: The Ed25519 public key with which it signs evaluation results and votes.
        provider: The name of its hosting provider.
        cost_per_hour: Its price in US dollars.
        provider_instance_id: The ID of its instance in the latest fleet report.
    """

    id: str
    name: str
    role: str
    machine: bool
    votes: bool
    revoked: bool
    alive: bool | None
    mode: str
    version: str | None
    addresses: tuple[str, ...]
    warnings: tuple[str, ...] = ()
    supported_format: int | None = None
    ephemeral: bool | None = None
    instance_id: str | None = None
    left: bool = False
    data: str | None = None
    port_offset: int | None = None
    quarantined: bool = False
    panel_key: str | None = None
    provider: str | None = None
    cost_per_hour: float | None = None
    provider_instance_id: str | None = None


class SentinelView(View, frozen=True):
    """The response of `GET /status` on the sentinel's port (8790 by default).

    Attributes:
        node_pid: The supervised node's process ID.
        node_alive: Whether the node's process is running.
        node_answers: Whether the node responds to HTTP requests.
        restarts: The number of times that the sentinel restarted the node.
        last_exit: How the node last exited.
        last_restart_age_s: Seconds since the last restart.
        resilience_score: From 0 to 1, or None while the node does not respond.
        resilience_level: `HEALTHY`, `WARNING`, `DEGRADED` or `CRITICAL`.
        components: The score's components.
        formula: How the components are weighted.
        memory_pressure_tier: The machine's memory pressure tier.
        memory_percent: The machine's memory utilization.
    """

    node_pid: int | None
    node_alive: bool
    node_answers: bool
    restarts: int
    last_exit: str | None
    last_restart_age_s: float | None
    resilience_score: float | None
    resilience_level: str | None
    components: dict[str, float | None]
    formula: str
    memory_pressure_tier: str | None
    memory_percent: float | None


class JoinRequestView(View, frozen=True):
    """A machine that has asked to join without a token.

    Attributes:
        code: The code that `ringrift join` must show on that machine.
        name: The name that it chose.
        address: The IP address from which it connected.
        expires_in_s: Seconds until the request expires.
        role: The role with which an operator approved it, or None until then.
    """

    code: str
    name: str
    address: str
    expires_in_s: float
    role: str | None = None
