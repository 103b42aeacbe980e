"""What a Raft machine keeps in memory (`Tail`), and what it wants done, in which order (`Ready`).

Entries up to the tail's origin are forgotten: a snapshot holds them. The newest entry that names
voters counts from the moment it is here, decided or not; when it is truncated, the one before
counts again. Nothing that depends on a term or a vote leaves before they are durable. A driver has
all disk tasks that wait done in a worker thread, with one `fsync` for all writes among them, and
hands every outcome back.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass

from ringrift.wire.raft import (
    MAX_APPEND_BYTES,
    MAX_APPEND_ENTRIES,
    Entry,
    RaftMessage,
    SnapshotAck,
    SnapshotChunk,
    Voters,
)


@dataclass(frozen=True, slots=True)
class HardState:
    """What must be durable before anybody hears of it: the term, and the vote given in it."""

    term: int = 0
    voted_for: str | None = None


@dataclass(frozen=True, slots=True)
class SnapshotMetadata:
    """Where a log begins: the entry just before its first, and the voters as of then."""

    index: int = 0
    term: int = 0
    voters: Voters = ()


@dataclass(frozen=True, slots=True)
class Envelope:
    """A message and the node it is for."""

    to: str
    message: RaftMessage


@dataclass(frozen=True, slots=True)
class ReadState:
    """Everything decided before the read `token` was asked for is at or below `index`.

    `index` is None when leadership was lost before that could be shown: ask the new leader.
    """

    token: int
    index: int | None


@dataclass(slots=True)
class Ready:
    """One batch of work for the driver, in this order; several may be under way at once.

    Write, one batch after the other, and then sync: `hard_state`; `restart` (forget the log, it
    begins after a snapshot that is durable already); `truncate_after` (forget what follows); then
    append `entries`. When all of it is durable, call `Raft.synced(number)` and only then send
    `send_durable`. `send` may leave at once. `apply` holds decided entries that are durable here,
    in order, each exactly once. `reads` are answered once entries up to their index are applied.
    `snapshots_to` are followers that need the newest snapshot; `transfers` are messages of a
    transfer that are valid now, for `leader.Outgoing` and `leader.Incoming`.
    """

    number: int
    hard_state: HardState | None = None
    reset_to: SnapshotMetadata | None = None
    truncate_after: int | None = None
    entries: tuple[Entry, ...] = ()
    send: tuple[Envelope, ...] = ()
    send_durable: tuple[Envelope, ...] = ()
    apply: tuple[Entry, ...] = ()
    reads: tuple[ReadState, ...] = ()
    snapshots_to: tuple[str, ...] = ()
    snapshot_messages: tuple[tuple[str, SnapshotChunk | SnapshotAck], ...] = ()

    @property
    def has_writes(self) -> bool:
        """Whether there is anything to make durable."""
        return bool(
            self.hard_state or self.reset_to or self.truncate_after is not None or self.entries
        )


class MemoryLog:
    """Entries `first_index` … `last_index`; `commit` of them are decided, `applied` handed out."""

    def __init__(self, origin: SnapshotMetadata, entries: Sequence[Entry] = ()) -> None:
        self.origin = origin
        self.commit = self.applied = origin.index
        self._entries: list[Entry] = []
        self._named: list[tuple[int, Voters]] = []
        self.append(entries)

    @property
    def first_index(self) -> int:
        return self.origin.index + 1

    @property
    def last_index(self) -> int:
        return self.origin.index + len(self._entries)

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self.origin.term

    @property
    def last_at_ms(self) -> int:
        """The wall clock of the newest entry in memory, 0 when there is none."""
        return self._entries[-1].at_ms if self._entries else 0

    @property
    def voters(self) -> Voters:
        """Those whose majority decides now; empty when none were ever named here."""
        return self._named[-1][1] if self._named else self.origin.voters

    @property
    def voters_index(self) -> int:
        """The entry that named them, or that of the origin."""
        return self._named[-1][0] if self._named else self.origin.index

    def can_campaign(self, node: str) -> bool:
        """Whether a node is a voter, or was one before a change that is not known to be decided.

        A log with its owner's removal may be newer than all others (thesis, 4.2.2): unless the
        owner leads once more, without a vote of its own, nobody can.
        """
        if node in self.voters or self.voters_index <= self.commit:
            return node in self.voters
        before = self._named[-2][1] if len(self._named) > 1 else self.origin.voters
        return node in before

    def term_at(self, index: int) -> int | None:
        """The term of an entry; None when it is forgotten or still to come."""
        if index == self.origin.index:
            return self.origin.term
        place = index - self.first_index
        return self._entries[place].term if 0 <= place < len(self._entries) else None

    def entries_between(self, after: int, through: int) -> tuple[Entry, ...]:
        """The entries after one index up to another, both within the log."""
        start = self.first_index
        return tuple(self._entries[after + 1 - start : through + 1 - start])

    def next_batch(self, after: int) -> tuple[Entry, ...]:
        """As many entries after an index as fit into one append."""
        size = 0
        start = after + 1 - self.first_index
        for place in range(start, min(len(self._entries), start + MAX_APPEND_ENTRIES)):
            size += len(self._entries[place].command)
            if size >= MAX_APPEND_BYTES:
                return tuple(self._entries[start : place + 1])
        return tuple(self._entries[start : start + MAX_APPEND_ENTRIES])

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """The newest (index, term) here, at or below `index`, whose term is at most `term`.

        A log that differs from ours at `index`, of `term` there, cannot agree with it above this.
        """
        index = max(min(index, self.last_index), self.origin.index)
        while index > self.origin.index:
            here = self.term_at(index)
            assert here is not None
            if here <= term:
                return index, here
            index -= 1
        return self.origin.index, self.origin.term

    def append(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            assert entry.index == self.last_index + 1, (entry.index, self.last_index)
            assert entry.term >= self.last_term, (entry.term, self.last_term)
            self._entries.append(entry)
            if entry.voters is not None:
                self._named.append((entry.index, entry.voters))

    def truncate(self, after: int) -> None:
        """Forget the entries after an index, none of which is decided."""
        assert after >= self.commit, (after, self.commit)
        del self._entries[after + 1 - self.first_index :]
        while self._named and self._named[-1][0] > after:
            self._named.pop()

    def compact(self, through: int) -> None:
        """Forget handed-out entries up to an index, which a snapshot holds."""
        assert through <= self.applied, (through, self.applied)
        term = self.term_at(through)
        if term is None or through == self.origin.index:
            return
        voters = self.origin.voters
        while self._named and self._named[0][0] <= through:
            voters = self._named.pop(0)[1]
        del self._entries[: through + 1 - self.first_index]
        self.origin = SnapshotMetadata(through, term, voters)

    def reset(self, origin: SnapshotMetadata) -> None:
        """Forget everything; the log begins after a snapshot."""
        assert origin.index > self.commit, (origin, self.commit)
        self.origin = origin
        self.commit = self.applied = origin.index
        self._entries.clear()
        self._named.clear()

    def commit_to(self, index: int) -> bool:
        """Note that entries up to an index are decided; whether that is news."""
        if index <= self.commit:
            return False
        assert index <= self.last_index, (index, self.last_index)
        self.commit = index
        return True


@dataclass(slots=True)
class _Mark:
    """A write under way: when it is durable, so is our log up to `last_index`."""

    number: int
    last_index: int
    since: float


class Outbox:
    """`durable` is the newest index up to which the log of now is known to be on disk."""

    def __init__(self, durable: int) -> None:
        self.durable = durable
        self._hard_number = 0
        self._synced = 0
        self._marks: deque[_Mark] = deque()
        self._next = Ready(1)

    @property
    def hard_state_is_durable(self) -> bool:
        return self._next.hard_state is None and self._hard_number <= self._synced

    def is_stalled(self, now: float, patience: float) -> bool:
        """Whether the disk has not answered for longer than `patience`."""
        return bool(self._marks) and now - self._marks[0].since > patience

    def send(self, to: str, message: RaftMessage) -> None:
        """Send at once, or as soon as term and vote are durable."""
        if self.hard_state_is_durable:
            self._next.send += (Envelope(to, message),)
        else:
            self._next.send_durable += (Envelope(to, message),)

    def send_when_durable(self, to: str, message: RaftMessage) -> None:
        """Send when everything asked for up to now is durable."""
        self._next.send_durable += (Envelope(to, message),)

    def set_hard_state(self, hard_state: HardState) -> None:
        self._next.hard_state = hard_state

    def append(self, entries: Sequence[Entry]) -> None:
        self._next.entries += tuple(entries)

    def truncate(self, after: int) -> None:
        pending = self._next.entries
        if pending and pending[0].index <= after + 1:
            self._next.entries = pending[: after + 1 - pending[0].index]
        else:
            self._next.entries = ()
            self._next.truncate_after = after
        for mark in self._marks:
            mark.last_index = min(mark.last_index, after)
        self.durable = min(self.durable, after)

    def reset(self, origin: SnapshotMetadata) -> None:
        """Begin the log anew after a snapshot, which is durable already."""
        self._next.entries = ()
        self._next.truncate_after = None
        self._next.reset_to = origin
        for mark in self._marks:
            mark.last_index = origin.index
        self.durable = origin.index

    def add_read_state(self, read: ReadState) -> None:
        self._next.reads += (read,)

    def request_snapshot(self, peer: str) -> None:
        self._next.snapshots_to += (peer,)

    def add_snapshot_message(self, sender: str, message: SnapshotChunk | SnapshotAck) -> None:
        self._next.snapshot_messages += ((sender, message),)

    def take_ready(self, apply: tuple[Entry, ...], last_index: int, now: float) -> Ready | None:
        """All that was asked for, with the entries to apply; None when there is nothing."""
        ready = self._next
        ready.apply = apply
        if ready == Ready(ready.number):
            return None
        self._next = Ready(ready.number + 1)
        if ready.hard_state is not None:
            self._hard_number = ready.number
        if ready.has_writes:
            self._marks.append(_Mark(ready.number, last_index, now))
        return ready

    def mark_durable(self, number: int) -> None:
        """All writes up to that `Ready` are durable."""
        assert number >= self._synced, (number, self._synced)
        self._synced = number
        while self._marks and self._marks[0].number <= number:
            self.durable = max(self.durable, self._marks.popleft().last_index)


@dataclass(frozen=True, slots=True)
class WriteLog:
    """Make the writes of a `Ready` durable."""

    ready: Ready


@dataclass(frozen=True, slots=True)
class StoreChunk:
    """Keep part `number` of a snapshot that ends at entry `index`; the `final` one makes it whole.

    `received` tells a leader's snapshot from our own.
    """

    index: int
    number: int
    data: bytes
    final: bool
    received: bool


@dataclass(frozen=True, slots=True)
class FetchChunk:
    """Read part `number` of a stored snapshot, for a follower."""

    index: int
    number: int
    peer: str


@dataclass(frozen=True, slots=True)
class CompactLog:
    """Forget the log up to `through`, as far as the stored snapshots allow."""

    through: int


DiskTask = WriteLog | StoreChunk | FetchChunk | CompactLog


@dataclass(frozen=True, slots=True)
class FetchedChunk:
    """A part that was read; None when that snapshot is no longer kept."""

    fetch: FetchChunk
    data: bytes | None


@dataclass(frozen=True, slots=True)
class StoreFailed:
    """A part of a snapshot found no room on the disk; what there is of it is gone."""

    store: StoreChunk


DiskResult = WriteLog | StoreChunk | CompactLog | FetchedChunk | StoreFailed
"""A chore stands for itself when it is done."""
