"""The settings of a node, as `profile` reads them.

Every threshold is a field here, with its bounds and its meaning; docs/settings.md is generated from
these types.
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import cache
from typing import Annotated, Literal, get_type_hints

import msgspec
from msgspec import Meta

from ringrift.engine.config import CONFIGS
from ringrift.wire.address import parse_address
from ringrift.wire.job import ConfigName, Preset, Teacher
from ringrift.wire.proxy import parse_proxy

Kind = Literal["selfplay", "training", "evaluation"]
Seconds = Annotated[float, Meta(gt=0, le=1e7)]
Percent = Annotated[float, Meta(gt=0, le=100)]
Share = Annotated[float, Meta(ge=0, le=1)]
Count = Annotated[int, Meta(ge=1, le=10_000_000)]
MAX_SIMULATIONS = 4096
Budget = Annotated[int, Meta(ge=2, le=MAX_SIMULATIONS)]


class SettingsError(ValueError):
    """A profile or an override that cannot be used: one sentence naming the place and the fix."""


class Section(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """Base of the sections: frozen, and a field that nobody knows is an error."""


class NodeSettings(Section, frozen=True):
    """The process itself: its name, its clockwork and its own care of its memory."""

    name: Annotated[
        str,
        Meta(
            max_length=64,
            pattern="^[A-Za-z0-9._-]*$",
            description="name shown to people; empty means the machine's host name",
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
    log_level: Annotated[
        Literal["debug", "info", "warning", "error"],
        Meta(description="least severe message that is written to the log"),
    ] = "info"
    control_interval_s: Annotated[
        Seconds, Meta(description="longest pause between two rounds of the controllers")
    ] = 1.0
    view_interval_s: Annotated[
        Seconds, Meta(description="how often the snapshot behind /status is built anew")
    ] = 0.5
    observe_interval_s: Annotated[
        Seconds, Meta(description="how often processor, memory and disk are measured")
    ] = 10.0
    eviction_interval_s: Annotated[
        Seconds, Meta(description="how often finished work that is old enough is archived")
    ] = 60.0
    lag_interval_s: Annotated[
        Seconds, Meta(description="how often the watchdog measures the event loop's lag")
    ] = 0.1
    lag_alarm_ms: Annotated[
        float, Meta(gt=0, le=1e5, description="lag of the event loop that raises an event")
    ] = 50.0
    restart_backoff_s: Annotated[
        Seconds, Meta(description="first pause before a failed loop is started again")
    ] = 1.0
    restart_backoff_factor: Annotated[
        float, Meta(ge=1, le=10, description="growth of that pause from failure to failure")
    ] = 1.5
    restart_backoff_max_s: Annotated[Seconds, Meta(description="longest such pause")] = 300.0
    crash_loop_failures: Annotated[
        Count, Meta(description="failures without five good minutes between that are a crash loop")
    ] = 5
    memory_tiers: Annotated[
        tuple[Percent, Percent, Percent, Percent],
        Meta(description="memory use at which CAUTION, WARNING, CRITICAL and EMERGENCY begin, %"),
    ] = (60.0, 70.0, 80.0, 90.0)
    memory_hysteresis: Annotated[
        float, Meta(ge=0, le=50, description="how far below its mark a tier is left again, %")
    ] = 3.0
    memory_samples: Annotated[
        Count, Meta(description="consecutive measurements before a tier changes")
    ] = 3
    disk_floor_bytes: Annotated[
        int, Meta(ge=0, description="free disk space below which no new work is claimed")
    ] = 2_000_000_000
    spare_file_bytes: Annotated[
        int,
        Meta(ge=0, description="room for old games and networks that nothing needs any more"),
    ] = 10 << 30
    ephemeral: Annotated[
        bool,
        Meta(description="whether this machine may vanish with its disk, as a spot machine does"),
    ] = False
    gpu: Annotated[
        bool,
        Meta(description="whether this machine has NVIDIA cards; it says so when none answers"),
    ] = False


class WorkerSettings(Section, frozen=True):
    """What this node does for the cluster, and how it treats the children that compute."""

    slots: Annotated[
        int,
        Meta(ge=0, le=1024, description="children at work at one time; 0 means one for each core"),
    ] = 0
    threads_per_slot: Annotated[
        int, Meta(ge=1, le=256, description="compute threads of one child")
    ] = 1
    kinds: Annotated[
        tuple[Kind, ...], Meta(description="kinds of work this node claims; none at all is fine")
    ] = ("selfplay", "training", "evaluation")
    claim_interval_s: Annotated[
        Seconds, Meta(description="pause before asking again when there was no work to claim")
    ] = 0.5
    heartbeat_timeout_s: Annotated[
        Seconds, Meta(description="silence after which a child is taken for stuck and ended")
    ] = 60.0
    stop_grace_s: Annotated[
        Seconds, Meta(description="time between SIGTERM and SIGKILL, to hand in what there is")
    ] = 30.0
    autonomy_after_s: Annotated[
        Seconds, Meta(description="time without a leader after which this node plays by itself")
    ] = 60.0
    autonomy_for_s: Annotated[
        Seconds, Meta(description="how long it does so before it waits for a leader")
    ] = 86_400.0
    autonomy_bytes: Annotated[
        int, Meta(ge=0, description="how much it keeps of that before it waits for a leader")
    ] = 10 << 30
    command: Annotated[
        tuple[str, ...],
        Meta(description="command of a compute child; empty means this Python's own job module"),
    ] = ()


class PipelineSettings(Section, frozen=True):
    """From games to networks: how much of what, and when the next step is due.

    In a cluster of several machines only `ringrift config` changes this, not the profile.
    """

    configs: Annotated[
        tuple[ConfigName, ...], Meta(min_length=1, description="configurations to train")
    ] = ("hex8_2p",)
    selfplay_games_per_item: Annotated[
        Count,
        Meta(
            description="games of one selfplay work item; fewer where several configurations take "
            "turns and these would take over ten minutes"
        ),
    ] = 128
    selfplay_pending_per_slot: Annotated[
        Count, Meta(description="selfplay items kept waiting for each compute slot of the cluster")
    ] = 1
    parallel_games: Annotated[
        Count, Meta(description="games one child plays at a time; fewer where more are no faster")
    ] = 64
    games_per_shard: Annotated[Count, Meta(description="games written to one shard")] = 128
    full_simulations: Annotated[
        Budget, Meta(description="search simulations of a decision that trains the policy")
    ] = 32
    full_considered: Annotated[
        Budget, Meta(description="moves a full search considers at its root")
    ] = 16
    cheap_simulations: Annotated[
        Budget, Meta(description="search simulations of every other decision")
    ] = 8
    cheap_considered: Annotated[
        Budget, Meta(description="moves a cheap search considers at its root")
    ] = 8
    full_fraction: Annotated[
        float, Meta(gt=0, le=1, description="share of decisions that get a full search")
    ] = 0.25
    warm_start: Annotated[
        Teacher | Literal[""],
        Meta(description="baseline whose games a new configuration learns from first; empty: none"),
    ] = ""
    network: Annotated[
        Preset | Literal[""],
        Meta(
            description="architecture of the networks to train; from v3 on it is begun once a node "
            "with a graphics card trains; scouts leave the large boards as they are; empty: as "
            "they are, at first scout on the small boards and tiny on the large"
        ),
    ] = ""
    fit_first_rows: Annotated[
        Count, Meta(description="new full-search rows that a fit waits for, at least")
    ] = 1_500
    fit_most_rows: Annotated[
        Count, Meta(description="new full-search rows that a fit waits for, at most")
    ] = 15_000
    fit_rows_share: Annotated[
        float, Meta(gt=0, le=1, description="share of all rows that it waits for in between")
    ] = 0.15
    max_reuse: Annotated[
        float, Meta(gt=0, le=100, description="rows drawn for training per new row, at most")
    ] = 4.0
    window_start_rows: Annotated[
        Count,
        Meta(
            description="full-search rows up to which a fit draws from all; beyond, its window "
            "grows more slowly than they do (250,000 suits nodes with GPUs)"
        ),
    ] = 20_000
    batch_size: Annotated[Count, Meta(description="rows of one training step")] = 64
    card_batch_size: Annotated[
        Count,
        Meta(description="the same where graphics cards do the fit, once it has rows for 64 steps"),
    ] = 1024
    learning_rate: Annotated[
        float, Meta(ge=0, le=1, description="step size of a fit; 0 trains nothing (a control run)")
    ] = 3e-3
    evaluation_openings: Annotated[
        int,
        Meta(
            ge=20,
            le=10_000,
            description="openings of a match against a baseline, each played in all rotations",
        ),
    ] = 20
    evaluation_simulations: Annotated[
        Budget, Meta(description="search simulations of a decision in a match")
    ] = 32
    evaluation_share: Annotated[
        Share,
        Meta(
            description="share of the time worked on a configuration that matches may have; where "
            "none has ended for long, one begins all the same"
        ),
    ] = 0.2
    priorities: Annotated[
        tuple[str, ...],
        Meta(
            description="what the shares of selfplay of some configurations are multiplied by, "
            "0.25 to 4, such as hexagonal_4p=2; 1 for those not named"
        ),
    ] = ()
    searches: Annotated[
        tuple[str, ...],
        Meta(
            description="what the simulations of selfplay of some configurations are multiplied "
            "by, 0.25 to 4, such as square19_2p=2; 1 for those not named"
        ),
    ] = ()
    feedback_velocity: Annotated[
        bool, Meta(description="whether configurations that gain Elo fast get more selfplay")
    ] = False
    feedback_promotion: Annotated[
        bool,
        Meta(description="whether those get more whose networks are rejected one after the other"),
    ] = False
    feedback_regression: Annotated[
        bool, Meta(description="whether fits return to the champion when networks stay worse")
    ] = True
    feedback_quality: Annotated[
        bool,
        Meta(
            description="whether fits draw fewer rows when the newest games are poor to learn from"
        ),
    ] = False
    feedback_growth: Annotated[
        bool,
        Meta(description="whether a larger architecture is begun when networks get no stronger"),
    ] = False
    claim_ttl_s: Annotated[
        Seconds, Meta(description="time after which an unrenewed claim goes back to the queue")
    ] = 30.0
    max_attempts: Annotated[
        int, Meta(ge=1, le=100, description="attempts after which a work item has failed for good")
    ] = 3
    timeout_factor: Annotated[
        float,
        Meta(gt=0, le=100, description="factor on the longest runs by kind of work and board"),
    ] = 1.0
    release_patience_s: Annotated[
        Seconds,
        Meta(description="wait after which work kept for certain nodes is for any that can do it"),
    ] = 300.0
    terminal_retention_s: Annotated[
        Seconds, Meta(description="age at which finished work leaves the replicated state")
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
    """What a match must hold before it may speak for or against a promotion.

    In a cluster of several machines only `ringrift config` changes this, not the profile.
    """

    minimum_games: Annotated[Count, Meta(description="games played against an opponent")] = 40
    minimum_openings: Annotated[Count, Meta(description="distinct openings among them")] = 20
    distinct_share: Annotated[
        Share, Meta(description="share of games, and of openings, that must be distinct")
    ] = 0.9


class HttpSettings(Section, frozen=True):
    """The read-only port, the operators' socket and the bounds of what they accept."""

    port: Annotated[int, Meta(ge=1, le=65_535, description="read-only status on 127.0.0.1")] = 8770
    sentinel_port: Annotated[
        int, Meta(ge=1, le=65_535, description="the sentinel's status on 127.0.0.1")
    ] = 8790
    probe_port: Annotated[
        int, Meta(ge=0, le=65_535, description="port that serves only /live and /ready; 0 is off")
    ] = 0
    probe_listen: Annotated[
        str, Meta(min_length=1, max_length=64, description="address of the probe port; :: is all")
    ] = "::"
    max_body_bytes: Annotated[
        Count, Meta(description="largest request body; a longer one is refused unread")
    ] = 65_536
    keep_alive_s: Annotated[Seconds, Meta(description="how long an idle connection is kept")] = 75.0
    event_buffer: Annotated[
        Count, Meta(description="events kept for a slow reader before it loses some, counted")
    ] = 1_000


class PeersSettings(Section, frozen=True):
    """How this node and the others of its cluster reach each other; unused by a node alone."""

    listen: Annotated[
        str,
        Meta(
            min_length=1,
            max_length=255,
            description="address to accept peers on; :: is all of this machine's, 0.0.0.0 all of "
            "IPv4",
        ),
    ] = "::"
    port: Annotated[
        int, Meta(ge=1, le=65_535, description="port to accept peers, newcomers and operators on")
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
    copy_bytes_per_s: Annotated[
        int,
        Meta(
            ge=1,
            le=10**12,
            description="bandwidth for copies of files that others have, on average",
        ),
    ] = 10_000_000


class DiscoverySettings(Section, frozen=True):
    """Where other nodes of this cluster are looked for; who is there, their certificate proves."""

    mdns: Annotated[
        bool, Meta(description="announce this node on the local network and listen for others")
    ] = True
    interfaces: Annotated[
        tuple[str, ...],
        Meta(
            max_length=32, description="addresses or names of interfaces for that; empty means all"
        ),
    ] = ()
    tailscale: Annotated[
        bool, Meta(description="ask the tailscale program of this machine for others that are on")
    ] = True
    seeds: Annotated[
        tuple[str, ...],
        Meta(max_length=64, description="where other nodes are: HOST, HOST:PORT or [IPV6]:PORT"),
    ] = ()


class BackupSettings(Section, frozen=True):
    """Where copies of games, networks and the state are kept outside of the cluster."""

    to: Annotated[
        str,
        Meta(
            max_length=500,
            description="a folder that exists, or s3://BUCKET/PREFIX with AWS_ACCESS_KEY_ID and "
            "AWS_SECRET_ACCESS_KEY (AWS_REGION, AWS_ENDPOINT_URL) in the environment; empty means "
            "nowhere",
        ),
    ] = ""
    interval_s: Annotated[
        Seconds, Meta(description="how often what is new is sent there, and the state")
    ] = 600.0
    verify_bytes: Annotated[
        int, Meta(ge=1, description="bytes of stored objects that each backup run re-verifies")
    ] = 32 << 20
    machine_role: Annotated[
        bool, Meta(description="whether the machine's own role at its provider is used, not keys")
    ] = False


class Settings(Section, frozen=True):
    """All sections of a profile."""

    profile: str
    node: NodeSettings = NodeSettings()
    worker: WorkerSettings = WorkerSettings()
    pipeline: PipelineSettings = PipelineSettings()
    promotion: PromotionSettings = PromotionSettings()
    http: HttpSettings = HttpSettings()
    discovery: DiscoverySettings = DiscoverySettings()
    peers: PeersSettings = PeersSettings()
    backup: BackupSettings = BackupSettings()


SECTIONS: dict[str, type[Section]] = {
    field.name: type(field.default)
    for field in msgspec.structs.fields(Settings)
    if isinstance(field.default, Section)
}


FACTOR_RANGE = 0.25, 4.0
"""The least and the most that an operator can multiply a share or a search by."""


def get_config_factor(config: str, words: tuple[str, ...]) -> float:
    """The factor that `priorities` or `searches` give a configuration."""
    for word in words:
        # A later version may allow what this one does not know.
        with suppress(ValueError):
            named, factor = _factor(word)
            if named == config:
                return factor
    return 1.0


def _factor(word: str) -> tuple[str, float]:
    """Read a configuration and its factor from `hexagonal_4p=2`.

    Raises `ValueError` with what is wrong.
    """
    config, _, factor = (part.strip() for part in word.lower().partition("="))
    known = [each.name for each in CONFIGS]
    if config not in known:
        raise ValueError(f"{config!r} is unknown; valid are {', '.join(known)}")
    least, most = FACTOR_RANGE
    try:
        number = float(factor)
    except ValueError:
        number = 0.0
    if not least <= number <= most:
        raise ValueError(
            f"{word!r} needs a number from {least:g} to {most:g} after '=', as in {config}=2"
        )
    return config, number


def _check_peers(peers: PeersSettings, origin: Callable[..., str]) -> None:
    try:
        for entry in peers.advertise:
            parse_address(entry, peers.port)
    except ValueError as error:
        where = origin("peers", "advertise")
        raise SettingsError(f"{where}: [peers] advertise: {error}") from error
    try:
        parse_proxy(peers.proxy)
    except ValueError as error:
        raise SettingsError(f"{origin('peers', 'proxy')}: [peers] proxy: {error}") from error


def validate_settings(settings: Settings, origin: Callable[..., str]) -> None:
    """Refuse fields that are right alone and wrong together, each where it was given.

    `origin(section, *fields)` says where that is. Raises `SettingsError`.
    """
    tiers = settings.node.memory_tiers
    if list(tiers) != sorted(set(tiers)):
        where = origin("node", "memory_tiers")
        raise SettingsError(f"{where}: [node] memory_tiers: must rise from tier to tier")
    if settings.http.port == settings.http.sentinel_port:
        where = origin("http", "sentinel_port", "port")
        raise SettingsError(f"{where}: [http] sentinel_port: must differ from port")
    http = settings.http
    if http.probe_port in (http.port, http.sentinel_port, settings.peers.port):
        where = origin("http", "probe_port")
        raise SettingsError(f"{where}: [http] probe_port: must differ from the node's other ports")
    if settings.peers.port in (settings.http.port, settings.http.sentinel_port):
        where = origin("peers", "port")
        raise SettingsError(f"{where}: [peers] port: must differ from the ports of [http]")
    _check_peers(settings.peers, origin)
    pipeline = settings.pipeline
    for kind in ("full", "cheap"):
        considered: int = getattr(pipeline, f"{kind}_considered")
        if considered > getattr(pipeline, f"{kind}_simulations"):
            where = origin("pipeline", f"{kind}_considered", f"{kind}_simulations")
            raise SettingsError(
                f"{where}: [pipeline] {kind}_considered: must not exceed {kind}_simulations"
            )

    def named(field: str) -> tuple[str, ...]:
        try:
            return tuple(_factor(word)[0] for word in getattr(pipeline, field))
        except ValueError as error:
            where = origin("pipeline", field)
            raise SettingsError(f"{where}: [pipeline] {field}: {error}") from error

    for section, field, names in (
        ("pipeline", "configs", pipeline.configs),
        ("pipeline", "priorities", named("priorities")),
        ("pipeline", "searches", named("searches")),
        ("worker", "kinds", settings.worker.kinds),
    ):
        twice = [name for name in names if names.count(name) > 1]
        if twice:
            where = origin(section, field)
            raise SettingsError(f"{where}: [{section}] {field}: names {twice[0]} more than once")


_SIGNS = (("gt", ">"), ("ge", "≥"), ("lt", "<"), ("le", "≤"))


@dataclass(frozen=True, slots=True)
class FieldDoc:
    """One field: its default as JSON, its bounds ("" where the type says it all), its meaning."""

    field: str
    default: str
    bounds: str
    description: str


@cache
def describe_fields(kind: type[Section]) -> tuple[FieldDoc, ...]:
    """Every field of a section, in order."""
    hints = get_type_hints(kind, include_extras=True)
    return tuple(
        FieldDoc(
            field=field.name,
            default=msgspec.json.encode(field.default).decode(),
            bounds=_bounds(metas),
            description=next((meta.description for meta in metas if meta.description), ""),
        )
        for field in msgspec.structs.fields(kind)
        for metas in [_metas(hints[field.name])]
    )


def _metas(hint: object) -> list[Meta]:
    return [m for m in getattr(hint, "__metadata__", ()) if isinstance(m, Meta)]


def _bounds(metas: list[Meta]) -> str:
    given = ((sign, getattr(meta, name)) for name, sign in _SIGNS for meta in metas)
    return ", ".join(f"{sign} {_number(value)}" for sign, value in given if value is not None)


def _number(value: float) -> str:
    return f"{int(value):,}" if value == int(value) else f"{value:g}"
