"""The reports that a node returns when another node queries it.

Reports are MessagePack. Decoding ignores fields added by newer nodes.
"""

from typing import Annotated, Any, TypeVar, cast

import msgspec

from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.details import PeerLinkView
from ringrift.wire.fleet import CostPerHour, FleetReport
from ringrift.wire.text import printable
from ringrift.wire.views import CircuitView, GpuView, LoopView, View

REPORT_TOPIC, DETAILS_TOPIC = "report", "details"
ALL_JOBS = b"all"
"""The body of a report query that also requests the progress of self-play jobs."""

MAX_REPORT_BYTES = 256 * 1024
MAX_JOBS = 256
MAX_FIGURES = 16
MAX_GPUS = 64
MAX_GPU_JOBS = 8
MAX_FAULTS = 4
"""The limit on open circuit breakers, and on unhealthy loops, in a `NodeReport`."""
MAX_FLEET_SOURCES = 16
MAX_DETAIL_ROWS = 256
MAX_TEXT_CHARS = 200
MAX_NUMBER = 2**53

T = TypeVar("T")
_Short = msgspec.Meta(max_length=MAX_FAULTS)
_Long = msgspec.Meta(max_length=MAX_DETAIL_ROWS)
_Rate = Annotated[float, msgspec.Meta(ge=0)]


class JobReport(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The progress of the job that holds `claim` on `item`. Other fields match `ProgressView`."""

    item: int
    claim: int
    done: int
    total: int
    unit: str
    rate: float | None
    age_s: float
    figures: Annotated[dict[str, float], msgspec.Meta(max_length=MAX_FIGURES)]


class ClaimGate(View, frozen=True):
    """The conditions on a node that restrict its claims for one kind of work.

    Attributes:
        admission: The encoded `BlockReason` if the node declines this kind, or an empty string.
        circuit: A description of the circuit breaker if it prevents claims, or an empty string.
        failing: Whether jobs have failed often enough to make the worker unhealthy.
        trial: Whether a half-open circuit breaker allows only one item.
    """

    admission: str = ""
    circuit: str = ""
    failing: bool = False
    trial: bool = False


class BackupReport(View, frozen=True):
    """The age of a node's last successful backup, and the configured time between backups."""

    age_s: float | None
    interval_s: float


class FormatHoldReport(View, frozen=True):
    """A node's state format hold.

    Attributes:
        age_s: Seconds since the hold was placed.
        supported_format: The newest format that the node would support without the hold.
        target: The build that is being installed, if the hold names one.
    """

    age_s: float
    supported_format: int
    target: str | None = None


class AgedFleetReport(View, frozen=True):
    """A fleet report, and the seconds since the node received it."""

    report: FleetReport
    age_s: float


class NodeReport(View, frozen=True, omit_defaults=True):
    """A node's current activity. Fields not listed here match `NodeView`.

    Attributes:
        boot: The node's boot number.
        at_ms: The node's wall-clock time.
        jobs: The progress of its jobs, with self-play last.
        selfplay_rates: The games per second of one self-play job, by game configuration.
        gates: The restrictions on each kind of work that has any. Keys such as
            `training:hex8_2p` hold the circuit breakers of single configurations.
        backup: Its latest backup, or None if backups are not configured.
        format_hold: Its state format hold, if it has one.
        fleet: The unexpired fleet reports that were sent to it.
    """

    boot: int
    at_ms: int
    slots_busy: int | None = None
    jobs: Annotated[tuple[JobReport, ...], msgspec.Meta(max_length=MAX_JOBS)] = ()
    selfplay_rates: Annotated[dict[str, _Rate], _Long] = msgspec.field(
        default_factory=dict[str, float]
    )
    gates: Annotated[dict[str, ClaimGate], _Long] = msgspec.field(
        default_factory=dict[str, ClaimGate]
    )
    gpus: Annotated[tuple[GpuView, ...], msgspec.Meta(max_length=MAX_GPUS)] = ()
    circuits: Annotated[tuple[CircuitView, ...], _Short] = ()
    open_circuit_count: int = 0
    circuit_count: int = 0
    failing_loops: Annotated[tuple[LoopView, ...], _Short] = ()
    loop_count: int = 0
    disk_bytes: int | None = None
    certificate_expires_s: float | None = None
    backup: BackupReport | None = None
    readiness: str | None = None
    format_hold: FormatHoldReport | None = None
    provider: str | None = None
    cost_per_hour: CostPerHour | None = None
    fleet: Annotated[tuple[AgedFleetReport, ...], msgspec.Meta(max_length=MAX_FLEET_SOURCES)] = ()


class NodeDetails(View, frozen=True):
    """The fields of `NodeDetailView` that only the node itself knows."""

    profile: str
    loops: Annotated[tuple[LoopView, ...], _Long]
    circuits: Annotated[tuple[CircuitView, ...], _Long]
    peers: Annotated[tuple[PeerLinkView, ...], _Long]
    files: int | None
    file_bytes: int | None
    sole_files: int | None
    settings: Annotated[dict[str, str], _Long]


class ReportError(ValueError):
    """A report is oversized or malformed."""


def encode_report(report: NodeReport | NodeDetails) -> bytes:
    """Encode a report for a query response."""
    return msgspec.msgpack.encode(report)


def decode_report(body: bytes, kind: type[T]) -> T:
    """Decode an untrusted report, and shorten its text and make it printable.

    Raises:
        ReportError: The report is oversized or malformed, or a number is out of range.
    """
    if len(body) > MAX_REPORT_BYTES:
        raise ReportError(f"the report exceeds the limit of {MAX_REPORT_BYTES} bytes")
    try:
        return sanitize(msgpack_decoder(kind).decode(body))
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise ReportError(shorten(str(error))) from error


def sanitize(report: T) -> T:
    """Shorten a report's text and make it printable. Raises `ReportError` for a huge number."""
    return _sanitize(report)


def is_in_range(number: float) -> bool:
    """Return whether a number may appear in a report. NaN and infinity may not."""
    return -MAX_NUMBER <= number <= MAX_NUMBER


def shorten(text: str) -> str:
    """Return `text` as one printable line of at most `MAX_TEXT_CHARS` characters."""
    if len(text) > MAX_TEXT_CHARS:
        text = text[: MAX_TEXT_CHARS - 1] + "…"
    return text if text.isprintable() else printable(text)


def _sanitize(value: Any) -> Any:
    if isinstance(value, int | float):
        if not is_in_range(value):
            raise ReportError(f"the number {value:g} is out of range")
        return value
    if isinstance(value, str):
        return shorten(value)
    if isinstance(value, dict):
        items = cast("dict[str, Any]", value).items()
        return {shorten(key): _sanitize(each) for key, each in items}
    if isinstance(value, tuple):
        return tuple(map(_sanitize, cast("tuple[Any, ...]", value)))
    if isinstance(value, msgspec.Struct):
        names = value.__struct_fields__
        return type(value)(**{name: _sanitize(getattr(value, name)) for name in names})
    return value
