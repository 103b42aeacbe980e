"""The one history of decided entries, the client's side of a run, and what a broken rule raises.

What an entry did anywhere first is what it must do everywhere: nodes are compared with the history,
never with each other.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.node.state.commands import Command
from ringrift.node.state.results import Applied
from ringrift.wire.raft import Entry

Now = Callable[[], float]
"""Virtual time in seconds."""

CLUSTER = "the cluster"
"""Stands for the node where no single one is to blame."""

Rule = Literal[
    "one leader a term",
    "one vote a term",
    "a leader decides by its own term",
    "a majority decides",
    "a node acknowledges what it has durably",
    "committed entries never change",
    "applied in order",
    "applied entries are durable",
    "applied entries are not truncated",
    "a snapshot is of the decided history",
    "states equal at equal index",
    "a command runs once",
    "a command of no open session never runs",
    "a session in use stays open",
    "acknowledged commands survive",
    "answers never change",
    "a write follows all that returned before it",
    "a read sees all that returned before it",
    "a read sees only what was decided",
    "one write an index",
    "one live claim an item",
    "work under its current claim",
    "work after what it depends on",
    "games count once",
    "effects happen once",
    "a renewed claim lives on",
    "one voter at a time",
    "one membership change at a time",
    "a leader decides before it changes voters",
    "the newest voters in the log count",
    "a leader within 10 s of healing",
    "voters catch up",
    "operations end",
    "nothing unexpected is raised",
]


@dataclass(eq=False)
class Violation(Exception):  # noqa: N818 - it is a finding about others, not an error of its own
    """A rule was broken: which, on which node, at what virtual time, and how in one sentence."""

    rule: Rule
    node: str
    at: float
    text: str

    def __str__(self) -> str:
        return f"At {self.at:.3f} s on {self.node}: {self.text} [{self.rule}]"


def wrap_unexpected_error(error: Exception, node: str, at: float) -> Violation:
    """The violation that lies in an exception of production code, whatever it is."""
    words = f"{type(error).__name__}: {error}".rstrip(": ")
    return Violation("nothing unexpected is raised", node, at, words)


def unwrap_error_group(error: Exception) -> Exception:
    """The violation in a group of errors, or else the first of them."""
    match error:
        case ExceptionGroup(exceptions=errors):
            inner = [unwrap_error_group(each) for each in errors]
            return next((each for each in inner if isinstance(each, Violation)), inner[0])
        case _:
            return error


class Write(NamedTuple):
    """A command as its client sends it; (session, seq) names it in every retry."""

    session: int
    seq: int
    command: bytes


@dataclass(slots=True)
class Operation:
    """One wish of one client; `write` is None for a read.

    `floor` is the highest index that any client had been told when this was called. `resent_term`
    is the newest term that anybody led when it was last sent again (0: it was sent once).
    `returned` ends it.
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
    """An entry as it is judged once: when `node` applied it before all others."""

    node: str
    applied: Applied
    command: Command

    @property
    def index(self) -> int:
        return self.applied.entry.index


class History:
    """Decided entries with their results; per node, its applied index and the highest it ever had.

    Nodes report `started` before anything else, at every start.
    """

    def __init__(self, now: Now) -> None:
        self._now = now
        self._decided: list[Applied] = []
        self._digests: dict[int, tuple[str, str]] = {}
        self._applied: dict[str, int] = {}
        self._reached: dict[str, int] = {}

    @property
    def length(self) -> int:
        """Index of the newest entry that any node applied."""
        return len(self._decided)

    def at(self, index: int) -> Applied | None:
        """What was decided at an index, None where nobody has applied anything yet."""
        return self._decided[index - 1] if 0 < index <= len(self._decided) else None

    def applied_index(self, node: str) -> int:
        return self._applied[node]

    def on_start(self, node: str, origin: SnapshotMetadata, log: Sequence[Entry]) -> None:
        """A life begins with a snapshot that ends at `origin` and the recovered `log` after it."""
        self._check_origin(node, origin)
        reached = self._reached.get(node, 0)
        last = log[-1].index if log else origin.index
        if last < reached:
            text = f"its log ends at {last} after a restart, but it had applied {reached}."
            raise Violation("applied entries are durable", node, self._now(), text)
        for entry in log:
            if entry.index > reached:
                break
            decided = self.at(entry.index)
            if decided is None or decided.entry != entry:
                text = f"entry {entry.index} of its recovered log is not the one it had applied."
                raise Violation("applied entries are durable", node, self._now(), text)
        self._applied[node] = origin.index
        self._reached[node] = max(reached, origin.index)

    def on_snapshot_install(self, node: str, origin: SnapshotMetadata) -> None:
        """A snapshot from elsewhere took the place of the node's state and log."""
        if origin.index <= self._applied[node]:
            text = (
                f"it installed a snapshot up to {origin.index} "
                f"when it had applied {self._applied[node]}."
            )
            raise Violation("applied in order", node, self._now(), text)
        self._check_origin(node, origin)
        self._applied[node] = origin.index
        self._reached[node] = max(self._reached[node], origin.index)

    def on_truncate(self, node: str, after_index: int) -> None:
        reached = self._reached[node]
        if after_index < reached:
            text = f"it forgets its log after {after_index}, but it had applied {reached}."
            raise Violation("applied entries are not truncated", node, self._now(), text)

    def on_apply(self, node: str, applied: Applied) -> bool:
        """Compare with the history; True when this is the first time that anybody applied it."""
        index = applied.entry.index
        if index != self._applied[node] + 1 or index > len(self._decided) + 1:
            text = f"it applied entry {index} after entry {self._applied[node]}."
            raise Violation("applied in order", node, self._now(), text)
        new = index > len(self._decided)
        if new:
            self._decided.append(applied)
        elif self._decided[index - 1] != applied:
            raise self._different(node, applied)
        self._applied[node] = index
        if index > self._reached[node]:
            self._reached[node] = index
        return new

    def check_digest(self, node: str, index: int, digest: str) -> None:
        """The digest of a node's state after entry `index`."""
        first, known = self._digests.setdefault(index, (node, digest))
        if known != digest:
            text = f"its state after entry {index} differs from that of {first}."
            raise Violation("states equal at equal index", node, self._now(), text)

    def _check_origin(self, node: str, origin: SnapshotMetadata) -> None:
        decided = self.at(origin.index)
        if origin.index and (decided is None or decided.entry.term != origin.term):
            text = (
                f"its snapshot ends at entry {origin.index} of term {origin.term}, "
                "which was not decided."
            )
            raise Violation("a snapshot is of the decided history", node, self._now(), text)

    def _different(self, node: str, applied: Applied) -> Violation:
        index = applied.entry.index
        first = self._decided[index - 1]
        if applied.entry != first.entry:
            text = (
                f"it applied {_named(applied.entry)} at index {index}, "
                f"where {_named(first.entry)} was decided."
            )
            return Violation("committed entries never change", node, self._now(), text)
        text = (
            f"entry {index} gave {applied.result} first run at {applied.first_index}, "
            f"elsewhere {first.result} first run at {first.first_index}, or other events."
        )
        return Violation("states equal at equal index", node, self._now(), text)


def _named(entry: Entry) -> str:
    voters = "" if entry.voters is None else f", voters {'+'.join(entry.voters)}"
    return (
        f"({entry.session}, {entry.seq}) of term {entry.term}{voters}, "
        f"{len(entry.command)} bytes, at_ms {entry.at_ms}"
    )
