"""The reports that a node returns when another node queries it.

Reports are MessagePack. Decoding ignores fields added by newer nodes.
"""

import re
from typing import Annotated, Any, cast

import msgspec

from ringrift.wire.decoding import msgpack_decoder
from ringrift.wire.details import PeerLinkView
from ringrift.wire.fleet import CostPerHour, FleetReport
from ringrift.wire.pairing import MAX_PENDING_REQUESTS
from ringrift.wire.problems.kinds import LOOP_FAILS
from ringrift.wire.redaction import REDACTOR
from ringrift.wire.text import printable
from ringrift.wire.views import (
    CircuitView,
    FixStep,
    GpuView,
    JoinRequestView,
    LoopView,
    ProblemView,
    View,
)

REPORT_TOPIC = "report"
DETAILS_TOPIC = "details"
ALL_JOBS = b"all"
"""The body of a report query that also requests the progress of self-play jobs."""

MAX_REPORT_BYTES = 256 * 1024
MAX_JOBS = 256
MAX_METRICS = 16
MAX_GPUS = 64
MAX_GPU_JOBS = 8
MAX_FAULTS = 4
"""The limit on open circuit breakers, and on unhealthy loops, in a `NodeReport`."""
MAX_FLEET_SOURCES = 16
MAX_DETAIL_ROWS = 256
MAX_TEXT_CHARS = 200
MAX_PROBLEMS = 16
MAX_PROBLEM_CHARS = 600
"""The limit on each text of a problem. It fits a 500-character error and its context."""
MAX_FIX_STEPS = 4
MAX_COMMAND_WORDS = 8
MAX_NUMBER = 2**53

_Short = msgspec.Meta(max_length=MAX_FAULTS)
_Long = msgspec.Meta(max_length=MAX_DETAIL_ROWS)
_PROBLEM_CODE = re.compile(r"[a-z][a-z0-9_]{0,47}")


class JobReport(msgspec.Struct, frozen=True, gc=False, array_like=True):
    """The progress of the job that holds `claim` on `item`. Other fields match `ProgressView`."""

    item: int
    claim: int
    done: int
    total: int
    unit: str
    rate: float | None
    age_s: float
    metrics: Annotated[dict[str, float], msgspec.Meta(max_length=MAX_METRICS)]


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
        gates: The restrictions on each kind of work that has any. Keys such as
            `training:hex8_2p` hold the circuit breakers of single configurations.
        backup: Its latest backup, or None if backups are not configured.
        format_hold: Its state format hold, if it has one.
        fleet: The unexpired fleet reports that were sent to it.
        problems: The problems that only it can detect.
        join_requests: The join requests that it holds.
    """

    boot: int
    at_ms: int
    slots_busy: int | None = None
    jobs: Annotated[tuple[JobReport, ...], msgspec.Meta(max_length=MAX_JOBS)] = ()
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
    problems: Annotated[tuple[ProblemView, ...], msgspec.Meta(max_length=MAX_PROBLEMS)] | None = (
        None
    )
    join_requests: Annotated[
        tuple[JoinRequestView, ...], msgspec.Meta(max_length=MAX_PENDING_REQUESTS)
    ] = ()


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


def decode_report[T](body: bytes, kind: type[T]) -> T:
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


def sanitize[T](report: T) -> T:
    """Shorten a report's text and make it printable. Raises `ReportError` for a huge number."""
    return _sanitize(report)


def is_in_range(number: float) -> bool:
    """Return whether a number may appear in a report. NaN and infinity may not."""
    return -MAX_NUMBER <= number <= MAX_NUMBER


def shorten(text: str, max_chars: int = MAX_TEXT_CHARS) -> str:
    """Return `text` as one printable line of at most `max_chars` characters."""
    if len(text) > max_chars:
        text = text[: max_chars - 1] + "…"
    # A path that is not UTF-8 contains surrogates, which MessagePack cannot encode.
    return text if text.isprintable() else printable(text).encode(errors="replace").decode()


def sanitize_text(text: str) -> str:
    """Make the text of a problem safe to display and to send to a webhook."""
    # Control characters could hide a secret, and the limit could cut one that starts before it.
    return shorten(REDACTOR.redact(shorten(text, 2 * MAX_PROBLEM_CHARS)), MAX_PROBLEM_CHARS)


def sanitize_problem(problem: ProblemView) -> ProblemView:
    """Keep only the fields that a node may report about itself, bounded and without secrets."""
    return ProblemView(
        kind=problem.kind if _PROBLEM_CODE.fullmatch(problem.kind) else LOOP_FAILS.code,
        severity=problem.severity,
        what=shorten(sanitize_text(problem.what)),
        because=sanitize_text(problem.because),
        so=sanitize_text(problem.so),
        since_s=_sanitize(problem.since_s),
        loops=_sanitize(problem.loops[:1]),
        fix=tuple(
            FixStep(
                sanitize_text(step.text),
                _sanitize(step.command[:MAX_COMMAND_WORDS]),
                voter=step.voter,
            )
            for step in problem.fix[:MAX_FIX_STEPS]
        ),
    )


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
    if isinstance(value, ProblemView):
        return sanitize_problem(value)
    if isinstance(value, msgspec.Struct):
        names = value.__struct_fields__
        return type(value)(**{name: _sanitize(getattr(value, name)) for name in names})
    return value
