"""The response bodies of a node's read-only HTTP routes.

Unknown values are None, never zero or a default. Ages are in seconds before the response's `at`, so
clients need not compare clocks across machines. Older nodes may omit fields that have defaults.
"""

from typing import Final, Literal

import msgspec

from ringrift.wire.actions import ActionRequest

MetricValue = int | float | str | None
NodeMode = Literal["active", "draining", "drained"]
ConfigMode = Literal["active", "paused"]
LoopState = Literal["starting", "running", "backing-off", "crash-looping", "stopped"]
StageState = Literal["idle", "running", "waiting", "blocked"]
WorkState = Literal["pending", "claimed", "completed", "failed", "cancelled"]
Severity = Literal["problem", "warning"]
Subject = Literal["cluster", "node", "config", "work"]
CircuitState = Literal["closed", "open", "half open"]
ModelStatus = Literal["candidate", "generator", "champion", "rejected", "retired"]
Readiness = Literal[
    "ready", "starting", "no_leader", "catching_up", "stopping", "duplicate", "diverged", "stalled"
]
PeerRole = Literal["leader", "follower"]
FeedbackName = Literal["velocity", "promotion", "regression", "quality", "growth"]


class View(msgspec.Struct, frozen=True, kw_only=True):
    """The base class for immutable views. Decoding ignores fields added by newer nodes."""


class FixStep(View, frozen=True):
    """One step of a suggested fix.

    Attributes:
        text: The instruction.
        command: The arguments after `ringrift`, without `--data` or `--url`. May be empty.
        node: The node on whose machine the command must run, or None for any machine.
        voter: Whether only a voter accepts the command.
        shell: The complete command line, ready to paste.
        host: The machine to run `shell` on, or empty for the operator's own.
    """

    text: str
    command: tuple[str, ...] = ()
    node: str | None = None
    voter: bool = False
    shell: str = ""
    host: str = ""


class Advice(View, frozen=True):
    """How to report a background loop's failure. The loop's `reason` is the cause.

    Attributes:
        kind: A stable problem code, such as `backup_failed`.
        what: A short title that stays the same while the failure lasts.
        fix: The steps to run on the failing node.
        so: The consequence.
        severity: The severity to report.
    """

    kind: str
    what: str
    fix: tuple[FixStep, ...]
    so: str = ""
    severity: Severity = "warning"


class LoopView(View, frozen=True):
    """A supervised background loop or controller on this node.

    Attributes:
        name: The loop's name.
        state: The loop's lifecycle state.
        healthy: Whether it is healthy, or None if unknown.
        reason: The loop's latest status or error message.
        interval_s: Seconds between runs, if it is periodic.
        last_run_age_s: Seconds since its last run.
        runs: The number of runs.
        failures: The number of failures.
        restarts: The number of restarts.
        figures: Loop-specific metrics.
        since_s: Seconds since its health last changed.
        advice: A suggested fix for its current failure.
    """

    name: str
    state: LoopState
    healthy: bool | None
    reason: str
    interval_s: float | None
    last_run_age_s: float | None
    runs: int
    failures: int
    restarts: int
    figures: dict[str, MetricValue] = {}
    since_s: float | None = None
    advice: Advice | None = None


class StageView(View, frozen=True):
    """The current activity in one of the seven pipeline stages.

    Attributes:
        name: The stage's name, such as `SELFPLAY`.
        state: The stage's state.
        reason: An explanation of the state.
        last_done_age_s: Seconds since it last completed work.
        figures: Stage-specific metrics.
    """

    name: str
    state: StageState
    reason: str
    last_done_age_s: float | None
    figures: dict[str, MetricValue] = {}


class ProgressView(View, frozen=True):
    """The latest progress report from a running job.

    Attributes:
        done: Units completed.
        total: Units to complete.
        unit: What is counted, such as `games`.
        rate: Units per second.
        age_s: Seconds since the report.
        figures: Job-specific metrics, such as `policy_loss`.
    """

    done: int
    total: int
    unit: str
    rate: float | None
    age_s: float
    figures: dict[str, float] = {}


class WaitReasonView(View, frozen=True):
    """The reason why a pending work item has not been claimed.

    Attributes:
        code: A stable reason code, such as `no_slot`.
        text: A short phrase shared by all items with this reason, such as `no free slot`.
        detail: Specifics for this item, such as `all 4 slots are in use`.
        blocked: Whether the item needs an operator or a repair, rather than its turn in the queue.
    """

    code: str
    text: str
    detail: str = ""
    blocked: bool = False


class WaitCountView(View, frozen=True):
    """The number of pending work items that share a reason.

    Attributes:
        reason: The shared reason, without item-specific detail.
        count: The number of items.
    """

    reason: WaitReasonView
    count: int


class WorkView(View, frozen=True):
    """A work item.

    Attributes:
        id: The item's ID.
        kind: `selfplay`, `training` or `evaluation`.
        config: The game configuration.
        state: The item's state in the queue.
        priority: The item's priority. Higher values are claimed first.
        attempts: The number of attempts used.
        max_attempts: The attempts allowed before it fails permanently.
        node: The node that claimed it.
        claim: The claim's Raft log index.
        summary: A one-line description.
        error: The latest error message.
        age_s: Seconds since it ended, was claimed or was queued, in that order of preference.
        progress: The running job's progress, if known.
        target: The node that it is reserved for.
        waiting: Why it has not been claimed, if it is pending.
        last_node: The node that ran its latest attempt, if known.
    """

    id: int
    kind: str
    config: str
    state: WorkState
    priority: int
    attempts: int
    max_attempts: int
    node: str | None
    claim: int | None
    summary: str
    error: str | None
    age_s: float | None
    progress: ProgressView | None = None
    target: str | None = None
    waiting: WaitReasonView | None = None
    last_node: str | None = None


class RatingView(View, frozen=True):
    """A maximum-likelihood rating relative to the game configuration's anchor baseline.

    Attributes:
        elo: The Elo rating, or None if unrated.
        standard_error: The rating's standard error.
        games: The number of rated games.
        warm_start: The baseline whose games trained the first model, or None without a warm start.
    """

    elo: float | None
    standard_error: float | None
    games: int
    warm_start: str | None = None


class MatchView(View, frozen=True):
    """The combined results of one model against one opponent.

    Attributes:
        opponent: A model hash or baseline name.
        games: Games played.
        wins: Games won.
        openings: Openings played, each in every seat rotation.
        score: The fraction of games won.
        low: The lower 95% confidence bound on the score, with each opening as one sample.
        high: The upper 95% confidence bound.
        early: Whether early stopping was allowed, which biases the score away from even.
    """

    opponent: str
    games: int
    wins: int
    openings: int
    score: float
    low: float
    high: float
    early: bool = False


class CheckView(View, frozen=True):
    """One promotion check.

    Attributes:
        name: The check's name.
        required: The threshold.
        actual: The measured result.
        passed: Whether it passed, or None if it is informational.
    """

    name: str
    required: str
    actual: str
    passed: bool | None


class VerdictView(View, frozen=True):
    """The promotion decision for a candidate.

    Attributes:
        decision: The outcome.
        against: The champion that it was compared with, if any.
        checks: The checks behind the decision.
        reason: The explanation for a decision made without checks.
    """

    decision: Literal["promoted", "rejected", "undecided"]
    against: str | None
    checks: tuple[CheckView, ...]
    reason: str = ""


class TrainingView(View, frozen=True):
    """Statistics from the training job that produced a model.

    Attributes:
        rows: Samples in the dataset.
        rows_drawn: Samples drawn during training.
        steps: Optimizer steps.
        reuse: Samples drawn per new full-search sample.
        policy_loss: The training policy loss.
        value_loss: The training value loss.
        holdout_policy_loss: The validation policy loss.
        holdout_value_loss: The validation value loss.
        seconds: The job's duration.
        architecture: The network architecture.
    """

    rows: int
    rows_drawn: int
    steps: int
    reuse: float
    policy_loss: float
    value_loss: float
    holdout_policy_loss: float | None
    holdout_value_loss: float | None
    seconds: float
    architecture: str | None = None


class ModelView(View, frozen=True):
    """A model's origin, strength and promotion status.

    Attributes:
        sha256: The hash of its weights file.
        config: The game configuration.
        generation: The model's sequence number within the configuration.
        parent: The model that it was trained from.
        status: The model's current role. `generator` is the self-play model.
        games_seen: The configuration's game count when it was trained; 0 if it was imported.
        age_s: Seconds since it was published.
        rating: The model's rating.
        matches: The model's results against each opponent.
        verdict: The model's promotion decision, if any.
        training: The model's training statistics, or None if it was imported.
        origin: For an imported model, its source and the member that imported it.
        promoted_s: Seconds since each of its promotions in this node's history.
    """

    sha256: str
    config: str
    generation: int
    parent: str | None
    status: ModelStatus
    games_seen: int
    age_s: float | None
    rating: RatingView
    matches: tuple[MatchView, ...]
    verdict: VerdictView | None
    training: TrainingView | None
    origin: str | None = None
    promoted_s: tuple[float, ...] = ()


class StageAgeView(View, frozen=True):
    """How recently a pipeline stage completed work for one game configuration.

    Attributes:
        name: The stage's name.
        age_s: Seconds since it last completed, or None if it never has.
        limit_s: The age beyond which it counts as stalled.
        busy: Whether it is running.
        uptime_s: The longest uptime of a current node. A stall requires this to exceed `limit_s`
            too.
    """

    name: str
    age_s: float | None
    limit_s: float
    busy: bool
    uptime_s: float | None = None


class ShareView(View, frozen=True):
    """A game configuration's share of self-play.

    Attributes:
        wanted: The target share, from 0 to 1.
        got: The actual share over the last hour.
        factors: Multipliers whose product, normalized across configurations, gives the target.
    """

    wanted: float
    got: float | None
    factors: dict[str, float]


class FeedbackView(View, frozen=True):
    """A feedback loop's current effect on one game configuration.

    Attributes:
        name: The feedback loop's name.
        config: The game configuration.
        signal: The measured input. If it is None, `factor` is 1.
        error: The signal's standard error.
        age_s: Seconds since the measurement.
        unit: The signal's unit.
        effect: A description of what `factor` controls.
        factor: The loop's output.
        low: The minimum factor.
        high: The maximum factor.
        on: Whether the loop is enabled. A disabled loop reports its factor without applying it.
        by: The member that disabled it.
        since_s: Seconds since the factor last changed.
    """

    name: str
    config: str
    signal: float | None
    error: float | None
    age_s: float | None
    unit: str
    effect: str
    factor: float
    low: float
    high: float
    on: bool
    by: str | None = None
    since_s: float | None = None


class ArchitectureView(View, frozen=True):
    """The cost and strength of one architecture in one game configuration.

    Attributes:
        config: The game configuration.
        name: The architecture, or None for models that did not record it.
        networks: The number of models.
        games: The number of games attributed to those models.
        slot_s: Slot-seconds of self-play, training and evaluation, at the current cost per game.
        newest_rating: The rating of the newest rated model.
    """

    config: str
    name: str | None
    networks: int
    games: int
    slot_s: float | None
    newest_rating: RatingView | None


class ConfigView(View, frozen=True):
    """The training status of a game configuration.

    Attributes:
        name: The configuration's name, such as `hex8_2p`.
        mode: Whether it is active or paused.
        games: Total games.
        shards: Total shards.
        full_rows: Total full-search samples.
        games_per_s: The rate at which its games were recently registered.
        generation: The latest model generation.
        generator: The hash of the self-play model.
        champion: The hash of the champion.
        champion_rating: The champion's rating.
        games_since_training: Games added since the last training job.
        champion_before: The model that a rollback would restore.
        share: The configuration's share of self-play.
        stages: How recently each pipeline stage completed.
        new_rows: Full-search samples added since the last training attempt.
        rows_due: The new samples required for the next training job, or None if none is planned.
        live_games_per_s: The speed of its running self-play jobs, or else `games_per_s`.
    """

    name: str
    mode: ConfigMode
    games: int
    shards: int
    full_rows: int
    games_per_s: float | None
    generation: int
    generator: str | None
    champion: str | None
    champion_rating: RatingView | None
    games_since_training: int
    champion_before: str | None = None
    share: ShareView | None = None
    stages: tuple[StageAgeView, ...] | None = None
    new_rows: int | None = None
    rows_due: int | None = None
    live_games_per_s: float | None = None

    @property
    def current_games_per_s(self) -> float | None:
        """The speed to display: the live estimate, or the registered rate from an older node."""
        return self.games_per_s if self.live_games_per_s is None else self.live_games_per_s


class GpuView(View, frozen=True):
    """A GPU or MIG instance.

    Attributes:
        name: The GPU's model name.
        busy_percent: The GPU's utilization, which is unknown for a MIG instance.
        memory_used_bytes: Memory in use.
        memory_bytes: Total memory.
        work: The jobs running on it.
    """

    name: str
    busy_percent: float | None
    memory_used_bytes: int | None
    memory_bytes: int | None
    work: tuple[str, ...] = ()


class CircuitView(View, frozen=True):
    """A circuit breaker, which suspends a failing operation.

    Attributes:
        name: The protected operation.
        state: The breaker's state. A half-open breaker allows one attempt.
        failures: The number of consecutive failures.
        since_s: Seconds since failures began or, if it is closed, since the last success.
        retry_in_s: Seconds until the next attempt.
        reason: The latest error message.
    """

    name: str
    state: CircuitState
    failures: int
    since_s: float
    retry_in_s: float | None
    reason: str


class NodeView(View, frozen=True):
    """A node's desired state and, while it is alive, its latest metrics.

    Attributes:
        id: The node's ID.
        name: The node's name.
        votes: Whether it is currently a Raft voter.
        items: The number of work items that it has claimed.
        mode: The node's drain status.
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
        games_per_s: The combined speed of its running self-play jobs.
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
        supported_format: The newest state format that it supports.
        ephemeral: Whether it leaves the cluster when it stops.
        instance_id: The member's ID at the hosting provider.
        left: Whether it is an ephemeral member that has left.
        data: The member's data directory.
        port_offset: The member's `--port-offset`.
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


class ProblemView(View, frozen=True):
    """A detected problem, with its cause and a suggested fix.

    Attributes:
        kind: A stable problem code.
        severity: `problem`, or the less severe `warning`.
        what: A short title.
        because: The cause.
        so: The consequence.
        cure: The steps of `fix` on one line.
        subject: The type of object affected.
        about: The affected node, background loop, work item or game configuration.
        since_s: The problem's duration in seconds.
        remedy: An action that resolves it, if there is one.
        fix: The steps that resolve it.
        loops: The failing background loops of a `loop_fails` problem. Empty on earlier releases.
    """

    kind: str
    severity: Severity
    what: str
    because: str
    so: str = ""
    cure: str = ""
    subject: Subject = "cluster"
    about: str = ""
    since_s: float | None = None
    remedy: ActionRequest | None = None
    fix: tuple[FixStep, ...] = ()
    loops: tuple[str, ...] = ()


class ScoreComponentView(View, frozen=True):
    """One component of a health or resilience score.

    Attributes:
        name: The component's name.
        weight: The component's weight in the score.
        value: The component's value from 0 to 1, or None if unknown.
        reason: An explanation of the value.
    """

    name: str
    weight: float
    value: float | None
    reason: str


class HealthView(View, frozen=True):
    """A health or resilience score.

    Attributes:
        score: From 0 (worst) to 1 (best), or None if unknown.
        level: `HEALTHY`, `WARNING`, `DEGRADED` or `CRITICAL`.
        parts: The score's components.
    """

    score: float | None
    level: str | None
    parts: tuple[ScoreComponentView, ...]


class ReplicasView(View, frozen=True):
    """Replica counts of the files that the cluster needs, counting only reachable nodes.

    Attributes:
        files: The number of required files.
        wanted: The target number of replicas, limited by the number of nodes that can store them.
        fewest: The lowest replica count of any required file, or None if there are no files.
        under_replicated: The number of files with fewer than `wanted` replicas.
        unavailable: The number of files with no reachable replica.
    """

    files: int
    wanted: int
    fewest: int | None
    under_replicated: int
    unavailable: int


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
        games_per_s: The cluster's current self-play speed, including jobs that are still running.
        replicas: The replica counts of required files.
        backups: The latest backup of each node that has backups configured.
        election_s: Seconds without a leader before the latest election that this node observed.
        role: `leader`, or `follower` for every other node, including non-voters.
        is_leader: Whether this node is the leader.
        voters_alive: The number of voters that are alive and responding.
        voter_quorum_size: The number of voters that form a majority.
        self: This node, in the format of `peers`.
        peers: The other current nodes by ID, for monitoring scripts of the previous system.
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


class ModelsView(View, frozen=True):
    """The response of `GET /models`.

    Attributes:
        at: When the view was built, in Unix seconds.
        anchor: The baseline that fixes the rating scale.
        anchor_elo: The anchor's rating.
        models: The models, oldest first.
        baselines: Baseline ratings, by game configuration and baseline name.
    """

    at: float
    anchor: str
    anchor_elo: float
    models: tuple[ModelView, ...]
    baselines: dict[str, dict[str, RatingView]]


class DayView(View, frozen=True):
    """The response of `GET /day` or `GET /hour`: metrics in equal intervals, oldest first.

    Attributes:
        at: The end of the last interval, in Unix seconds.
        step_s: The length of each interval.
        games: Games added in each interval, by game configuration.
        health: The cluster's health score, or None where this node has no data.
        load: The fraction of CPU used, by node ID, or None where this node has no data.
        gpu_load: The mean GPU utilization from 0 to 1, by the ID of each node that has GPUs.
        games_per_s: The cluster's self-play speed.
        resilience: This node's resilience score.
        work: Series named `running` and `pending` (items), and `completed` and `failed` (items per
            hour).
    """

    at: float
    step_s: int
    games: dict[str, tuple[int, ...]]
    health: tuple[float | None, ...]
    load: dict[str, tuple[float | None, ...]]
    gpu_load: dict[str, tuple[float | None, ...]] = {}
    games_per_s: tuple[float | None, ...] = ()
    resilience: tuple[float | None, ...] = ()
    work: dict[str, tuple[float | None, ...]] = {}


class EventView(View, frozen=True):
    """A recorded or streamed event.

    Attributes:
        seq: A per-node sequence number, counted since the data directory was created.
        at: The event's time, in Unix seconds.
        name: The event type, such as `MODEL_PROMOTED`.
        config: The game configuration concerned, if any.
        node: The node concerned, if any.
        index: The Raft log entry that caused it, if any.
        text: A one-line summary, for display.
        fields: The fields specific to the event type.
    """

    seq: int
    at: float
    name: str
    config: str | None
    node: str | None
    index: int | None
    text: str
    fields: dict[str, MetricValue] = {}


class EventsView(View, frozen=True):
    """The response of `GET /events/recent`.

    Attributes:
        events: The matching events, oldest first.
    """

    events: tuple[EventView, ...]


FEEDBACK_SETTING: Final = "pipeline.feedback_{}"
"""The format string for the name of the setting that enables a feedback loop."""
FROM_PROFILE: Final = "null"
"""The JSON value that unsets a cluster setting, so that the profile applies again."""
ADOPTED: Final = "settings"
"""The author recorded for settings adopted from the leader's profile."""


class SettingChangeView(View, frozen=True):
    """One change to a cluster setting.

    Attributes:
        index: The change's Raft log index.
        at: The change's time in Unix seconds, or None if the audit log no longer has it.
        by: The member that made it, or `settings` if it came from the leader's profile.
        value: The new JSON value. None means that a truncated audit entry may have changed it.
    """

    index: int
    at: float | None
    by: str
    value: str | None


class SettingView(View, frozen=True):
    """A cluster setting. Values are JSON-encoded strings.

    Attributes:
        name: The setting's name, as `section.field`.
        value: The effective value.
        by: The member that set it, or None if the leader's profile applies.
        before: The previous value, or None if it has not changed.
        default: The built-in default.
        bounds: The allowed values.
        meaning: A description of the setting.
        history: The setting's changes, newest first.
        was_unset: Whether `before` came from the profile.
    """

    name: str
    value: str
    by: str | None
    before: str | None
    default: str | None = None
    bounds: str | None = None
    meaning: str | None = None
    history: tuple[SettingChangeView, ...] | None = None
    was_unset: bool = False

    @property
    def undo_value(self) -> str | None:
        """The JSON value that reverses the last change, or None if there was no change."""
        return FROM_PROFILE if self.was_unset else self.before


class SettingsView(View, frozen=True):
    """The response of `GET /settings`.

    Attributes:
        settings: The cluster settings, as applied on this node.
    """

    settings: tuple[SettingView, ...]


class AuditLineView(View, frozen=True):
    """An entry in the audit log.

    Attributes:
        index: The Raft log index.
        at: The entry's time, in Unix seconds.
        by: The requesting member's ID, or the name of a controller on the leader.
        action: The command and its arguments.
        result: The result or the reason for refusal.
        refused: Whether the command was refused and had no effect.
    """

    index: int
    at: float
    by: str
    action: str
    result: str
    refused: bool


class AuditView(View, frozen=True):
    """The response of `GET /audit`.

    Attributes:
        lines: The latest entries, oldest first.
    """

    lines: tuple[AuditLineView, ...]


class ErrorView(View, frozen=True, omit_defaults=True):
    """The body of an HTTP error response.

    Attributes:
        error: The error message, for display.
        code: A stable result code, such as `token_used`, if the state machine refused an action.
    """

    error: str
    code: str | None = None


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
