"""Node settings with their defaults, bounds and descriptions.

The settings reference is generated from these types. Users' files and the replicated state contain
the names, so a renamed field needs a row in `ringrift.wire.setting_names`.
"""

from typing import Annotated, Literal

import msgspec
from msgspec import Meta

from ringrift.base.errors import UserError
from ringrift.base.paths import IsPath
from ringrift.stats.schedule import MAX_SAMPLES_PER_GAME
from ringrift.wire.job import ConfigName, Preset, Teacher
from ringrift.wire.proxy import parse_proxy
from ringrift.wire.work_kinds import WORK_KINDS, Kind

Seconds = Annotated[float, Meta(gt=0, le=1e7)]
Percent = Annotated[float, Meta(gt=0, le=100)]
Share = Annotated[float, Meta(ge=0, le=1)]
Count = Annotated[int, Meta(ge=1, le=10_000_000)]
MAX_SIMULATIONS = 4096
Budget = Annotated[int, Meta(ge=2, le=MAX_SIMULATIONS)]
MAX_TEMPERATURE = 10.0
Opponent = Literal["", "random-1", "heuristic-1", "heuristic-2", "heuristic-3", "champions"]
WeightingName = Literal[
    "uniform",
    "late_game",
    "phase_emphasis",
    "combined",
    "source",
    "combined_source",
    "chain_emphasis",
    "combined_chain",
    "quality",
    "opponent_elo",
    "quality_combined",
]
"""The strategies of `train.data.sampling` whose inputs a node can supply."""
REDACTED = "***"


class SettingsError(UserError, ValueError):
    """A profile or override is invalid. The message gives the location and the fix."""


class InvalidValueError(SettingsError):
    """A setting has an invalid value. `reason` is the message without the location."""

    def __init__(self, location: str, reason: str) -> None:
        super().__init__(f"{location}: {reason}")
        self.reason = reason


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The base class of profile sections, which are immutable and reject unknown fields."""


class NodeSettings(Section, frozen=True):
    """The node's name, logging, polling intervals, and memory and disk limits."""

    name: Annotated[
        str,
        Meta(
            max_length=64,
            pattern="^[A-Za-z0-9._-]*$",
            description="display name; defaults to the host name",
        ),
    ] = ""
    instance_id: Annotated[
        str,
        Meta(
            max_length=128,
            pattern="^[!-~]*$",
            description="the provider's ID for this machine, shown in `members` and /status",
        ),
    ] = ""
    provider: Annotated[
        str,
        Meta(
            max_length=64,
            pattern="^[ -~]*$",
            description="the hosting provider's name, shown in `members` and the dashboard",
        ),
    ] = ""
    cost_per_hour: Annotated[
        float,
        Meta(ge=-1, le=1e6, description="this machine's price in US dollars; -1 means unknown"),
    ] = -1.0
    log_level: Annotated[
        Literal["debug", "info", "warning", "error"],
        Meta(description="minimum severity of logged messages"),
    ] = "info"
    control_interval_s: Annotated[
        Seconds,
        Meta(description="maximum interval between controller runs, unless the node is idle"),
    ] = 1.0
    view_interval_s: Annotated[
        Seconds, Meta(description="refresh interval of the cached /status response")
    ] = 0.5
    observe_interval_s: Annotated[
        Seconds, Meta(description="interval between CPU, memory and disk measurements")
    ] = 10.0
    eviction_interval_s: Annotated[
        Seconds, Meta(description="interval between checks for finished work to archive")
    ] = 60.0
    lag_interval_s: Annotated[
        Seconds, Meta(description="interval between event loop lag measurements")
    ] = 0.1
    lag_alarm_ms: Annotated[
        float, Meta(gt=0, le=1e5, description="event loop lag that triggers a warning event")
    ] = 50.0
    restart_backoff_s: Annotated[
        Seconds, Meta(description="initial delay before restarting a failed background loop")
    ] = 1.0
    restart_backoff_factor: Annotated[
        float, Meta(ge=1, le=10, description="restart delay multiplier after each failure")
    ] = 1.5
    restart_backoff_max_s: Annotated[Seconds, Meta(description="maximum restart delay")] = 300.0
    crash_loop_failures: Annotated[
        Count,
        Meta(
            description="consecutive failures that count as a crash loop; five minutes of uptime "
            "reset the count"
        ),
    ] = 5
    memory_tiers: Annotated[
        tuple[Percent, Percent, Percent, Percent],
        Meta(
            description="memory usage thresholds (%) for CAUTION, WARNING, CRITICAL and EMERGENCY"
        ),
    ] = (60.0, 70.0, 80.0, 90.0)
    memory_hysteresis: Annotated[
        float,
        Meta(
            ge=0,
            le=50,
            description="percentage points by which usage must fall below a threshold to leave "
            "its tier",
        ),
    ] = 3.0
    memory_samples: Annotated[
        Count, Meta(description="consecutive measurements before a tier changes")
    ] = 3
    disk_floor_bytes: Annotated[
        int, Meta(ge=0, description="free disk space below which no new work is claimed")
    ] = 2_000_000_000
    max_unused_bytes: Annotated[
        int,
        Meta(ge=0, description="disk space for games and models that are no longer needed"),
    ] = 10 << 30
    ephemeral: Annotated[
        bool,
        Meta(description="whether the machine and its disk may disappear, like a spot instance"),
    ] = False
    gpu: Annotated[
        bool,
        Meta(description="whether to expect NVIDIA GPUs and warn if none is usable"),
    ] = False


class WorkerSettings(Section, frozen=True):
    """The work that this node claims and the supervision of its job processes."""

    slots: Annotated[
        int,
        Meta(ge=0, le=1024, description="maximum concurrent jobs; 0 means one per core"),
    ] = 0
    threads_per_slot: Annotated[int, Meta(ge=1, le=256, description="compute threads per job")] = 1
    kinds: Annotated[
        tuple[Kind, ...], Meta(description="kinds of work this node claims; may be empty")
    ] = WORK_KINDS
    claim_interval_s: Annotated[
        Seconds, Meta(description="polling interval when no work is available")
    ] = 0.5
    heartbeat_timeout_s: Annotated[
        Seconds, Meta(description="time without a heartbeat after which a job is killed")
    ] = 60.0
    stall_timeout_s: Annotated[
        Seconds,
        Meta(
            description="time without progress after which a job is stopped; time spent suspended "
            "or waiting for a CPU does not count"
        ),
    ] = 600.0
    stop_grace_s: Annotated[
        Seconds, Meta(description="time between SIGTERM and SIGKILL for a job to save its results")
    ] = 30.0
    wrong_answers: Annotated[
        Literal["quarantine", "warn"],
        Meta(
            description="response to a mismatch in the known-answer check or GPU self-test; with "
            "`warn`, the node keeps working and its results count"
        ),
    ] = "quarantine"
    offline_selfplay_after_s: Annotated[
        Seconds, Meta(description="time without a leader before offline self-play starts")
    ] = 60.0
    offline_selfplay_max_s: Annotated[
        Seconds, Meta(description="maximum duration of offline self-play")
    ] = 86_400.0
    offline_selfplay_max_bytes: Annotated[
        int, Meta(ge=0, description="maximum size of stored offline self-play games")
    ] = 10 << 30
    exit_when_idle_s: Annotated[
        float,
        Meta(
            ge=0,
            le=1e7,
            description="time without a job after which an ephemeral worker exits, once its files "
            "are replicated; 0 means never",
        ),
    ] = 0.0
    exit_without_leader_s: Annotated[
        float,
        Meta(
            ge=0,
            le=1e7,
            description="time without a leader after which an ephemeral worker exits; 0 means "
            "never",
        ),
    ] = 0.0
    command: Annotated[
        tuple[str, ...],
        Meta(description="command that starts a job process; defaults to the built-in job runner"),
    ] = ()


class GpuSettings(Section, frozen=True):
    """Optional features of this node's GPUs. A feature that fails the self-test is not used."""

    self_test: Annotated[
        bool, Meta(description="compare each GPU's results with the CPU's before claiming work")
    ] = True
    graphs: Annotated[
        bool, Meta(description="run inference with CUDA graphs instead of in eager mode")
    ] = True
    bfloat16: Annotated[
        bool, Meta(description="use bfloat16 instead of float32 where it is supported")
    ] = True
    multi_gpu: Annotated[
        bool, Meta(description="run large training jobs on several GPUs instead of one")
    ] = True


class PipelineSettings(Section, frozen=True):
    """Self-play, training, evaluation and scheduling.

    In a multi-node cluster, change these with `ringrift config`, not in the profile.
    """

    configs: Annotated[
        tuple[ConfigName, ...],
        Meta(min_length=1, description="game configurations to train, or all"),
    ] = ("hex8_2p",)
    selfplay_games_per_item: Annotated[
        Count,
        Meta(
            description="games per self-play work item; reduced to about ten minutes of work when "
            "several game configurations share the cluster"
        ),
    ] = 128
    selfplay_pending_per_slot: Annotated[
        Count, Meta(description="pending self-play work items per slot in the cluster")
    ] = 1
    parallel_games: Annotated[
        Count,
        Meta(description="maximum concurrent games per job; reduced when more would not be faster"),
    ] = 64
    games_per_shard: Annotated[Count, Meta(description="games per shard file")] = 128
    full_simulations: Annotated[
        Budget, Meta(description="simulations per full search, which produces a policy target")
    ] = 12
    full_root_moves: Annotated[
        Budget, Meta(description="root moves considered by a full search, up to its simulations")
    ] = 6
    cheap_simulations: Annotated[
        Budget, Meta(description="simulations per cheap search, used for all other moves")
    ] = 4
    cheap_root_moves: Annotated[
        Budget, Meta(description="root moves considered by a cheap search, up to its simulations")
    ] = 2
    full_fraction: Annotated[
        float, Meta(gt=0, le=1, description="fraction of moves that use a full search")
    ] = 1.0
    deep_search_samples: Annotated[
        int,
        Meta(
            ge=0,
            description="full-search samples after which a game configuration's self-play uses "
            "the served search, with ten times the simulations; 0 disables the switch",
        ),
    ] = 1_000_000
    temperature: Annotated[
        float,
        Meta(
            ge=0,
            le=MAX_TEMPERATURE,
            description="sampling temperature of the first turns of self-play games; 0 always "
            "plays the best move",
        ),
    ] = 1.0
    opponent: Annotated[
        Opponent,
        Meta(
            description="baseline that plays one seat in some self-play games, or champions for a "
            "mix of the last eight former champions; empty means none"
        ),
    ] = ""
    opponent_share: Annotated[
        Share, Meta(description="fraction of self-play games that include the opponent")
    ] = 0.0
    initial_configs: Annotated[
        Literal["default", "all"],
        Meta(
            description="all makes a new cluster, or a single node that changes to this profile, "
            "train all twelve game configurations, unless configs is set"
        ),
    ] = "default"
    initial_models: Annotated[
        Literal["random", "builtin"],
        Meta(
            description="what a game configuration that has no model starts from: random weights "
            "or the built-in model; warm_start takes precedence"
        ),
    ] = "random"
    warm_start: Annotated[
        Teacher | Literal[""],
        Meta(
            description="baseline that plays a new configuration's warm-start games; empty "
            "disables warm start"
        ),
    ] = ""
    network: Annotated[
        Preset | Literal[""],
        Meta(
            description="architecture to train; a CPU-sized one disables the larger GPU model, and "
            "v3 or later replaces gpu_network; empty keeps the current one (initially scout)"
        ),
    ] = ""
    gpu_network: Annotated[
        Preset | Literal[""],
        Meta(
            description="larger architecture that is also trained while a GPU node is available; "
            "empty keeps the current one (initially v3)"
        ),
    ] = ""
    extra_networks: Annotated[
        tuple[Preset, ...],
        Meta(
            max_length=8,
            description="further architectures to train on the same games, on any node that is "
            "fast enough",
        ),
    ] = ()
    scale_with_throughput: Annotated[
        bool,
        Meta(
            description="adapt the training interval, window, item and shard size and search "
            "budget to self-play throughput, and the learning rate to batch and network size"
        ),
    ] = True
    transfer: Annotated[
        bool,
        Meta(
            description="start a game configuration that has no model from the champion of a "
            "related configuration, delay its self-play until that champion is ready, and offer "
            "much improved champions as candidates later"
        ),
    ] = True
    transfer_samples: Annotated[
        Count,
        Meta(
            description="full-search samples that a champion, or a candidate that failed to beat "
            "it, must have been trained on before the champion is transferred automatically"
        ),
    ] = 1_000_000
    max_samples_per_game: Annotated[
        Count,
        Meta(
            description="full-search samples per game that count towards the training threshold "
            "and window, so that long games need as many games as short ones"
        ),
    ] = MAX_SAMPLES_PER_GAME
    min_new_samples: Annotated[
        Count, Meta(description="lower bound on the new full-search samples that trigger training")
    ] = 1_500
    max_new_samples: Annotated[
        Count, Meta(description="upper bound on the new full-search samples that trigger training")
    ] = 40_000
    new_samples_fraction: Annotated[
        float,
        Meta(
            gt=0,
            le=1,
            description="new samples that trigger training, as a fraction of all samples; clamped "
            "between min_new_samples and max_new_samples",
        ),
    ] = 0.1
    max_reuse: Annotated[
        float, Meta(gt=0, le=100, description="maximum training samples drawn per new sample")
    ] = 3.0
    window_start_samples: Annotated[
        Count,
        Meta(
            description="number of full-search samples beyond which the training window grows "
            "sublinearly"
        ),
    ] = 20_000
    batch_size: Annotated[Count, Meta(description="samples per training step")] = 128
    gpu_batch_size: Annotated[
        Count,
        Meta(description="batch size of GPU training jobs with enough samples for 1,000 steps"),
    ] = 1024
    learning_rate: Annotated[
        float, Meta(ge=0, le=1, description="learning rate; 0 disables updates, for a control run")
    ] = 3e-3
    weighting: Annotated[
        WeightingName, Meta(description="strategy that weights the samples of a training job")
    ] = "uniform"
    evaluation_openings: Annotated[
        int,
        Meta(
            ge=20,
            le=10_000,
            description="openings per match against a baseline, each played from every seat",
        ),
    ] = 20
    evaluation_simulations: Annotated[
        Budget,
        Meta(
            description="simulations per move in matches, and their average in promotion tests; "
            "square19 and hexagonal use a quarter of this, but not fewer than 8 (or the setting, "
            "if lower); after deep_search_samples, tests use twice as many"
        ),
    ] = 32
    rating_precision: Annotated[
        float,
        Meta(
            ge=0,
            le=1000,
            description="standard error in Elo at which rating matches stop; 0 disables rating "
            "matches",
        ),
    ] = 30.0
    evaluation_share: Annotated[
        Share,
        Meta(
            description="fraction of a configuration's compute time by which promotion tests are "
            "spaced; a title's next test waits at most 30 minutes per configuration that shares "
            "a slot, and rating matches may add half"
        ),
    ] = 0.07
    priorities: Annotated[
        tuple[str, ...],
        Meta(
            description="self-play share multipliers by game configuration, from 0.25 to 4 "
            "(default 1), such as hexagonal_4p=2"
        ),
    ] = ()
    simulation_factors: Annotated[
        tuple[str, ...],
        Meta(
            description="self-play simulation multipliers by game configuration, from 0.25 to 4 "
            "(default 1), such as square19_2p=2"
        ),
    ] = ()
    feedback_velocity: Annotated[
        bool, Meta(description="allocate more self-play to configurations that gain Elo quickly")
    ] = True
    feedback_promotion: Annotated[
        bool,
        Meta(
            description="allocate more self-play to configurations whose candidates are "
            "repeatedly rejected"
        ),
    ] = True
    feedback_regression: Annotated[
        bool,
        Meta(
            description="allocate more self-play after a regression, and resume training from the "
            "champion when candidates stay weaker"
        ),
    ] = True
    feedback_quality: Annotated[
        bool,
        Meta(description="train less intensively when recent games are of low quality"),
    ] = True
    feedback_exploration: Annotated[
        bool,
        Meta(
            description="raise the self-play temperature after a loss anomaly, regression, "
            "quality drop or stall, and lower the learning rate after repeated loss anomalies"
        ),
    ] = True
    feedback_growth: Annotated[
        bool,
        Meta(description="try a larger network whenever the games double, and serve it if it wins"),
    ] = True
    claim_ttl_s: Annotated[
        Seconds, Meta(description="time after which work is requeued unless its claim is renewed")
    ] = 30.0
    max_attempts: Annotated[
        int, Meta(ge=1, le=100, description="attempts before a work item fails permanently")
    ] = 3
    timeout_factor: Annotated[
        float,
        Meta(
            gt=0,
            le=100,
            description="multiplier for job timeouts, which depend on the kind of work and the "
            "board",
        ),
    ] = 1.0
    affinity_timeout_s: Annotated[
        Seconds,
        Meta(
            description="time after which any capable node may claim work reserved for specific "
            "nodes"
        ),
    ] = 300.0
    terminal_retention_s: Annotated[
        Seconds, Meta(description="how long finished work stays in the replicated state")
    ] = 86_400.0
    undo_grace_s: Annotated[
        Seconds,
        Meta(
            description="how long games are kept after they are dropped or leave the training "
            "window, so that the change can be undone"
        ),
    ] = 86_400.0
    ephemeral_timeout_s: Annotated[
        Seconds,
        Meta(description="how long an ephemeral member may be unreachable before it expires"),
    ] = 900.0


class PromotionSettings(Section, frozen=True):
    """The requirements for a match to count in a promotion decision.

    In a multi-node cluster, change these with `ringrift config`, not in the profile.
    """

    minimum_games: Annotated[Count, Meta(description="minimum games against each opponent")] = 40
    minimum_openings: Annotated[Count, Meta(description="minimum distinct openings per match")] = 20
    distinct_share: Annotated[
        Share, Meta(description="fraction of games and openings that must be distinct")
    ] = 0.9
    consensus: Annotated[
        Literal["auto", "required", "off"],
        Meta(
            description="whether a panel of nodes must certify a promotion: `auto` if three "
            "healthy nodes can finish the test, `required` always, `off` never"
        ),
    ] = "auto"
    panel_size: Annotated[
        int, Meta(ge=3, le=13, description="maximum number of nodes that evaluate a candidate")
    ] = 7


class HttpSettings(Section, frozen=True):
    """The read-only HTTP ports, and request limits that also apply to the operator socket."""

    port: Annotated[int, Meta(ge=1, le=65_535, description="read-only status port")] = 8770
    listen: Annotated[
        str,
        Meta(
            max_length=64,
            description="IP address on which the status port also serves the monitoring routes, "
            "without authentication; :: means all addresses and 0.0.0.0 all IPv4 addresses",
        ),
    ] = "127.0.0.1"
    allowed_hosts: Annotated[
        tuple[str, ...],
        Meta(
            max_length=32,
            description="domain names that clients may use to reach http.listen; IP addresses and "
            "names without a dot are always allowed",
        ),
    ] = ()
    sentinel_port: Annotated[
        int, Meta(ge=1, le=65_535, description="sentinel status port on 127.0.0.1")
    ] = 8790
    probe_port: Annotated[
        int, Meta(ge=0, le=65_535, description="port that serves only /live and /ready; 0 is off")
    ] = 0
    probe_listen: Annotated[
        str,
        Meta(
            min_length=1,
            max_length=64,
            description="bind address of the probe port; :: means all interfaces",
        ),
    ] = "::"
    max_body_bytes: Annotated[
        Count, Meta(description="maximum request body size; larger requests are rejected")
    ] = 65_536
    keep_alive_s: Annotated[Seconds, Meta(description="idle connection timeout")] = 75.0
    event_buffer: Annotated[
        Count, Meta(description="events buffered per subscriber before the oldest are dropped")
    ] = 1_000


class PeersSettings(Section, frozen=True):
    """Connections between cluster members. A standalone node does not open the peer port."""

    listen: Annotated[
        str,
        Meta(
            min_length=1,
            max_length=255,
            description="bind address of the peer port; :: means all addresses and 0.0.0.0 all "
            "IPv4 addresses",
        ),
    ] = "::"
    port: Annotated[
        int, Meta(ge=1, le=65_535, description="port for peers, joining nodes and operators")
    ] = 8775
    advertise: Annotated[
        tuple[Annotated[str, Meta(min_length=1, max_length=255)], ...],
        Meta(
            max_length=8,
            description="addresses that peers connect to, as HOST, HOST:PORT or [IPV6]:PORT; "
            "empty means the listening addresses",
        ),
    ] = ()
    inbound: Annotated[
        bool | Literal["auto"],
        Meta(description="whether peers can connect to this node: true, false, or auto to test it"),
    ] = "auto"
    proxy: Annotated[
        str,
        Meta(
            max_length=2000,
            description="proxy for outbound connections: http://[USER:PASSWORD@]HOST:PORT or "
            "socks5://[USER:PASSWORD@]HOST:PORT; empty means direct connections",
        ),
    ] = ""
    replication_bytes_per_s: Annotated[
        int,
        Meta(
            ge=1,
            le=10**12,
            description="average bandwidth limit for file replication",
        ),
    ] = 10_000_000


class DiscoverySettings(Section, frozen=True):
    """Sources of peer addresses. Discovered peers are authenticated by their certificates."""

    mdns: Annotated[
        bool, Meta(description="advertise and discover nodes on the local network with mDNS")
    ] = True
    interfaces: Annotated[
        tuple[str, ...],
        Meta(max_length=32, description="interface names or addresses for mDNS; empty means all"),
    ] = ()
    tailscale: Annotated[
        bool, Meta(description="discover online peers through the local Tailscale client")
    ] = True
    seeds: Annotated[
        tuple[str, ...],
        Meta(max_length=64, description="static peer addresses: HOST, HOST:PORT or [IPV6]:PORT"),
    ] = ()
    join_requests: Annotated[
        bool,
        Meta(description="accept join requests without a token from private networks and tailnets"),
    ] = True


class BackupSettings(Section, frozen=True):
    """Backups of games, models and cluster state to storage outside the cluster."""

    to: Annotated[
        str,
        Meta(
            max_length=500,
            description="an existing directory, or s3://BUCKET/PREFIX with AWS_ACCESS_KEY_ID and "
            "AWS_SECRET_ACCESS_KEY, and AWS_REGION or another store's AWS_ENDPOINT_URL, in the "
            "environment; empty disables backups",
        ),
        IsPath(when=lambda text: bool(text) and "://" not in text),
    ] = ""
    interval_s: Annotated[Seconds, Meta(description="interval between incremental backups")] = 600.0
    verify_bytes: Annotated[
        int, Meta(ge=1, description="bytes of stored objects that each backup run re-verifies")
    ] = 32 << 20
    machine_role: Annotated[
        bool, Meta(description="authenticate with the instance's IAM role instead of access keys")
    ] = False


class AlertsSettings(Section, frozen=True):
    """Webhook notifications when a problem starts and ends. Set these on every voter."""

    webhook_url: Annotated[
        str,
        Meta(
            max_length=2000,
            description="secret http:// or https:// URL that receives Slack-compatible JSON; empty "
            "disables notifications",
        ),
    ] = ""
    min_severity: Annotated[
        Literal["warning", "problem"], Meta(description="lowest severity that is sent")
    ] = "warning"

    def __repr__(self) -> str:
        url = REDACTED if self.webhook_url else ""
        return f"AlertsSettings(webhook_url={url!r}, min_severity={self.min_severity!r})"


class Settings(Section, frozen=True):
    """All sections of a profile.

    `replaces_profile` is not a setting. It states that the node has had another profile before.
    """

    profile: str
    node: NodeSettings = NodeSettings()
    worker: WorkerSettings = WorkerSettings()
    gpu: GpuSettings = GpuSettings()
    pipeline: PipelineSettings = PipelineSettings()
    promotion: PromotionSettings = PromotionSettings()
    http: HttpSettings = HttpSettings()
    discovery: DiscoverySettings = DiscoverySettings()
    peers: PeersSettings = PeersSettings()
    backup: BackupSettings = BackupSettings()
    alerts: AlertsSettings = AlertsSettings()
    replaces_profile: bool = False


SECTIONS: dict[str, type[Section]] = {
    field.name: type(field.default)
    for field in msgspec.structs.fields(Settings)
    if isinstance(field.default, Section)
}


def redact_settings(settings: Settings) -> dict[str, object]:
    """Return every value by its stored `section.field` name, with secrets hidden for display."""
    values: dict[str, object] = {
        f"{section}.{field}": value
        for section in SECTIONS
        for field, value in msgspec.to_builtins(getattr(settings, section)).items()
    }
    return values | {
        "peers.proxy": str(parse_proxy(settings.peers.proxy) or ""),
        "alerts.webhook_url": REDACTED if settings.alerts.webhook_url else "",
    }
