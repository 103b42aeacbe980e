"""Observers: non-voters that follow the log stream of any node that is ahead of them.

`ObserverCore` does no I/O. It applies stream messages in batches short enough not to stall the
event loop. `Observer` exposes it through the `Replica` interface.
"""

import math
from collections.abc import Iterator
from dataclasses import dataclass, field

import trio

from ringrift.base.clock import Clock
from ringrift.cluster.state.commands import CommandError
from ringrift.cluster.state.results import Applied
from ringrift.cluster.state.snapshot import Loader, SnapshotError
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.replica import (
    DiscardedRows,
    EntryCursor,
    EntryWindow,
    Replica,
    ReplicaError,
    ReplicaStoppedError,
)
from ringrift.wire.peer import LogBatch, LogSnapshotChunk
from ringrift.wire.raft import Entry, Voters

APPLY_BATCH_ENTRIES = 32
"""Maximum number of entries applied before yielding to the event loop."""


class FeedError(ReplicaError):
    """The log stream from this source is invalid. Another source may work."""


@dataclass(frozen=True, slots=True)
class AppliedBatch:
    """The result of one batch. `restored` means that a snapshot replaced `ObserverCore.state`."""

    applied: list[Applied] = field(default_factory=list[Applied])
    restored: bool = False


class ObserverCore:
    """Cluster state built from one log stream at a time.

    Call `reset_stream` for each new source, then `receive` and `apply` for each message. The source
    can change at any time: duplicates are skipped and entries are applied only in order, so a
    source may disconnect, lag or resend.
    """

    def __init__(self, cluster_id: str) -> None:
        self.state = ClusterState()
        self.leader: str | None = None
        self.last_contact = -math.inf
        self._cluster_id = cluster_id
        self._commit = self._term = 0
        self._stream_open = False
        self._loader: Loader | None = None
        self._next_chunk = 0

    @property
    def commit(self) -> int:
        """The highest index known to be committed."""
        return max(self._commit, self.state.index)

    @property
    def term(self) -> int:
        """The source's term, or the term of the last applied entry if that is higher."""
        return max(self._term, self.state.term)

    def reset_stream(self) -> None:
        """Prepare for a new log stream that starts after `state.index`.

        Messages are ignored until the opening batch of the new stream arrives.
        """
        self._stream_open, self._loader = False, None

    def receive(self, message: LogBatch | LogSnapshotChunk, now: float) -> bool:
        """Record the source's term, leader and commit index.

        Returns whether the message should be queued for `apply`.
        """
        if isinstance(message, LogBatch):
            self._stream_open |= message.opening
            if self._stream_open:
                self._commit, self._term = max(self._commit, message.commit), message.term
                # A source in an older term cannot know the current leader.
                self.leader = message.leader if message.term >= self.state.term else None
                self.last_contact = now - message.age_ms / 1000
        return self._stream_open

    def apply(self, message: LogBatch | LogSnapshotChunk) -> Iterator[AppliedBatch]:
        """Apply log entries or a snapshot chunk in batches. Errors leave the state consistent.

        Raises:
            FeedError, SnapshotError: The stream is invalid. Resubscribe to any source.
            CommandError: This version does not support a committed command and cannot continue.
        """
        try:
            if isinstance(message, LogSnapshotChunk):
                yield from self._load_chunk(message)
            else:
                if message.opening:
                    self._loader = None
                yield from self._apply_entries(message)
        except FeedError, SnapshotError:
            self.reset_stream()
            raise

    def _apply_entries(self, message: LogBatch) -> Iterator[AppliedBatch]:
        batch = AppliedBatch()
        previous: int | None = None
        for entry in message.entries:
            try:
                if previous is not None and entry.index != previous + 1:
                    raise FeedError(
                        f"Received entry {entry.index} out of order, after entry {previous}."
                    )
                previous = entry.index
                if entry.index > self.state.index:
                    batch.applied.append(self._apply_entry(entry))
            except FeedError, CommandError:
                yield batch
                raise
            if len(batch.applied) == APPLY_BATCH_ENTRIES:
                yield batch
                batch = AppliedBatch()
        yield batch

    def _apply_entry(self, entry: Entry) -> Applied:
        expected, term = self.state.index + 1, self.state.term
        if entry.index != expected:
            raise FeedError(f"Received entry {entry.index}, expected entry {expected}.")
        if entry.term < term:
            raise FeedError(f"Entry {entry.index} has term {entry.term}, expected at least {term}.")
        return self.state.apply(entry)

    def _load_chunk(self, chunk: LogSnapshotChunk) -> Iterator[AppliedBatch]:
        if chunk.number == 0:
            self._loader, self._next_chunk = Loader(self._cluster_id), 0
        if self._loader is None or chunk.number != self._next_chunk:
            raise FeedError(f"Received snapshot chunk {chunk.number} out of order.")
        self._loader.feed(chunk.data)
        self._next_chunk += 1
        yield AppliedBatch()
        if not chunk.final:
            return
        loader, self._loader = self._loader, None
        state = ClusterState.from_snapshot(loader)
        if state.index > self.state.index:
            replaced, self.state = DiscardedRows(self.state), state
            yield AppliedBatch(restored=True)
            while replaced:
                replaced.free_batch()
                yield AppliedBatch()


class Observer(Replica):
    """A non-voting `Replica`, fed by the log stream through `receive` and `apply`."""

    def __init__(self, cluster_id: str, clock: Clock, leader_timeout_s: float) -> None:
        """Create an observer that forgets the leader after `leader_timeout_s` without contact."""
        self._cluster_id, self._clock, self._leader_timeout_s = cluster_id, clock, leader_timeout_s
        self._core = ObserverCore(cluster_id)
        self._window = EntryWindow(0)
        self._failed = trio.Event()
        self._failure: CommandError | None = None

    # Replica interface.

    @property
    def state(self) -> ClusterState:
        return self._core.state

    @property
    def commit_index(self) -> int:
        return self._core.commit

    @property
    def term(self) -> int:
        return self._core.term

    @property
    def leader_id(self) -> str | None:
        """The leader of `term`, or None if it is unknown or the information is stale."""
        return self._core.leader if self.age_s <= self._leader_timeout_s else None

    @property
    def voters(self) -> Voters:
        """The voters as of `applied_index`."""
        return self._core.state.voters

    @property
    def lag(self) -> int:
        """Number of entries known to be committed but not yet applied."""
        return self._core.commit - self._core.state.index

    @property
    def age_s(self) -> float:
        """Age in seconds of the latest update from a voter. Infinite until the first update."""
        return self._clock.now() - self._core.last_contact

    def feed(self, after_index: int) -> EntryCursor:
        """Return a cursor over the entries applied after `after_index`; see `Replica.feed`.

        After startup, the available entries begin where the first log stream began.
        """
        return EntryCursor(self._window, after_index)

    def snapshot(self) -> Iterator[bytes]:
        return self._core.state.snapshot(self._cluster_id)

    # Log stream input.

    def reset_stream(self) -> None:
        self._core.reset_stream()

    def receive(self, message: LogBatch | LogSnapshotChunk) -> bool:
        return self._core.receive(message, self._clock.now())

    async def apply(self, message: LogBatch | LogSnapshotChunk) -> None:
        """Apply log entries or a snapshot chunk; see `ObserverCore.apply`.

        Raises:
            ReplicaStoppedError: This version does not support a committed command.
        """
        try:
            for batch in self._core.apply(message):
                if batch.restored:
                    self._window.reset(self._core.state.index)
                for applied in batch.applied:
                    self._window.add(applied)
                await trio.lowlevel.checkpoint()
        except CommandError as error:
            self._failure = error
            self._window.close()
            self._failed.set()
            raise ReplicaStoppedError(f"Cannot apply the log stream: {error}") from error

    async def run(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Keep the observer open until cancelled.

        Raises:
            CommandError: This version does not support a committed command.
        """
        try:
            task_status.started()
            await self._failed.wait()
            assert self._failure is not None
            raise self._failure
        finally:
            self._window.close()
