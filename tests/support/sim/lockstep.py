"""A manually stepped Raft cluster for scenario scripts.

`Lockstep` executes each node's output and records it in a trace. Messages are delivered, and the
shared clock advances, only when the script requests it.
"""

import random
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field

import msgspec

from ringrift.node.raft.core import ChangeRefusedError, InitialState, ProposalDroppedError, Raft
from ringrift.node.raft.leader import SnapshotReceiver, SnapshotSender
from ringrift.node.raft.ready import Envelope, HardState, Ready, SnapshotMetadata
from ringrift.node.raft.timing import Timing
from ringrift.sim.trace import format_message
from ringrift.wire.raft import Entry, RaftMessage, SnapshotAck, SnapshotChunk
from tests.support.sim.script_format import (
    format_applied,
    format_command,
    format_read,
    format_role,
    format_writes,
)

CHUNK_COUNT = 6
"""Chunks per snapshot, chosen to exceed the in-flight limit."""


class Snapshot(msgspec.Struct, frozen=True, array_like=True):
    """The commands applied up to `origin`."""

    origin: SnapshotMetadata
    state: tuple[str, ...] = ()

    def chunks(self) -> list[bytes]:
        """Encode the snapshot as equally sized chunks."""
        data = msgspec.json.encode(self)
        size = -(-len(data) // CHUNK_COUNT)
        return [data[n * size : (n + 1) * size] for n in range(CHUNK_COUNT)]


@dataclass(slots=True)
class DiskState:
    """Durable state: the newest snapshot and the log entries after `origin`."""

    snapshot: Snapshot
    origin: SnapshotMetadata
    hard_state: HardState = field(default_factory=HardState)
    entries: list[Entry] = field(default_factory=list[Entry])

    def write(self, ready: Ready) -> None:
        """Make a `Ready` durable."""
        self.hard_state = ready.hard_state or self.hard_state
        if ready.reset_to is not None:
            self.origin, self.entries = ready.reset_to, []
        if ready.truncate_after is not None:
            del self.entries[ready.truncate_after - self.origin.index :]
        self.entries += ready.entries

    def lose_entries(self, after: int) -> None:
        """Drop durable entries, like a disk that ignored an fsync."""
        del self.entries[after - self.origin.index :]

    def compact_to_snapshot(self) -> None:
        """Compact the log to the snapshot, discarding it entirely if it conflicts."""
        origin = self.snapshot.origin
        offset = origin.index - self.origin.index
        terms = [self.origin.term, *(entry.term for entry in self.entries)]
        fits = offset < len(terms) and terms[offset] == origin.term
        self.entries = self.entries[offset:] if fits else []
        self.origin = origin


@dataclass(slots=True)
class Server:
    """One node and its driver state. `raft` is None while the node is down.

    `pending` holds unsynced writes, which are synced immediately if `syncs` is set. `seen` is the
    last role written to the trace.
    """

    name: str
    disk: DiskState
    raft: Raft | None = None
    boots: int = 0
    syncs: bool = True
    pending: list[Ready] = field(default_factory=list[Ready])
    state: list[str] = field(default_factory=list[str])
    outgoing: dict[str, SnapshotSender] = field(default_factory=dict[str, SnapshotSender])
    incoming: SnapshotReceiver = field(default_factory=SnapshotReceiver)
    chunks: list[bytes] = field(default_factory=list[bytes])
    seen: str = ""


@dataclass(frozen=True, slots=True)
class Packet:
    """A message in flight."""

    number: int
    sender: str
    to: str
    message: RaftMessage

    def __str__(self) -> str:
        return f"{self.sender} -> {self.to}  {format_message(self.message)}"


@dataclass(frozen=True, slots=True)
class Line:
    """A trace line. A send line is omitted if the same command also delivers the message."""

    text: str
    sent: int | None = None


class Lockstep:
    """The cluster that a script controls."""

    def __init__(self, timing: Timing, seed: str) -> None:
        self.timing = timing
        self.now = 0.0
        self.servers: dict[str, Server] = {}
        self.in_flight: list[Packet] = []
        self.cuts: set[tuple[str, str]] = set()
        self.delivered: list[Packet] = []
        self._seed = seed
        self._packet_count = 0
        self._lines: list[Line] = []
        self._indent = ""
        self._committed: dict[int, Entry] = {}

    def take_trace(self) -> list[str]:
        """Return the trace lines since the last call."""
        arrived = {packet.number for packet in self.delivered}
        lines = [line.text for line in self._lines if line.sent not in arrived]
        self._lines.clear()
        self.delivered.clear()
        return lines

    # Nodes.

    def add(self, name: str, disk: DiskState) -> None:
        """Add and start a node with the given disk state."""
        self.servers[name] = Server(name, disk)
        self.start(name)

    def start(self, name: str) -> None:
        """Start a node that is down."""
        server = self.servers[name]
        assert server.raft is None, f"{name} is up"
        server.boots += 1
        disk = server.disk
        disk.compact_to_snapshot()
        server.state = list(disk.snapshot.state)
        rng = random.Random(f"{self._seed}/{name}/{server.boots}")
        start = InitialState(disk.hard_state, disk.origin, tuple(disk.entries), b"")
        server.raft = Raft(name, self.timing, rng, start, self.now)
        server.seen = format_role(server.raft)

    def crash(self, name: str) -> None:
        """Stop a node, losing unsynced writes and the messages that were waiting for them."""
        server = self.servers[name]
        server.raft, server.incoming = None, SnapshotReceiver()
        server.pending.clear()
        server.outgoing.clear()

    def get_raft(self, name: str) -> Raft:
        """Return the Raft state machine of a running node."""
        raft = self.servers[name].raft
        assert raft is not None, f"{name} is down"
        return raft

    def act(self, name: str, action: Callable[[Raft], object]) -> None:
        """Call `action` on a node and process the resulting output."""
        server, raft = self.servers[name], self.get_raft(name)
        try:
            action(raft)
        except ProposalDroppedError:
            self._trace(f"{name}  rejects: not the leader, or transferring leadership")
        except ChangeRefusedError as error:
            self._trace(f"{name}  rejects: {error}")
        self._drain_ready(server, raft)

    def flush(self, name: str) -> None:
        """Sync all of a node's pending writes."""
        server, raft = self.servers[name], self.get_raft(name)
        self._sync(server, raft)
        self._drain_ready(server, raft)

    def compact(self, name: str, index: int) -> None:
        """Take a durable snapshot at an applied index and compact the log."""
        server, raft = self.servers[name], self.get_raft(name)
        state = tuple(line for line in server.state if int(line.partition(" ")[0]) <= index)
        raft.compact(index)
        server.disk.snapshot = Snapshot(raft.log.origin, state)
        server.disk.compact_to_snapshot()

    # Time.

    def next_timer(self, name: str) -> float:
        """Return the time of a node's next timer."""
        server = self.servers[name]
        retries = [outgoing.next_retry() for outgoing in server.outgoing.values()]
        return min([self.get_raft(name).next_tick, *retries])

    def tick(self, name: str) -> None:
        """Run a node's due timers."""
        self.act(name, lambda raft: raft.tick(self.now))
        server = self.servers[name]
        for peer, outgoing in list(server.outgoing.items()):
            if outgoing.has_timed_out(self.now):
                del server.outgoing[peer]
                self._trace(f"{name}  aborts its snapshot to {peer}")
                self.act(name, lambda raft, to=peer: raft.report_snapshot(to, None, self.now))
            else:
                self._send_chunks(server, peer, outgoing)

    def advance(self, until: float) -> None:
        """Advance time and run timers without delivering messages."""
        while True:
            alive = [name for name, server in self.servers.items() if server.raft is not None]
            name = min(alive, key=self.next_timer, default=None)
            if name is None or self.next_timer(name) > until:
                break
            self.now = max(self.now, self.next_timer(name))
            self.tick(name)
        self.now = until

    # Messages.

    def deliver(self, packet: Packet) -> None:
        """Deliver an in-flight message, or drop it if the recipient is unreachable."""
        self.in_flight.remove(packet)
        self.delivered.append(packet)
        receiver = self.servers[packet.to]
        if receiver.raft is None or (packet.sender, packet.to) in self.cuts:
            self._trace(f"{packet}  (lost)")
            return
        self._trace(str(packet).replace("->", "=>", 1))
        self._indent = "    "
        self.act(packet.to, lambda raft: raft.receive(packet.sender, packet.message, self.now))
        self._indent = ""

    def repeat(self, packet: Packet) -> None:
        """Duplicate an in-flight message."""
        self._send(packet.sender, Envelope(packet.to, packet.message))

    def _send(self, sender: str, envelope: Envelope) -> None:
        self._packet_count += 1
        packet = Packet(self._packet_count, sender, envelope.to, envelope.message)
        if (sender, envelope.to) in self.cuts or envelope.to not in self.servers:
            self._trace(f"{packet}  (lost)")
            return
        self.in_flight.append(packet)
        self._lines.append(Line(f"{self._indent}{packet}", packet.number))

    # Processing node output.

    def _trace(self, line: str) -> None:
        self._lines.append(Line(self._indent * ("=>" not in line) + line))

    def _trace_role(self, server: Server, raft: Raft) -> None:
        role = format_role(raft)
        if role != server.seen:
            server.seen = role
            self._trace(f"{server.name}  {role}")

    def _drain_ready(self, server: Server, raft: Raft) -> None:
        self._trace_role(server, raft)
        while (ready := raft.ready(self.now)) is not None:
            self._handle_ready(server, raft, ready)
            if server.syncs:
                self._sync(server, raft)
            self._trace_role(server, raft)
        if raft.leader_state is None:
            server.outgoing.clear()

    def _handle_ready(self, server: Server, raft: Raft, ready: Ready) -> None:
        name = server.name
        for text in format_writes(ready):
            self._trace(f"{name}  {text}{'' if server.syncs else ' (not durable yet)'}")
        for envelope in ready.send:
            self._send(name, envelope)
        if ready.has_writes or ready.send_durable:
            server.pending.append(ready)
        if not server.syncs:
            for envelope in ready.send_durable:
                text = format_message(envelope.message)
                self._trace(f"{name} .. {envelope.to}  {text} (waits for the disk)")
        self._apply(server, ready.apply)
        for read in ready.reads:
            self._trace(f"{name}  {format_read(read)}")
        for peer in ready.snapshots_to:
            self._begin_transfer(server, peer)
        for sender, message in ready.snapshot_messages:
            if isinstance(message, SnapshotAck):
                self._on_snapshot_ack(server, raft, sender, message)
            else:
                self._on_snapshot_chunk(server, raft, sender, message)

    def _sync(self, server: Server, raft: Raft) -> None:
        pending, server.pending = server.pending, []
        for ready in pending:
            server.disk.write(ready)
        if pending:
            raft.mark_durable(pending[-1].number, self.now)
            self._trace_role(server, raft)
        for ready in pending:
            for envelope in ready.send_durable:
                self._send(server.name, envelope)

    def _apply(self, server: Server, entries: Sequence[Entry]) -> None:
        for entry in entries:
            committed = self._committed.setdefault(entry.index, entry)
            assert committed == entry, f"{server.name} applies {entry}, expected {committed}"
            server.state.append(f"{entry.index} {format_command(entry)}")
        if entries:
            self._trace(f"{server.name}  applies {format_applied(entries)}")

    # Snapshot transfers.

    def _begin_transfer(self, server: Server, peer: str) -> None:
        index = server.disk.snapshot.origin.index
        self._trace(f"{server.name}  sends its snapshot up to {index} to {peer}")
        server.outgoing[peer] = SnapshotSender(index, CHUNK_COUNT, self.timing, self.now)
        self._send_chunks(server, peer, server.outgoing[peer])

    def _send_chunks(self, server: Server, peer: str, outgoing: SnapshotSender) -> None:
        chunks = server.disk.snapshot.chunks()
        term = self.get_raft(server.name).term
        for number in outgoing.take_due_chunks(self.now):
            final = number == CHUNK_COUNT - 1
            chunk = SnapshotChunk(term, outgoing.index, number, final, chunks[number])
            self._send(server.name, Envelope(peer, chunk))

    def _on_snapshot_ack(self, server: Server, raft: Raft, peer: str, ack: SnapshotAck) -> None:
        outgoing = server.outgoing.get(peer)
        if outgoing is None or outgoing.index != ack.index:
            return
        outgoing.handle_ack(ack.number, self.now)
        if outgoing.done:
            del server.outgoing[peer]
            raft.report_snapshot(peer, ack.index, self.now)
        else:
            self._send_chunks(server, peer, outgoing)

    def _on_snapshot_chunk(
        self, server: Server, raft: Raft, sender: str, chunk: SnapshotChunk
    ) -> None:
        action = server.incoming.receive(sender, chunk)
        acknowledge = action.acknowledge
        if action.first:
            server.chunks.clear()
        if action.store:
            server.chunks.append(chunk.data)
        if action.last:
            self._install(server, raft)
            acknowledge = server.incoming.mark_installed()
        if acknowledge is not None:
            raft.acknowledge_chunk(sender, chunk, acknowledge)

    def _install(self, server: Server, raft: Raft) -> None:
        snapshot = msgspec.json.decode(b"".join(server.chunks), type=Snapshot)
        if snapshot.origin.index > server.disk.snapshot.origin.index:
            server.disk.snapshot = snapshot
        index = snapshot.origin.index
        if raft.restore(snapshot.origin):
            server.state = list(snapshot.state)
            self._trace(f"{server.name}  installs the snapshot up to {index}")
        else:
            self._trace(f"{server.name}  skips the redundant snapshot up to {index}")
