"""A voter without its threads and sockets: Raft, the state it feeds, proposals and snapshots.

`VoterCore` is a pure machine like the `Raft` inside it. Messages, proposals, time and outcomes of
disk tasks go in; `step` says what is to be sent, done on disk and answered. The production driver
and the simulator differ in how they carry that out, and in nothing else.
"""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from ringrift.node.raft.core import InitialState, Proposal, Raft
from ringrift.node.raft.leader import LeaderState, SnapshotReceiver, SnapshotSender
from ringrift.node.raft.ready import (
    CompactLog,
    DiskResult,
    DiskTask,
    Envelope,
    FetchChunk,
    FetchedChunk,
    ReadState,
    Ready,
    SnapshotMetadata,
    StoreChunk,
    StoreFailed,
    WriteLog,
)
from ringrift.node.raft.replica import DiscardedRows
from ringrift.node.raft.storage import RecoveredState
from ringrift.node.raft.timing import Timing
from ringrift.node.state.commands import NoOp, encode_command
from ringrift.node.state.results import Applied, Result
from ringrift.node.state.snapshot import Loader, SnapshotError
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import RaftMessage, SnapshotAck, SnapshotChunk, Voters

NOOP_COMMAND = encode_command(NoOp())
"""What a new leader's first entry holds."""


@dataclass(frozen=True, slots=True)
class SnapshotPolicy:
    """When a snapshot is taken (entries and bytes since the last), how many entries stay in memory
    behind the newest one, for followers that are a little late, and how long (seconds) a disk that
    had no room for a snapshot is left alone."""

    entries: int = 5_000
    bytes: int = 16 * 1024 * 1024
    trailing_entries: int = 1_000
    retry_s: float = 30.0


@dataclass(frozen=True, slots=True)
class ProposalCommitted:
    """A proposal was decided: where it first took effect, and its result."""

    token: int
    index: int
    result: Result


@dataclass(frozen=True, slots=True)
class ProposalUnknown:
    """Leadership was lost: the proposal may still be decided, or never. Repeating it is safe."""

    token: int


ReadBarrier = ReadState
"""It is answered once everything up to its index is applied here."""
RequestResult = ProposalCommitted | ProposalUnknown | ReadBarrier


@dataclass(frozen=True, slots=True)
class SnapshotInfo:
    """A snapshot on disk: its last entry, and how many parts it has."""

    index: int
    chunk_count: int


@dataclass(slots=True)
class Step:
    """What is to be done now, in any order; chores in theirs.

    `complaints` are sentences for the operator; `restored` tells that `Host.state` is another one.
    """

    send: list[Envelope] = field(default_factory=list)
    disk_tasks: list[DiskTask] = field(default_factory=list)
    applied: list[Applied] = field(default_factory=list)
    results: list[RequestResult] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    restored: bool = False


class VoterCore:
    """One voter. Its `state` is as of `raft.tail.applied`; a `restored` step replaces it."""

    def __init__(
        self,
        node: str,
        found: RecoveredState,
        incarnation: str,
        timing: Timing,
        upkeep: SnapshotPolicy,
        rng: random.Random,
        now: float,
    ) -> None:
        """A new life of a voter, from what its directory held."""
        start = InitialState(found.hard_state, found.origin, found.entries, NOOP_COMMAND)
        self.raft, self.state = Raft(node, timing, rng, start, now), found.state
        self._incarnation, self._timing, self._upkeep = incarnation, timing, upkeep
        self._snapshot = (
            SnapshotInfo(found.origin.index, found.chunk_count) if found.chunk_count else None
        )
        self._bytes_since = 0
        self._step = Step()
        self._proposed: dict[int, tuple[int, int]] = {}
        self._reads: list[ReadState] = []
        self._sender: LeaderState | None = None
        self._outgoing: dict[str, SnapshotSender] = {}
        self._incoming = SnapshotReceiver()
        self._taking: Iterator[bytes] | None = None
        self._taken_parts = 0
        self._no_snapshot_before = float("-inf")
        self._taken_next: bytes | None = None
        self._taking_index = 0
        self._loading = Loader(incarnation)
        self._loaded: tuple[str, SnapshotChunk, ClusterState] | None = None
        self._replaced = DiscardedRows()

    @property
    def next_tick(self) -> float:
        """When `tick` has something to do at the latest."""
        if not self._outgoing:
            return self.raft.next_tick
        retries = [outgoing.next_retry() for outgoing in self._outgoing.values()]
        return min([self.raft.next_tick, *retries])

    def snapshot(self) -> Iterator[bytes]:
        """The state as of now in parts, encoded as they are taken."""
        return self.state.snapshot(self._incarnation)

    # What is put in; each call is followed by `step`.

    def receive(self, sender: str, message: RaftMessage, now: float) -> None:
        self.raft.receive(sender, message, now)

    def tick(self, now: float) -> None:
        self.raft.tick(now)
        for peer, outgoing in list(self._outgoing.items()):
            if outgoing.has_timed_out(now):
                self._end_transfer(peer, None, now)
            else:
                self._fetch_due(peer, outgoing, now)

    def propose(self, proposals: Sequence[tuple[int, Proposal]]) -> None:
        """Propose drafts, each under a token that its answer will carry; see `Raft.propose`."""
        first = self.raft.propose([draft for _, draft in proposals])
        for place, (token, _) in enumerate(proposals):
            self._proposed[first + place] = (self.raft.term, token)

    def change_voters(self, token: int, voters: Voters, draft: Proposal, now: float) -> None:
        """Propose other voters; see `Raft.change_voters`."""
        index = self.raft.change_voters(voters, draft, now)
        self._proposed[index] = (self.raft.term, token)

    def handle_disk_results(self, outcomes: Sequence[DiskResult], now: float) -> None:
        """Take the outcomes of chores, in their order."""
        for outcome in outcomes:
            match outcome:
                case WriteLog(ready=ready):
                    self.raft.mark_durable(ready.number, now)
                    self._step.send.extend(ready.send_durable)
                case StoreChunk():
                    self._stored(outcome)
                case StoreFailed(store=store):
                    self._no_room(store, now)
                case CompactLog(through=through):
                    self.raft.compact(through)
                case FetchedChunk(fetch=fetch, data=data):
                    self._forward(fetch, data, now)

    # What comes out.

    def step(self, now: float) -> Step | None:
        """What is to be done since the last call, None when nothing is; call it until None."""
        if self.raft.leader_state is not self._sender:
            self._sender = self.raft.leader_state
            self._outgoing.clear()
        ready = self.raft.ready(now)
        if ready is not None:
            self._obey(ready, now)
        if self.raft.leader_state is None and self._proposed:
            # Another leader will decide what becomes of them; whoever waits may ask it.
            self._step.results += [ProposalUnknown(token) for _, token in self._proposed.values()]
            self._proposed.clear()
        self._consider_snapshot(now)
        self._replaced.free_batch()
        if self._step == Step() and not self._replaced:
            return None
        step, self._step = self._step, Step()
        return step

    def _obey(self, ready: Ready, now: float) -> None:
        step = self._step
        step.send += ready.send
        if ready.has_writes or ready.send_durable:
            step.disk_tasks.append(WriteLog(ready))
        for entry in ready.apply:
            applied = self.state.apply(entry)
            step.applied.append(applied)
            self._bytes_since += len(entry.command)
            term, token = self._proposed.pop(entry.index, (0, 0))
            if term == entry.term:
                step.results.append(ProposalCommitted(token, applied.first_index, applied.result))
            elif term:
                step.results.append(ProposalUnknown(token))
        self._reads += ready.reads
        self._answer_reads()
        for peer in ready.snapshots_to:
            self._begin_transfer(peer, now)
        for sender, message in ready.snapshot_messages:
            if isinstance(message, SnapshotAck):
                self._acknowledged(sender, message, now)
            else:
                self._take_part(sender, message)

    def _answer_reads(self) -> None:
        applied = self.raft.log.applied
        self._step.results += [it for it in self._reads if it.index is None or it.index <= applied]
        self._reads = [it for it in self._reads if it.index is not None and it.index > applied]

    # Our own snapshots: one part at a time, each when the one before is on disk.

    def _consider_snapshot(self, now: float) -> None:
        taken = 0 if self._snapshot is None else self._snapshot.index
        due = (
            self.state.index - taken >= self._upkeep.entries
            or self._bytes_since >= self._upkeep.bytes
        )
        rests = self._taking is None and now >= self._no_snapshot_before
        if due and rests and not self._incoming.is_busy(self.raft.log.commit):
            self._bytes_since = 0
            self._taking = self.snapshot()
            self._taken_parts, self._taking_index = 0, self.state.index
            self._taken_next = next(self._taking)
            self._store_next_part()

    def _store_next_part(self) -> None:
        assert self._taking is not None and self._taken_next is not None
        data, self._taken_next = self._taken_next, next(self._taking, None)
        final = self._taken_next is None
        part = StoreChunk(self._taking_index, self._taken_parts, data, final, received=False)
        self._taken_parts += 1
        self._step.disk_tasks.append(part)

    def _stored(self, part: StoreChunk) -> None:
        if part.received:
            if part.final:
                self._install(part)
        elif self._taking is None or part.index != self._taking_index:
            return  # a snapshot that gave way to one from the leader
        elif part.final:
            self._taking = None
            self._snapshot = SnapshotInfo(part.index, part.number + 1)
            self._step.disk_tasks.append(CompactLog(part.index - self._upkeep.trailing_entries))
        elif part.number == self._taken_parts - 1:
            self._store_next_part()

    def _no_room(self, part: StoreChunk, now: float) -> None:
        if part.received:
            self._incoming.abort()
        else:
            self._taking = None
            self._no_snapshot_before = now + self._upkeep.retry_s

    # Snapshots for followers.

    def _begin_transfer(self, peer: str, now: float) -> None:
        if self._snapshot is None or self._snapshot.index < self.raft.log.origin.index:
            self.raft.report_snapshot(peer, None, now)
            return
        outgoing = SnapshotSender(
            self._snapshot.index, self._snapshot.chunk_count, self._timing, now
        )
        self._outgoing[peer] = outgoing
        self._fetch_due(peer, outgoing, now)

    def _fetch_due(self, peer: str, outgoing: SnapshotSender, now: float) -> None:
        chores = [
            FetchChunk(outgoing.index, number, peer) for number in outgoing.take_due_chunks(now)
        ]
        self._step.disk_tasks.extend(chores)

    def _forward(self, fetch: FetchChunk, data: bytes | None, now: float) -> None:
        outgoing = self._outgoing.get(fetch.peer)
        if outgoing is None or outgoing.index != fetch.index:
            return
        if data is None:
            self._end_transfer(fetch.peer, None, now)
            return
        final = fetch.number == outgoing.chunk_count - 1
        chunk = SnapshotChunk(self.raft.term, fetch.index, fetch.number, final, data)
        self._step.send.append(Envelope(fetch.peer, chunk))

    def _acknowledged(self, peer: str, ack: SnapshotAck, now: float) -> None:
        outgoing = self._outgoing.get(peer)
        if outgoing is None or outgoing.index != ack.index:
            return
        outgoing.handle_ack(ack.number, now)
        if outgoing.done:
            self._end_transfer(peer, outgoing.index, now)
        else:
            self._fetch_due(peer, outgoing, now)

    def _end_transfer(self, peer: str, index: int | None, now: float) -> None:
        del self._outgoing[peer]
        self.raft.report_snapshot(peer, index, now)

    # A snapshot from the leader.

    def _take_part(self, sender: str, chunk: SnapshotChunk) -> None:
        taken = self._incoming.receive(sender, chunk)
        if taken.first:
            self._taking, self._loading = None, Loader(self._incarnation)
        if taken.store:
            try:
                self._loading.feed(chunk.data)
                if taken.last:
                    self._loaded = (sender, chunk, ClusterState.from_snapshot(self._loading))
            except SnapshotError as error:
                self._incoming.abort()
                self._step.warnings.append(f"The snapshot of {sender} is refused: {error}")
                return
            part = StoreChunk(chunk.index, chunk.number, chunk.data, chunk.final, received=True)
            self._step.disk_tasks.append(part)
        if taken.acknowledge is not None:
            self.raft.acknowledge_chunk(sender, chunk, taken.acknowledge)

    def _install(self, part: StoreChunk) -> None:
        assert self._loaded is not None
        (sender, chunk, state), self._loaded = self._loaded, None
        if self.raft.restore(SnapshotMetadata(state.index, state.term, state.voters)):
            self._replaced, self.state = DiscardedRows(self.state), state
            self._bytes_since = 0
            self._step.restored = True
        if self._snapshot is None or self._snapshot.index < part.index:
            self._snapshot = SnapshotInfo(part.index, part.number + 1)
        self.raft.acknowledge_chunk(sender, chunk, self._incoming.mark_installed())
