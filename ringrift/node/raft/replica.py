"""A replica as the rest of a node sees it, and the window of the entries it applied last.

A reader of the window holds nothing but its place, so a slow one costs nothing and holds up nobody;
once its place has left the window it is told so. The window is bounded by entries and by bytes.
"""

from collections import deque
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Protocol, Self

import trio

from ringrift.node.state.commands import Command
from ringrift.node.state.results import Applied, Result
from ringrift.node.state.state import ClusterState


@dataclass(frozen=True, slots=True)
class CommitResult:
    """The index at which the command (first) took effect, and its result."""

    index: int
    result: Result


class ReplicaError(Exception):
    """Why a replica could not answer; one sentence."""


class NotLeaderError(ReplicaError):
    """This replica cannot decide now; `leader_id` may, if known."""

    def __init__(self, leader_id: str | None) -> None:
        super().__init__(f"This node does not lead; the leader is {leader_id or 'not known'}.")
        self.leader_id = leader_id


class OutcomeUnknownError(ReplicaError):
    """Leadership was lost before the answer: whether the command was or will be decided is open.

    Proposing it again with the same (session, seq) is safe: it runs once at most.
    """

    def __init__(self) -> None:
        super().__init__("The leader changed before it answered; whether it was done is not known.")


class ReplicaStoppedError(ReplicaError):
    """The replica ended before it answered: whether the command was decided is not known.

    Proposing it again with the same (session, seq) is safe: it runs once at most.
    """


class FeedBehindError(ReplicaError):
    """The entries after `after_index` are no longer at hand; start from a snapshot.

    `oldest` is the smallest `after_index` that a feed can start from now.
    """

    def __init__(self, after_index: int, oldest: int) -> None:
        super().__init__(f"The feed starts after {oldest}; entry {after_index + 1} is gone.")
        self.oldest = oldest


class CommandLog(Protocol):
    """A log, near or far, that takes commands."""

    async def commit(self, session: int, seq: int, command: Command) -> CommitResult:
        """Have a command decided; returns once it is durable on a quorum and applied here.

        `session` 0 and `seq` 0 are for `OpenSession` only. At most 64 sequence numbers of a session
        may be outstanding. Waits while the proposal queue is full (back-pressure). A refusal is a
        result. Raises CommandError or NotLeaderError (nothing proposed), OutcomeUnknownError or
        ReplicaStoppedError (as they say). Cancelling leaves the outcome unknown as well.
        """
        ...


class Replica(Protocol):
    """A copy of the cluster state that can be read and waited on."""

    @property
    def state(self) -> ClusterState:
        """The state as of `applied_index`. Read-only by convention; rows are frozen.

        Take what is needed without awaiting in between, or the state may move on. A `restore`
        replaces the object: do not keep it.
        """
        ...

    @property
    def applied_index(self) -> int:
        """Index of the last entry applied here."""
        return self.state.index

    @property
    def commit_index(self) -> int:
        """Index of the last entry known to be decided; never below `applied_index`."""
        ...

    @property
    def term(self) -> int:
        """The leadership epoch this replica is in."""
        ...

    @property
    def leader_id(self) -> str | None:
        """The node that leads in `term`, None while none is known."""
        ...

    @property
    def age_s(self) -> float:
        """Seconds since a voter said what is known here of the leader: none at a voter."""
        return 0.0

    async def speculative_state(self) -> ClusterState:
        """The state if all that a log here holds were decided: a guess, for what does no harm.

        Before it hears of a leader a voter knows of nothing newer than its snapshot that it is.
        """
        return self.state

    def feed(self, after_index: int) -> "EntryCursor":
        """Every applied entry after `after_index`, in order, for ever.

        A feed is a cursor into a bounded window that all feeds share: a slow reader holds up nobody
        and gets FeedBehindError (from the iterator) when it falls out of the window, upon which it
        takes a snapshot. After a start the window reaches back to the newest snapshot on disk. Ends
        with ReplicaStoppedError.
        """
        ...

    def snapshot(self) -> Iterator[bytes]:
        """The state as of now in chunks of at most 256 KiB, each with its checksum.

        The picture is taken at the call; chunks are encoded one by one as they are asked for, so
        that the caller can pass a checkpoint between them while entries go on being applied.
        """
        ...


FREE_BATCH_ROWS = 4_000
"""Rows let go in one turn: some 2 ms."""


class DiscardedRows:
    """The rows of a state that a snapshot replaced, let go of in turns; false when nothing is left.

    To free 94,000 rows at once keeps a core, and so the event loop, for up to 60 ms. The rows are
    only held here, not taken out of their tables: whoever still looks at the old state finds it
    whole.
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
    """The entries after `oldest`, as far as they have been applied."""

    def __init__(self, after_index: int) -> None:
        self._applied: deque[Applied] = deque()
        self._bytes = 0
        self._waiting = trio.lowlevel.ParkingLot()
        self._closed = False
        self.newest = after_index

    @property
    def oldest(self) -> int:
        """The smallest index that a feed can start after."""
        return self.newest - len(self._applied)

    def add(self, applied: Applied) -> None:
        """Let every feed have the next entry, forgetting old ones that no longer fit."""
        assert applied.index == self.newest + 1
        self._applied.append(applied)
        self._bytes += len(applied.entry.command)
        self.newest = applied.index
        while len(self._applied) > MAX_WINDOW_ENTRIES or self._bytes > MAX_WINDOW_BYTES:
            self._bytes -= len(self._applied.popleft().entry.command)
        self._waiting.unpark_all()

    def reset(self, index: int) -> None:
        """Begin anew after a snapshot; readers from before it are behind."""
        self._applied.clear()
        self._bytes = 0
        self.newest = index
        self._waiting.unpark_all()

    def close(self) -> None:
        """End every feed, once it has had what there is."""
        self._closed = True
        self._waiting.unpark_all()

    async def wait_for_entries(self, index: int) -> None:
        """Wait until there is an entry after `index`; raises ReplicaStoppedError when there never
        will be one."""
        while index >= self.newest:
            self._refuse_if_closed()
            await self._waiting.park()

    def read(self, index: int, entries: int, size: int) -> list[Applied]:
        """What is at hand after `index`: at most `entries`, the last of which is the one with
        which their commands reach `size` bytes."""
        if index >= self.newest:
            self._refuse_if_closed()
            return []
        first = index - self.oldest
        if first < 0:
            raise FeedBehindError(index, self.oldest)
        taken: list[Applied] = []
        for place in range(first, min(first + entries, len(self._applied))):
            applied = self._applied[place]
            taken.append(applied)
            size -= len(applied.entry.command)
            if size <= 0:
                break
        return taken

    def _refuse_if_closed(self) -> None:
        if self._closed:
            raise ReplicaStoppedError("The replica has stopped; the feed ends.")


class EntryCursor:
    """A cursor: every applied entry after an index, in order. It moves on as they are taken."""

    def __init__(self, window: EntryWindow, after_index: int) -> None:
        self._window = window
        self.index = after_index
        """The entry that was taken last."""

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Applied:
        await trio.lowlevel.checkpoint()
        await self._window.wait_for_entries(self.index)
        return self.read(1, 1)[0]

    async def wait_for_entries(self) -> None:
        """Wait until there is something to take, or raise ReplicaStoppedError; the place stays."""
        await self._window.wait_for_entries(self.index)

    def read(self, entries: int, size: int) -> list[Applied]:
        """See `EntryWindow.take`. Raises what iterating does."""
        taken = self._window.read(self.index, entries, size)
        self.index += len(taken)
        return taken
