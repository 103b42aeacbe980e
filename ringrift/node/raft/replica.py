"""The `Replica` interface and the shared window of recently applied entries.

The window is bounded by entry count and size. Readers hold only a cursor, so a slow reader uses no
extra memory and blocks no other reader. It gets an error once its cursor falls out of the window.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol, Self

import trio

from ringrift.cluster.state.commands import Command
from ringrift.cluster.state.results import Applied, Result
from ringrift.cluster.state.state import ClusterState


@dataclass(frozen=True, slots=True)
class CommitResult:
    """A command's result and the index at which it first took effect."""

    index: int
    result: Result


class ReplicaError(Exception):
    """A replica could not complete a request."""


class NotLeaderError(ReplicaError):
    """This replica is not the leader. `leader_id` is the current leader, if known."""

    def __init__(self, leader_id: str | None) -> None:
        super().__init__(f"This node is not the leader (current leader: {leader_id or 'unknown'}).")
        self.leader_id = leader_id


class OutcomeUnknownError(ReplicaError):
    """Leadership was lost during the request, so the command may or may not commit.

    Retrying with the same (session, seq) is safe: the command runs at most once.
    """

    def __init__(self) -> None:
        super().__init__("The leader changed during the request; it may still be applied.")


class ReplicaStoppedError(ReplicaError):
    """The replica stopped during the request, so the command may or may not have committed.

    Retrying with the same (session, seq) is safe: the command runs at most once.
    """


class FeedBehindError(ReplicaError):
    """The entries after `after_index` are no longer buffered; restart from a snapshot.

    `oldest` is the lowest `after_index` that is still available.
    """

    def __init__(self, after_index: int, oldest: int) -> None:
        super().__init__(
            f"Entry {after_index + 1} is no longer available; the log stream starts after {oldest}."
        )
        self.oldest = oldest


class CommandLog(Protocol):
    """A local or remote log that accepts commands."""

    async def commit(self, session: int, seq: int, command: Command) -> CommitResult:
        """Commit a command, returning once it is durable on a quorum and applied locally.

        `session` 0 and `seq` 0 are reserved for `OpenSession`. A session can have at most 64
        outstanding sequence numbers. Waits while the proposal queue is full. A rejection by the
        state machine is returned as a result. If the call is cancelled, the outcome is unknown.

        Raises:
            CommandError, NotLeaderError: Nothing was proposed.
            OutcomeUnknownError, ReplicaStoppedError: The command may or may not commit.
        """
        ...


class Replica(Protocol):
    """A copy of the cluster state that can be read and watched for changes."""

    @property
    def state(self) -> ClusterState:
        """The state as of `applied_index`. Read-only by convention; rows are frozen.

        The state can change at any await. Do not keep a reference, because restoring a snapshot
        replaces the object.
        """
        ...

    @property
    def applied_index(self) -> int:
        """The index of the last entry applied locally."""
        return self.state.index

    @property
    def commit_index(self) -> int:
        """The highest index known to be committed. Never below `applied_index`."""
        ...

    @property
    def term(self) -> int:
        """The current Raft term."""
        ...

    @property
    def leader_id(self) -> str | None:
        """The leader of `term`, or None if it is unknown."""
        ...

    @property
    def age_s(self) -> float:
        """Age in seconds of the leader information. Always 0 on a voter."""
        return 0.0

    async def speculative_state(self) -> ClusterState:
        """Return the state that would result if the whole local log were committed.

        Use this only where uncommitted data is safe. A restarted voter does not know which entries
        after its snapshot are committed until a leader contacts it.
        """
        return self.state

    def feed(self, after_index: int) -> EntryCursor:
        """Return a cursor over all entries applied after `after_index`, including future ones.

        All cursors share one bounded window, which initially starts at the newest snapshot on disk.
        Iteration raises FeedBehindError if the reader falls out of the window and needs a snapshot,
        and ReplicaStoppedError when the replica stops.
        """
        ...

    def snapshot(self) -> Iterator[bytes]:
        """Return a snapshot of the current state in checksummed chunks of at most 256 KiB.

        The state is captured immediately but encoded lazily, so the caller can checkpoint between
        chunks while new entries are applied.
        """
        ...


FREE_BATCH_ROWS = 4_000
"""Number of state table rows freed per batch. One batch takes about 2 ms."""


class DiscardedRows:
    """The table rows of a replaced cluster state, freed in batches. Falsy once empty.

    Freeing 94,000 rows together blocks the event loop for up to 60 ms. This object only holds extra
    references and does not modify the tables, so remaining readers of the old state are unaffected.
    """

    def __init__(self, state: ClusterState | None = None) -> None:
        tables = {} if state is None else state.tables()
        self._rows: list[object] = [row for table in tables.values() for row in table.values()]

    def __bool__(self) -> bool:
        return bool(self._rows)

    def free_batch(self) -> None:
        del self._rows[-FREE_BATCH_ROWS:]


MAX_WINDOW_ENTRIES = 4_096
MAX_WINDOW_BYTES = 8 * 1024 * 1024


class EntryWindow:
    """A bounded buffer of the most recently applied entries."""

    def __init__(self, after_index: int) -> None:
        self._applied: deque[Applied] = deque()
        self._bytes = 0
        self._waiting = trio.lowlevel.ParkingLot()
        self._closed = False
        self.newest = after_index

    @property
    def oldest(self) -> int:
        """The lowest `after_index` that a cursor can start from."""
        return self.newest - len(self._applied)

    def add(self, applied: Applied) -> None:
        """Append the next entry, evict old entries over the limits and wake readers."""
        assert applied.index == self.newest + 1
        self._applied.append(applied)
        self._bytes += len(applied.entry.command)
        self.newest = applied.index
        while len(self._applied) > MAX_WINDOW_ENTRIES or self._bytes > MAX_WINDOW_BYTES:
            self._bytes -= len(self._applied.popleft().entry.command)
        self._waiting.unpark_all()

    def reset(self, index: int) -> None:
        """Clear the window after a snapshot restore. Older cursors get FeedBehindError."""
        self._applied.clear()
        self._bytes = 0
        self.newest = index
        self._waiting.unpark_all()

    def close(self) -> None:
        """Close the window. Cursors can still read the remaining entries."""
        self._closed = True
        self._waiting.unpark_all()

    async def wait_for_entries(self, index: int) -> None:
        """Wait for an entry after `index`. Raises ReplicaStoppedError if the window closes."""
        while index >= self.newest:
            self._raise_if_closed()
            await self._waiting.park()

    def read(self, index: int, entries: int, size: int) -> list[Applied]:
        """Return up to `entries` entries after `index`, stopping once they reach `size` bytes."""
        if index >= self.newest:
            self._raise_if_closed()
            return []
        first = index - self.oldest
        if first < 0:
            raise FeedBehindError(index, self.oldest)
        batch: list[Applied] = []
        for offset in range(first, min(first + entries, len(self._applied))):
            applied = self._applied[offset]
            batch.append(applied)
            size -= len(applied.entry.command)
            if size <= 0:
                break
        return batch

    def _raise_if_closed(self) -> None:
        if self._closed:
            raise ReplicaStoppedError("The log stream ended because the replica has stopped.")


MAX_BATCH_ENTRIES = 32
"""Entries that `next_batch` returns at most, so that their events fit a subscriber's buffer."""


class EntryCursor:
    """An async iterator over applied entries, in log order."""

    def __init__(self, window: EntryWindow, after_index: int) -> None:
        self._window = window
        self.index = after_index
        """The index of the last entry read."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Applied:
        await trio.lowlevel.checkpoint()
        await self._window.wait_for_entries(self.index)
        return self.read(1, 1)[0]

    async def next_batch(self) -> list[Applied]:
        """Wait for an entry, and return it with those that follow it. Raises as iteration does."""
        await trio.lowlevel.checkpoint()
        await self._window.wait_for_entries(self.index)
        return self.read(MAX_BATCH_ENTRIES, MAX_WINDOW_BYTES)

    async def wait_for_entries(self) -> None:
        """Wait for an unread entry without advancing the cursor. Raises ReplicaStoppedError."""
        await self._window.wait_for_entries(self.index)

    def read(self, entries: int, size: int) -> list[Applied]:
        """Return the next batch of entries and advance the cursor; see `EntryWindow.read`.

        Raises FeedBehindError or ReplicaStoppedError, as iteration does.
        """
        batch = self._window.read(self.index, entries, size)
        self.index += len(batch)
        return batch
