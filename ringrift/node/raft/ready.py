"""Raft's in-memory log (`MemoryLog`) and its output to the driver (`Ready` and disk tasks).

Entries up to the log's origin have been compacted into a snapshot. A configuration entry takes
effect as soon as it is appended; truncating it restores the previous configuration. No message is
sent until the term and vote that it depends on are durable. The driver runs pending disk tasks in a
worker thread, with one `fsync` per batch, and reports each result back.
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
    """The current term and vote, which must be durable before any message depends on them."""

    term: int = 0
    voted_for: str | None = None


@dataclass(frozen=True, slots=True)
class SnapshotMetadata:
    """The last index, term and voters covered by a snapshot. The log continues after it."""

    index: int = 0
    term: int = 0
    voters: Voters = ()


@dataclass(frozen=True, slots=True)
class Envelope:
    """A message and its recipient."""

    to: str
    message: RaftMessage


@dataclass(frozen=True, slots=True)
class ReadState:
    """The result of the ReadIndex request identified by `token`.

    `index` covers every entry committed before the request. It is None if leadership was lost
    first; retry on the new leader.
    """

    token: int
    index: int | None


@dataclass(slots=True)
class Ready:
    """A batch of work for the driver. Several batches can be in progress concurrently.

    Write batches in order. Within a batch, write `hard_state`, `reset_to`, `truncate_after` and
    `entries`, in that order. Then sync and call `Raft.mark_durable(number)`.

    Attributes:
        reset_to: Discard the log and continue after this snapshot, which is already durable.
        truncate_after: Discard the entries after this index.
        send: Messages that can be sent immediately.
        send_durable: Messages to send only after `mark_durable`.
        apply: Committed, locally durable entries, delivered in order and exactly once.
        reads: Reads to complete once their index has been applied.
        snapshots_to: Followers that need the newest snapshot.
        snapshot_messages: Current-term messages for `SnapshotSender` and `SnapshotReceiver`.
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
        """Whether the batch has anything to persist."""
        return bool(
            self.hard_state or self.reset_to or self.truncate_after is not None or self.entries
        )


class MemoryLog:
    """The entries after the snapshot at `origin`, with the commit and applied indexes."""

    def __init__(self, origin: SnapshotMetadata, entries: Sequence[Entry] = ()) -> None:
        self.origin = origin
        self.commit = self.applied = origin.index
        self._entries: list[Entry] = []
        self._configs: list[tuple[int, Voters]] = []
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
        """The wall-clock timestamp of the last entry in memory, or 0 if there is none."""
        return self._entries[-1].at_ms if self._entries else 0

    @property
    def voters(self) -> Voters:
        """The voters in the latest configuration, or empty if no configuration is known."""
        return self._configs[-1][1] if self._configs else self.origin.voters

    @property
    def voters_index(self) -> int:
        """The index of the latest configuration entry, or of the origin if there is none."""
        return self._configs[-1][0] if self._configs else self.origin.index

    def can_campaign(self, node: str) -> bool:
        """Return whether `node` is a voter, or its removal is not yet known to be committed.

        A node that appended its own removal may have the most up-to-date log (thesis, 4.2.2). It is
        then the only electable node, so it must campaign without counting its own vote.
        """
        if node in self.voters or self.voters_index <= self.commit:
            return node in self.voters
        previous = self._configs[-2][1] if len(self._configs) > 1 else self.origin.voters
        return node in previous

    def term_at(self, index: int) -> int | None:
        """Return the term at `index`, or None if it is compacted or past the end of the log."""
        if index == self.origin.index:
            return self.origin.term
        offset = index - self.first_index
        return self._entries[offset].term if 0 <= offset < len(self._entries) else None

    def entries_between(self, after: int, through: int) -> tuple[Entry, ...]:
        """Return the entries in the range (`after`, `through`], which must be within the log."""
        start = self.first_index
        return tuple(self._entries[after + 1 - start : through + 1 - start])

    def next_batch(self, after: int) -> tuple[Entry, ...]:
        """Return as many entries following `after` as fit in one append."""
        size = 0
        start = after + 1 - self.first_index
        for offset in range(start, min(len(self._entries), start + MAX_APPEND_ENTRIES)):
            size += len(self._entries[offset].command)
            if size >= MAX_APPEND_BYTES:
                return tuple(self._entries[start : offset + 1])
        return tuple(self._entries[start : start + MAX_APPEND_ENTRIES])

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the last (index, term) at or below `index` whose term is at most `term`.

        A log with a conflicting entry of `term` at `index` cannot match this log beyond that point.
        """
        index = max(min(index, self.last_index), self.origin.index)
        while index > self.origin.index:
            local_term = self.term_at(index)
            assert local_term is not None
            if local_term <= term:
                return index, local_term
            index -= 1
        return self.origin.index, self.origin.term

    def append(self, entries: Sequence[Entry]) -> None:
        for entry in entries:
            assert entry.index == self.last_index + 1, (entry.index, self.last_index)
            assert entry.term >= self.last_term, (entry.term, self.last_term)
            self._entries.append(entry)
            if entry.voters is not None:
                self._configs.append((entry.index, entry.voters))

    def truncate(self, after: int) -> None:
        """Delete the entries following `after`. They must be uncommitted."""
        assert after >= self.commit, (after, self.commit)
        del self._entries[after + 1 - self.first_index :]
        while self._configs and self._configs[-1][0] > after:
            self._configs.pop()

    def compact(self, through: int) -> None:
        """Discard applied entries up to `through`, which a snapshot must cover."""
        assert through <= self.applied, (through, self.applied)
        term = self.term_at(through)
        if term is None or through == self.origin.index:
            return
        voters = self.origin.voters
        while self._configs and self._configs[0][0] <= through:
            voters = self._configs.pop(0)[1]
        del self._entries[: through + 1 - self.first_index]
        self.origin = SnapshotMetadata(through, term, voters)

    def reset(self, origin: SnapshotMetadata) -> None:
        """Discard all entries and continue after a snapshot."""
        assert origin.index > self.commit, (origin, self.commit)
        self.origin = origin
        self.commit = self.applied = origin.index
        self._entries.clear()
        self._configs.clear()

    def commit_to(self, index: int) -> bool:
        """Advance the commit index to `index` and return whether it changed."""
        if index <= self.commit:
            return False
        assert index <= self.last_index, (index, self.last_index)
        self.commit = index
        return True


@dataclass(slots=True)
class _PendingWrite:
    """An unsynced write that will make the log durable up to `last_index`."""

    number: int
    last_index: int
    started_at: float


class Outbox:
    """The builder for the next `Ready`. `durable` is the highest index known to be on disk."""

    def __init__(self, durable: int) -> None:
        self.durable = durable
        self._hard_state_batch = 0
        self._synced = 0
        self._pending_writes: deque[_PendingWrite] = deque()
        self._next = Ready(1)

    @property
    def hard_state_is_durable(self) -> bool:
        return self._next.hard_state is None and self._hard_state_batch <= self._synced

    def is_stalled(self, now: float, timeout: float) -> bool:
        """Return whether a write has been pending for more than `timeout` seconds."""
        return bool(self._pending_writes) and now - self._pending_writes[0].started_at > timeout

    def send(self, to: str, message: RaftMessage) -> None:
        """Send a message as soon as the current term and vote are durable."""
        if self.hard_state_is_durable:
            self._next.send += (Envelope(to, message),)
        else:
            self._next.send_durable += (Envelope(to, message),)

    def send_when_durable(self, to: str, message: RaftMessage) -> None:
        """Send a message once all writes requested so far are durable."""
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
        for write in self._pending_writes:
            write.last_index = min(write.last_index, after)
        self.durable = min(self.durable, after)

    def reset(self, origin: SnapshotMetadata) -> None:
        """Reset the log to follow a snapshot that is already durable."""
        self._next.entries = ()
        self._next.truncate_after = None
        self._next.reset_to = origin
        for write in self._pending_writes:
            write.last_index = origin.index
        self.durable = origin.index

    def add_read_state(self, read: ReadState) -> None:
        self._next.reads += (read,)

    def request_snapshot(self, peer: str) -> None:
        self._next.snapshots_to += (peer,)

    def add_snapshot_message(self, sender: str, message: SnapshotChunk | SnapshotAck) -> None:
        self._next.snapshot_messages += ((sender, message),)

    def take_ready(self, apply: tuple[Entry, ...], last_index: int, now: float) -> Ready | None:
        """Return the accumulated batch with the entries to apply, or None if it is empty."""
        ready = self._next
        ready.apply = apply
        if ready == Ready(ready.number):
            return None
        self._next = Ready(ready.number + 1)
        if ready.hard_state is not None:
            self._hard_state_batch = ready.number
        if ready.has_writes:
            self._pending_writes.append(_PendingWrite(ready.number, last_index, now))
        return ready

    def mark_durable(self, number: int) -> None:
        """Record that the writes of all batches up to `number` are durable."""
        assert number >= self._synced, (number, self._synced)
        self._synced = number
        while self._pending_writes and self._pending_writes[0].number <= number:
            self.durable = max(self.durable, self._pending_writes.popleft().last_index)


@dataclass(frozen=True, slots=True)
class WriteLog:
    """A disk task that persists the writes in a `Ready`."""

    ready: Ready


@dataclass(frozen=True, slots=True)
class StoreChunk:
    """A disk task that stores chunk `number` of the snapshot ending at `index`.

    The `final` chunk completes the snapshot. `received` is True if it came from the leader.
    """

    index: int
    number: int
    data: bytes
    final: bool
    received: bool


@dataclass(frozen=True, slots=True)
class FetchChunk:
    """A disk task that reads snapshot chunk `number` for a follower."""

    index: int
    number: int
    peer: str


@dataclass(frozen=True, slots=True)
class CompactLog:
    """A disk task that compacts the log up to `through`, as far as the stored snapshots allow."""

    through: int


DiskTask = WriteLog | StoreChunk | FetchChunk | CompactLog


@dataclass(frozen=True, slots=True)
class FetchedChunk:
    """The result of `FetchChunk`. `data` is None if the snapshot has been deleted."""

    fetch: FetchChunk
    data: bytes | None


@dataclass(frozen=True, slots=True)
class StoreFailed:
    """The result of a failed `StoreChunk`. The partial snapshot has been deleted.

    `unreadable` says why the snapshot could not be read back, or is None if the disk was full.
    """

    store: StoreChunk
    unreadable: str | None = None


DiskResult = WriteLog | StoreChunk | CompactLog | FetchedChunk | StoreFailed
"""The result of a disk task. A task that succeeds without output returns the task object."""
