"""A voter without I/O: Raft plus the cluster state, pending proposals and snapshots.

The driver passes in messages, proposals, disk results and the time. `VoterCore.step` returns the
messages to send, disk tasks to run and requests to complete. The production driver and the
simulator differ only in how they execute these steps.
"""

import random
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from ringrift.cluster.state.commands import NoOp, encode_command
from ringrift.cluster.state.results import Applied, Result
from ringrift.cluster.state.snapshot import Loader, SnapshotError
from ringrift.cluster.state.state import ClusterState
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
from ringrift.wire.raft import RaftMessage, SnapshotAck, SnapshotChunk, Voters

NOOP_COMMAND = encode_command(NoOp())
"""The command in a new leader's first entry."""


@dataclass(frozen=True, slots=True)
class SnapshotPolicy:
    """Thresholds for snapshots and log compaction.

    Attributes:
        entries: Take a snapshot after this many applied entries.
        bytes: Take a snapshot after this many bytes of commands.
        trailing_entries: Entries kept in memory before the snapshot, for lagging followers.
        retry_s: Seconds to wait after a snapshot could not be written or read back.
    """

    entries: int = 5_000
    bytes: int = 16 * 1024 * 1024
    trailing_entries: int = 1_000
    retry_s: float = 30.0


@dataclass(frozen=True, slots=True)
class ProposalCommitted:
    """The result of a committed proposal and the index at which it first took effect."""

    token: int
    index: int
    result: Result


@dataclass(frozen=True, slots=True)
class ProposalUnknown:
    """A proposal that may or may not commit, because leadership was lost. Retrying is safe."""

    token: int


ReadBarrier = ReadState
"""A read that completes once all entries up to its index are applied locally."""
RequestResult = ProposalCommitted | ProposalUnknown | ReadBarrier


@dataclass(frozen=True, slots=True)
class SnapshotInfo:
    """The last index and chunk count of a snapshot on disk."""

    index: int
    chunk_count: int


@dataclass(slots=True)
class Step:
    """Work for the driver. `disk_tasks` must run in order; the rest can run in any order.

    `warnings` are for the operator. `restored` means that a snapshot replaced `VoterCore.state`.
    """

    send: list[Envelope] = field(default_factory=list)
    disk_tasks: list[DiskTask] = field(default_factory=list)
    applied: list[Applied] = field(default_factory=list)
    results: list[RequestResult] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)
    restored: bool = False


class VoterCore:
    """The logic of one voter. `state` reflects all entries up to `raft.log.applied`."""

    def __init__(
        self,
        node: str,
        recovered: RecoveredState,
        cluster_id: str,
        timing: Timing,
        snapshot_policy: SnapshotPolicy,
        rng: random.Random,
        now: float,
    ) -> None:
        """Start a voter from the state recovered from disk."""
        start = InitialState(
            recovered.hard_state, recovered.origin, recovered.entries, NOOP_COMMAND
        )
        self.raft, self.state = Raft(node, timing, rng, start, now), recovered.state
        self._cluster_id, self._timing, self._policy = cluster_id, timing, snapshot_policy
        self._snapshot = (
            SnapshotInfo(recovered.origin.index, recovered.chunk_count)
            if recovered.chunk_count
            else None
        )
        self._bytes_since_snapshot = 0
        self._step = Step()
        self._proposed: dict[int, tuple[int, int]] = {}
        self._reads: list[ReadState] = []
        self._leader_state: LeaderState | None = None
        self._outgoing: dict[str, SnapshotSender] = {}
        self._incoming = SnapshotReceiver()
        self._local_chunks: Iterator[bytes] | None = None
        self._local_chunk_count = 0
        self._no_snapshot_before = float("-inf")
        self._next_local_chunk: bytes | None = None
        self._local_snapshot_index = 0
        self._loader = Loader(cluster_id)
        self._loaded: tuple[str, SnapshotChunk, ClusterState] | None = None
        self._discarded = DiscardedRows()
        self.snapshot_error: str | None = None

    @property
    def next_tick(self) -> float:
        """The time by which `tick` must next be called."""
        if not self._outgoing:
            return self.raft.next_tick
        retries = [outgoing.next_retry() for outgoing in self._outgoing.values()]
        return min([self.raft.next_tick, *retries])

    def snapshot(self) -> Iterator[bytes]:
        """Return a snapshot of the current state as lazily encoded chunks."""
        return self.state.snapshot(self._cluster_id)

    # Inputs. Call `step` after each one.

    def receive(self, sender: str, message: RaftMessage, now: float) -> None:
        self.raft.receive(sender, message, now)

    def tick(self, now: float) -> None:
        self.raft.tick(now)
        for peer, outgoing in list(self._outgoing.items()):
            if outgoing.has_timed_out(now):
                self._end_transfer(peer, None, now)
            else:
                self._fetch_due_chunks(peer, outgoing, now)

    def propose(self, proposals: Sequence[tuple[int, Proposal]]) -> None:
        """Append proposals with `Raft.propose`. Each token identifies its proposal's result."""
        first = self.raft.propose([proposal for _, proposal in proposals])
        for offset, (token, _) in enumerate(proposals):
            self._proposed[first + offset] = (self.raft.term, token)

    def change_voters(self, token: int, voters: Voters, proposal: Proposal, now: float) -> None:
        """Propose a membership change; see `Raft.change_voters`."""
        index = self.raft.change_voters(voters, proposal, now)
        self._proposed[index] = (self.raft.term, token)

    def handle_disk_results(self, results: Sequence[DiskResult], now: float) -> None:
        """Process the results of disk tasks, in the order that the tasks were issued."""
        for result in results:
            match result:
                case WriteLog(ready=ready):
                    self.raft.mark_durable(ready.number, now)
                    self._step.send.extend(ready.send_durable)
                case StoreChunk():
                    self._on_chunk_stored(result)
                case StoreFailed():
                    self._on_store_failed(result, now)
                case CompactLog(through=through):
                    self.raft.compact(through)
                case FetchedChunk(fetch=fetch, data=data):
                    self._send_chunk(fetch, data, now)

    # Outputs.

    def step(self, now: float) -> Step | None:
        """Return the next batch of work. Call repeatedly until it returns None."""
        if self.raft.leader_state is not self._leader_state:
            self._leader_state = self.raft.leader_state
            self._outgoing.clear()
        ready = self.raft.ready(now)
        if ready is not None:
            self._handle_ready(ready, now)
        if self.raft.leader_state is None and self._proposed:
            # The next leader determines whether these proposals commit. Callers can retry.
            self._step.results += [ProposalUnknown(token) for _, token in self._proposed.values()]
            self._proposed.clear()
        self._maybe_start_snapshot(now)
        self._discarded.free_batch()
        if self._step == Step() and not self._discarded:
            return None
        step, self._step = self._step, Step()
        return step

    def _handle_ready(self, ready: Ready, now: float) -> None:
        step = self._step
        step.send += ready.send
        if ready.has_writes or ready.send_durable:
            step.disk_tasks.append(WriteLog(ready))
        for entry in ready.apply:
            applied = self.state.apply(entry)
            step.applied.append(applied)
            self._bytes_since_snapshot += len(entry.command)
            term, token = self._proposed.pop(entry.index, (0, 0))
            if term == entry.term:
                step.results.append(ProposalCommitted(token, applied.first_index, applied.result))
            elif term:
                step.results.append(ProposalUnknown(token))
        self._reads += ready.reads
        self._complete_reads()
        for peer in ready.snapshots_to:
            self._begin_transfer(peer, now)
        for sender, message in ready.snapshot_messages:
            if isinstance(message, SnapshotAck):
                self._on_snapshot_ack(sender, message, now)
            else:
                self._on_snapshot_chunk(sender, message)

    def _complete_reads(self) -> None:
        applied = self.raft.log.applied
        self._step.results += [
            read for read in self._reads if read.index is None or read.index <= applied
        ]
        self._reads = [
            read for read in self._reads if read.index is not None and read.index > applied
        ]

    # Local snapshots. Each chunk is stored after the previous one has been written.

    def _maybe_start_snapshot(self, now: float) -> None:
        last_index = 0 if self._snapshot is None else self._snapshot.index
        due = (
            self.state.index - last_index >= self._policy.entries
            or self._bytes_since_snapshot >= self._policy.bytes
        )
        idle = self._local_chunks is None and now >= self._no_snapshot_before
        if due and idle and not self._incoming.is_busy(self.raft.log.commit):
            self._bytes_since_snapshot = 0
            self._local_chunks = self.snapshot()
            self._local_chunk_count, self._local_snapshot_index = 0, self.state.index
            self._next_local_chunk = next(self._local_chunks)
            self._store_next_chunk()

    def _store_next_chunk(self) -> None:
        assert self._local_chunks is not None and self._next_local_chunk is not None
        data, self._next_local_chunk = self._next_local_chunk, next(self._local_chunks, None)
        final = self._next_local_chunk is None
        task = StoreChunk(
            self._local_snapshot_index, self._local_chunk_count, data, final, received=False
        )
        self._local_chunk_count += 1
        self._step.disk_tasks.append(task)

    def _on_chunk_stored(self, task: StoreChunk) -> None:
        if task.received:
            if task.final:
                self._install_snapshot(task)
        elif self._local_chunks is None or task.index != self._local_snapshot_index:
            return  # superseded by a snapshot from the leader
        elif task.final:
            self._local_chunks = None
            self.snapshot_error = None
            self._snapshot = SnapshotInfo(task.index, task.number + 1)
            self._step.disk_tasks.append(CompactLog(task.index - self._policy.trailing_entries))
        elif task.number == self._local_chunk_count - 1:
            self._store_next_chunk()

    def _on_store_failed(self, failed: StoreFailed, now: float) -> None:
        if failed.store.received:
            self._incoming.abort()
            return
        self._local_chunks = None
        self._no_snapshot_before = now + self._policy.retry_s
        if failed.unreadable is not None:
            self.snapshot_error = (
                f"the snapshot at entry {failed.store.index} cannot be read back, so the Raft log "
                f"is kept: {failed.unreadable}"
            )
            self._step.warnings.append(self.snapshot_error)
            # A snapshot that was due to its size must stay due, or the error would linger.
            self._bytes_since_snapshot = self._policy.bytes

    # Sending snapshots.

    def _begin_transfer(self, peer: str, now: float) -> None:
        if self._snapshot is None or self._snapshot.index < self.raft.log.origin.index:
            self.raft.report_snapshot(peer, None, now)
            return
        outgoing = SnapshotSender(
            self._snapshot.index, self._snapshot.chunk_count, self._timing, now
        )
        self._outgoing[peer] = outgoing
        self._fetch_due_chunks(peer, outgoing, now)

    def _fetch_due_chunks(self, peer: str, outgoing: SnapshotSender, now: float) -> None:
        tasks = [
            FetchChunk(outgoing.index, number, peer) for number in outgoing.take_due_chunks(now)
        ]
        self._step.disk_tasks.extend(tasks)

    def _send_chunk(self, fetch: FetchChunk, data: bytes | None, now: float) -> None:
        outgoing = self._outgoing.get(fetch.peer)
        if outgoing is None or outgoing.index != fetch.index:
            return
        if data is None:
            self._end_transfer(fetch.peer, None, now)
            return
        final = fetch.number == outgoing.chunk_count - 1
        chunk = SnapshotChunk(self.raft.term, fetch.index, fetch.number, final, data)
        self._step.send.append(Envelope(fetch.peer, chunk))

    def _on_snapshot_ack(self, peer: str, ack: SnapshotAck, now: float) -> None:
        outgoing = self._outgoing.get(peer)
        if outgoing is None or outgoing.index != ack.index:
            return
        outgoing.handle_ack(ack.number, now)
        if outgoing.done:
            self._end_transfer(peer, outgoing.index, now)
        else:
            self._fetch_due_chunks(peer, outgoing, now)

    def _end_transfer(self, peer: str, index: int | None, now: float) -> None:
        del self._outgoing[peer]
        self.raft.report_snapshot(peer, index, now)

    # Receiving snapshots.

    def _on_snapshot_chunk(self, sender: str, chunk: SnapshotChunk) -> None:
        action = self._incoming.receive(sender, chunk)
        if action.first:
            self._local_chunks, self._loader = None, Loader(self._cluster_id)
        if action.store:
            try:
                self._loader.feed(chunk.data)
                if action.last:
                    self._loaded = (sender, chunk, ClusterState.from_snapshot(self._loader))
            except SnapshotError as error:
                self._incoming.abort()
                self._step.warnings.append(f"Rejected the snapshot from {sender}: {error}")
                return
            task = StoreChunk(chunk.index, chunk.number, chunk.data, chunk.final, received=True)
            self._step.disk_tasks.append(task)
        if action.acknowledge is not None:
            self.raft.acknowledge_chunk(sender, chunk, action.acknowledge)

    def _install_snapshot(self, task: StoreChunk) -> None:
        assert self._loaded is not None
        (sender, chunk, state), self._loaded = self._loaded, None
        if self.raft.restore(SnapshotMetadata(state.index, state.term, state.voters)):
            self._discarded, self.state = DiscardedRows(self.state), state
            self._bytes_since_snapshot = 0
            self._step.restored = True
        if self._snapshot is None or self._snapshot.index < task.index:
            self._snapshot = SnapshotInfo(task.index, task.number + 1)
        self.raft.acknowledge_chunk(sender, chunk, self._incoming.mark_installed())
