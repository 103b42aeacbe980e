"""What a node shows to anybody who may look: the bodies of its GET routes.

A figure that is not known is None, never a zero or a default. Ages are seconds before `at`, so that
a reader never compares two machines' clocks.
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
FeedbackName = Literal["velocity", "promotion", "regression", "quality", "growth"]


class View(msgspec.Struct, frozen=True, kw_only=True):
    """Base of every view: frozen, keyword-only, tolerant of fields from a newer node."""


class FixStep(View, frozen=True):
    """One step of a suggested fix: an instruction, and optionally a command that carries it out.

    `command` holds the arguments after `ringrift`, without `--data` or `--url`; see `wire.fixes`.
    `node` is the ID of the node on whose machine the command must run. If it is None, the command
    runs wherever the operator is. `voter` marks a command that only a voter accepts.

    `wire.fixes` sets `shell` to the complete command line and `host` to the machine to run it on,
    which is empty for the operator's own.
    """

    text: str
    command: tuple[str, ...] = ()
    node: str | None = None
    voter: bool = False
    shell: str = ""
    host: str = ""


class Advice(View, frozen=True):
    """How to report the failure of a background loop. The loop's `reason` is the cause.

    `kind` is a stable code such as `backup_failed`, `what` a short title that does not change while
    the failure lasts, and `so` the consequence. The commands in `fix` run on the failing node.
    """

    kind: str
    what: str
    fix: tuple[FixStep, ...]
    so: str = ""
    severity: Severity = "warning"


class LoopView(View, frozen=True):
    """One supervised loop, controller or feedback loop of this node.

    It has been as well, or as unwell, as it is for `since_s`.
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
    """One of the seven pipeline stages, by what is happening in it now."""

    name: str
    state: StageState
    reason: str
    last_done_age_s: float | None
    figures: dict[str, MetricValue] = {}


class ProgressView(View, frozen=True):
    """The newest progress line of the child working on an item.

    `figures` are its own, as `policy_loss` of a fit; nodes of earlier releases do not tell them.
    """

    done: int
    total: int
    unit: str
    rate: float | None
    age_s: float
    figures: dict[str, float] = {}


class WorkView(View, frozen=True):
    """One work item. `target` is the node that it is reserved for, if any."""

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


class RatingView(View, frozen=True):
    """Maximum-likelihood rating on the scale of its config's one anchor, with its error.

    `warm_start` is the baseline whose games the first network learned from, None where all began
    with noise.
    """

    elo: float | None
    standard_error: float | None
    games: int
    warm_start: str | None = None


class MatchView(View, frozen=True):
    """All games of one model against one opponent; bounds are 95 %, over blocks.

    `early`: a test could end the match, so its score is further from even than the truth.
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
    """One line of a promotion checklist; `passed` None means reported, not required."""

    name: str
    required: str
    actual: str
    passed: bool | None


class VerdictView(View, frozen=True):
    """A decision on a candidate and every check behind it; without any, `reason` says why."""

    decision: Literal["promoted", "rejected", "undecided"]
    against: str | None
    checks: tuple[CheckView, ...]
    reason: str = ""


class TrainingView(View, frozen=True):
    """How a network was trained."""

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
    """One network: where it comes from, how strong it is, what was decided about it.

    `origin` says in words from where, and by whom, one was imported that was trained elsewhere: it
    has seen no games of this cluster, and how it was trained is not known. `promoted_s` is how long
    ago it became champion, each time that the node that is asked remembers.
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
    """How long ago a stage of one config ended last, None if it never did; over `limit_s` it counts
    as stalled. `busy` says that it runs now. `uptime_s` is the longest uptime of a current node:
    a stage is not stalled until the cluster has also been running for `limit_s`."""

    name: str
    age_s: float | None
    limit_s: float
    busy: bool
    uptime_s: float | None = None


class ShareView(View, frozen=True):
    """The part of selfplay, 0 to 1, that one config is to have, and what it got in the last hour.

    `factors` say what `wanted` comes of: it is their product, divided by that of all configs.
    """

    wanted: float
    got: float | None
    factors: dict[str, float]


class FeedbackView(View, frozen=True):
    """What one loop of feedback does to one config now.

    `signal` is measured, with its standard `error`, `age_s` ago; unknown, it changes nothing, and
    `factor` is 1, and has been as it is for `since_s`. `effect` says in words what `factor` is
    applied to. Turned off, by whom `by` says, it tells what it would do.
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
    """What the networks of one architecture have had in one config, and how strong they became.

    `name` is its trunk as docs/networks.md lists presets, None for networks of earlier versions.
    `slot_s` are the seconds of slots that their games, fits and matches took, by what a game takes
    now; `newest_rating` is that of the newest network that has one.
    """

    config: str
    name: str | None
    networks: int
    games: int
    slot_s: float | None
    newest_rating: RatingView | None


class ConfigView(View, frozen=True):
    """One of the twelve configurations: what is wanted of it and what it has.

    `champion_before` is whom a rollback makes champion again; nodes of earlier releases do not tell
    it. `new_rows` came since the last fit or the last try of one, `rows_due` is how many the next
    waits for, None for a configuration that nobody trains.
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


class GpuView(View, frozen=True):
    """One graphics card of a node now, or a part of one that is shared out (MIG), whose load is not
    known; `work` says what runs on it, as far as this node knows."""

    name: str
    busy_percent: float | None
    memory_used_bytes: int | None
    memory_bytes: int | None
    work: tuple[str, ...] = ()


class NodeView(View, frozen=True):
    """One machine: what is wanted of it and, if it is alive, what it observes now.

    `items` are those it works on by the queue; `alive` is None where this node cannot know.
    `kinds` are the kinds of work that it runs. `restarting` is set during a planned restart.
    `silent` marks a voter that has stopped responding, before gossip confirms that it is down.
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


class MemberView(View, frozen=True):
    """One who belongs to the cluster, or did: a machine or a person.

    `alive` is None where this node cannot know; `addresses` are as host:port; `warnings`
    are sentences on what the cluster would lose with it. `version` is its build ID, `instance_id`
    its ID at the machine's provider and `data` its data directory. `left` marks an ephemeral member
    that has left.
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
    """One cause of trouble: what is wrong for how long, because of what, and what follows from it.

    `subject` and `about` say where to look: at the node, loop, work item or configuration of that
    name. `fix` lists the steps that resolve it and `cure` has the same steps on one line. `remedy`
    is the action that resolves it, if there is one.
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


class ScoreComponentView(View, frozen=True):
    """A part of a score: what it weighs, and its value from 0 to 1, None when not known."""

    name: str
    weight: float
    value: float | None
    reason: str


class HealthView(View, frozen=True):
    """How well the cluster is, from 0 to 1, and what that was made of; None when not known."""

    score: float | None
    level: str | None
    parts: tuple[ScoreComponentView, ...]


class CircuitView(View, frozen=True):
    """What a node does not do for a while because it failed: open, or half open for one try.

    `since_s` is how long it has failed, or of a closed one how long ago it last worked.
    """

    name: str
    state: CircuitState
    failures: int
    since_s: float
    retry_in_s: float | None
    reason: str


class StatusView(View, frozen=True):
    """GET /status: the whole node on one page."""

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


class ModelsView(View, frozen=True):
    """GET /models[?config=…]: every network and rated baseline, oldest first."""

    at: float
    anchor: str
    anchor_elo: float
    models: tuple[ModelView, ...]
    baselines: dict[str, dict[str, RatingView]]


class DayView(View, frozen=True):
    """GET /day: the last 24 hours in equal steps, the last of which ended at `at`; oldest first.

    `games` came in by configuration, `load` is the share of its processor that each machine used,
    by its id, and `health` the cluster's score. None where this node has seen nothing of it.
    """

    at: float
    step_s: int
    games: dict[str, tuple[int, ...]]
    health: tuple[float | None, ...]
    load: dict[str, tuple[float | None, ...]]


class EventView(View, frozen=True):
    """One event as streamed by GET /events (server-sent, newline JSON in `data:`) and recorded.

    `seq` counts events of one node since its data directory was created; `index` is the log entry
    that caused it, if any; `fields` are the event's own.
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
    """GET /events/recent[?limit=…&after=…]: the newest recorded events, oldest first."""

    events: tuple[EventView, ...]


FEEDBACK_SETTING: Final = "pipeline.feedback_{}"
"""The setting that turns a loop of feedback on, by its name."""
FROM_PROFILE: Final = "null"
"""The JSON value that unsets a cluster setting, so that the profile applies again."""
ADOPTED: Final = "settings"
"""Who gave a setting that the cluster took over from its leader's profile."""


class SettingChangeView(View, frozen=True):
    """The log entry that gave a setting a value (JSON), when, and who wanted it.

    `at` is a Unix time, None once the audit has dropped the entry. `value` is None where many
    settings were given at once and the audit has not all of them: whether this one changed too, and
    to what, is not known.
    """

    index: int
    at: float | None
    by: str
    value: str | None


class SettingView(View, frozen=True):
    """A setting of what the cluster does, named `section.field`, its value as JSON.

    `by` is who shared it and `before` the value that it had, both None where the profile of the
    node that leads decides. `history` has its changes, newest first. What follows `before` is None
    from nodes that do not tell it yet. `was_unset` means that `before` came from the profile.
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
    """GET /settings: by what the cluster goes, as far as this node knows."""

    settings: tuple[SettingView, ...]


class AuditLineView(View, frozen=True):
    """What somebody asked for, and what came of it; what was refused was not done.

    `index` is its log entry, `by` the id of a person or a node, or the name of the leader's loop.
    """

    index: int
    at: float
    by: str
    action: str
    result: str
    refused: bool


class AuditView(View, frozen=True):
    """GET /audit[?limit=…]: the newest operations, oldest first."""

    lines: tuple[AuditLineView, ...]


class ErrorView(View, frozen=True):
    """The body of every 4xx and 5xx: one sentence that names the field and the fix."""

    error: str
    code: str | None = None
    """A stable result code if the state machine refused the request, such as `token_used`."""


class SentinelView(View, frozen=True):
    """GET :8790/status, from the parent that keeps a node alive.

    `resilience_score` is 0…1, None while the node does not answer; `components` are its terms,
    `formula` says how they were weighed, and `resilience_level` names the score.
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
