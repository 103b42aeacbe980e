"""The canonical history of committed entries, client operations and invariant violations.

The first application of an entry defines its result. Nodes are compared with this history rather
than with each other.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from ringrift.cluster.state.commands import Command
from ringrift.cluster.state.results import Applied
from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.sim.checkers.rules import Rule
from ringrift.wire.raft import Entry

Now = Callable[[], float]
"""A function that returns the virtual time in seconds."""

CLUSTER = "the cluster"
"""The node name used for violations that no single node caused."""


@dataclass(eq=False)
class Violation(Exception):  # noqa: N818 - a finding about the system under test
    """An invariant violation, with its node, virtual time and description.

    `rule` names the invariant; see tests/sim/README.md.
    """

    rule: Rule
    node: str
    at: float
    text: str

    def __str__(self) -> str:
        return f"At {self.at:.3f} s on {self.node}: {self.text} [{self.rule}]"


def wrap_unexpected_error(error: Exception, node: str, at: float) -> Violation:
    """Convert an exception raised by production code to a violation."""
    message = f"{type(error).__name__}: {error}".rstrip(": ")
    return Violation("no unexpected exceptions", node, at, message)


def unwrap_error_group(error: Exception) -> Exception:
    """Return the first violation in an exception group, or else its first exception."""
    match error:
        case ExceptionGroup(exceptions=errors):
            inner = [unwrap_error_group(each) for each in errors]
            return next((each for each in inner if isinstance(each, Violation)), inner[0])
        case _:
            return error


class Write(NamedTuple):
    """A command as sent by a client. (session, seq) identifies it across retries."""

    session: int
    seq: int
    command: bytes


@dataclass(slots=True)
class Operation:
    """A client operation.

    Attributes:
        write: The command, or None for a read.
        floor: The highest index returned to any client before this operation started.
        resent_term: The latest leader's term at the last retry, or 0 if never retried.
        returned: Whether the operation has completed.
    """

    id: int
    called_at: float
    write: Write | None
    floor: int = 0
    resent_term: int = 0
    returned: bool = False

    def __str__(self) -> str:
        if self.write is None:
            return f"read {self.id}"
        return f"write {self.id} ({self.write.session}, {self.write.seq})"


@dataclass(frozen=True, slots=True)
class CommittedEntry:
    """A committed entry and the first node to apply it."""

    node: str
    applied: Applied
    command: Command

    @property
    def index(self) -> int:
        return self.applied.entry.index


class History:
    """Committed entries and their results, with each node's current and highest applied index.

    After every boot, a node must call `on_start` before reporting anything else.
    """

    def __init__(self, now: Now) -> None:
        self._now = now
        self._committed: list[Applied] = []
        self._digests: dict[int, tuple[str, str]] = {}
        self._applied: dict[str, int] = {}
        self._max_applied: dict[str, int] = {}

    @property
    def length(self) -> int:
        """Index of the newest entry that any node applied."""
        return len(self._committed)

    def at(self, index: int) -> Applied | None:
        """Return the entry committed at `index`, or None if no node has applied it yet."""
        return self._committed[index - 1] if 0 < index <= len(self._committed) else None

    def applied_index(self, node: str) -> int:
        return self._applied[node]

    def on_start(self, node: str, origin: SnapshotMetadata, log: Sequence[Entry]) -> None:
        """Check the snapshot (`origin`) and log that a node recovered at startup."""
        self._check_origin(node, origin)
        max_applied = self._max_applied.get(node, 0)
        last = log[-1].index if log else origin.index
        if last < max_applied:
            text = f"log ends at {last} after a restart, but entry {max_applied} had been applied."
            raise Violation("applied entries are durable", node, self._now(), text)
        for entry in log:
            if entry.index > max_applied:
                break
            committed = self.at(entry.index)
            if committed is None or committed.entry != entry:
                text = f"recovered entry {entry.index} differs from the entry that was applied."
                raise Violation("applied entries are durable", node, self._now(), text)
        self._applied[node] = origin.index
        self._max_applied[node] = max(max_applied, origin.index)

    def on_snapshot_install(self, node: str, origin: SnapshotMetadata) -> None:
        """Check a received snapshot that replaced a node's state and log."""
        if origin.index <= self._applied[node]:
            text = (
                f"installed a snapshot at {origin.index} after applying entry "
                f"{self._applied[node]}."
            )
            raise Violation("applied in order", node, self._now(), text)
        self._check_origin(node, origin)
        self._applied[node] = origin.index
        self._max_applied[node] = max(self._max_applied[node], origin.index)

    def on_truncate(self, node: str, after_index: int) -> None:
        max_applied = self._max_applied[node]
        if after_index < max_applied:
            text = (
                f"truncated the log after {after_index}, but entry {max_applied} had been applied."
            )
            raise Violation("applied entries are not truncated", node, self._now(), text)

    def on_apply(self, node: str, applied: Applied) -> bool:
        """Check an applied entry against the history and return whether it is new."""
        index = applied.entry.index
        if index != self._applied[node] + 1 or index > len(self._committed) + 1:
            text = f"applied entry {index} after entry {self._applied[node]}."
            raise Violation("applied in order", node, self._now(), text)
        new = index > len(self._committed)
        if new:
            self._committed.append(applied)
        elif self._committed[index - 1] != applied:
            raise self._make_divergence_violation(node, applied)
        self._applied[node] = index
        if index > self._max_applied[node]:
            self._max_applied[node] = index
        return new

    def check_digest(self, node: str, index: int, digest: str) -> None:
        """Check that a node's state digest at `index` matches that of other nodes."""
        first, known = self._digests.setdefault(index, (node, digest))
        if known != digest:
            text = f"state after entry {index} differs from the state on {first}."
            raise Violation("state machines are deterministic", node, self._now(), text)

    def _check_origin(self, node: str, origin: SnapshotMetadata) -> None:
        committed = self.at(origin.index)
        if origin.index and (committed is None or committed.entry.term != origin.term):
            text = f"snapshot ends at uncommitted entry {origin.index} of term {origin.term}."
            raise Violation("snapshots match the committed log", node, self._now(), text)

    def _make_divergence_violation(self, node: str, applied: Applied) -> Violation:
        index = applied.entry.index
        first = self._committed[index - 1]
        if applied.entry != first.entry:
            text = (
                f"applied {_describe_entry(applied.entry)} at index {index}, but "
                f"{_describe_entry(first.entry)} was committed."
            )
            return Violation("committed entries never change", node, self._now(), text)
        text = (
            f"entry {index} has a different result or events: got {applied.result} (first run at "
            f"{applied.first_index}), expected {first.result} (first run at {first.first_index})."
        )
        return Violation("state machines are deterministic", node, self._now(), text)


def _describe_entry(entry: Entry) -> str:
    voters = "" if entry.voters is None else f", voters {'+'.join(entry.voters)}"
    return (
        f"({entry.session}, {entry.seq}) of term {entry.term}{voters}, "
        f"{len(entry.command)} bytes, at_ms {entry.at_ms}"
    )
