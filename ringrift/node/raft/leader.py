"""Raft leader logic: replication, quorum tracking, reads, snapshots and leadership transfer.

Each follower's `Progress` is in one of three states:

    probe      send one append at a time until the logs are known to match
    replicate  pipeline a bounded number of appends
    snapshot   the required entries were compacted, so a snapshot is being sent

Reads use ReadIndex (thesis, 6.4): the leader records its commit index after the request arrives,
then waits for a quorum to acknowledge a later heartbeat round. One round serves all reads queued
before it started. A snapshot acknowledgement carries the number of the next expected chunk; the
final chunk is acknowledged after the snapshot is installed.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

from ringrift.base.quorum import count_quorum
from ringrift.node.raft.ready import MemoryLog, Outbox, ReadState
from ringrift.node.raft.timing import Timing
from ringrift.wire.raft import Append, AppendReply, Entry, SnapshotChunk, TimeoutNow

MAX_IN_FLIGHT = 8
"""Maximum number of unacknowledged non-empty appends per follower."""


@dataclass(slots=True)
class Progress:
    """The leader's view of one follower's replication progress.

    Attributes:
        next: Index of the next entry to send.
        last_contact: Time of the follower's last reply.
        match: Highest index known to be durably replicated.
        match_round: The heartbeat round in which `match` last advanced.
        min_round: Replies to earlier rounds are ignored.
        round: The latest round that the follower has acknowledged.
    """

    next: int
    last_contact: float
    match: int = 0
    match_round: int = 0
    min_round: int = 0
    round: int = 0
    state: Literal["probe", "replicate", "snapshot"] = "probe"
    probe_sent: bool = False
    in_flight: deque[int] = field(default_factory=deque[int])

    @property
    def can_send(self) -> bool:
        """Whether another non-empty append can be sent now."""
        if self.state == "replicate":
            return len(self.in_flight) < MAX_IN_FLIGHT
        return self.state == "probe" and not self.probe_sent

    def record_sent(self, last_index: int) -> None:
        """Record that entries up to `last_index` were sent."""
        if self.state == "replicate":
            self.next = last_index + 1
            self.in_flight.append(last_index)
        else:
            self.probe_sent = True

    def handle_accept(self, prev_index: int, index: int, current_round: int) -> None:
        """Record that the follower matches at `prev_index` and is durable up to `index`."""
        if self.state == "probe" and prev_index == self.next - 1:
            self.state, self.probe_sent = "replicate", False
        self.update_match(index, current_round)
        self.next = max(self.next, self.match + 1)
        while self.in_flight and self.in_flight[0] <= index:
            self.in_flight.popleft()

    def update_match(self, index: int, current_round: int) -> None:
        """Advance the follower's match index to `index`. The match index never decreases."""
        if index > self.match:
            self.match, self.match_round = index, current_round

    def has_lost_entries(self, prev_index: int, round_number: int) -> bool:
        """Return whether a rejection shows that the follower lost acknowledged entries.

        Replies can be delayed, so only heartbeat rounds started after `match` advanced count.
        """
        sent_after_match = round_number > self.match_round
        return self.state != "snapshot" and prev_index <= self.match and sent_after_match

    def handle_reject(self, prev_index: int, match_hint: int) -> bool:
        """Back off after a rejection at `prev_index`. Return False if the rejection is stale.

        `match_hint` is the highest index that may still match. Replies can be delayed or
        duplicated, so `match` never decreases here.
        """
        if self.state == "snapshot" or prev_index <= self.match:
            return False
        if self.state == "probe" and prev_index != self.next - 1:
            return False
        self.become_probe(max(self.match, min(match_hint, prev_index - 1)) + 1)
        return True

    def become_probe(self, next_index: int) -> None:
        self.state, self.probe_sent, self.next = "probe", False, next_index
        self.in_flight.clear()

    def become_snapshot(self) -> None:
        self.state, self.probe_sent = "snapshot", False
        self.in_flight.clear()


class ReadIndexQueue:
    """Pending ReadIndex requests, either queued or in flight in a heartbeat round."""

    def __init__(self) -> None:
        self._queued: list[int] = []
        self._in_flight: list[int] = []
        self._round = 0
        self._index = 0

    @property
    def needs_round(self) -> bool:
        return bool(self._queued) and not self._in_flight

    @property
    def in_flight(self) -> bool:
        """Whether a heartbeat round for pending reads is awaiting acknowledgement."""
        return bool(self._in_flight)

    def add(self, token: int) -> None:
        self._queued.append(token)

    def start_round(self, round_number: int, commit: int) -> None:
        """Assign all queued reads to the heartbeat round that starts now."""
        assert not self._in_flight
        self._in_flight, self._queued = self._queued, []
        self._round, self._index = round_number, commit

    def confirm(self, round_number: int) -> list[ReadState]:
        """Remove and return the reads confirmed by a quorum acknowledging `round_number`."""
        if not self._in_flight or round_number < self._round:
            return []
        confirmed = [ReadState(token, self._index) for token in self._in_flight]
        self._in_flight = []
        return confirmed

    def fail_all(self) -> list[ReadState]:
        """Return a failed result for every pending read, after losing leadership."""
        return [ReadState(token, None) for token in (*self._in_flight, *self._queued)]


MAX_CHUNKS_IN_FLIGHT = 4
"""Maximum number of unacknowledged snapshot chunks per follower."""


class SnapshotSender:
    """The state of a snapshot transfer to one follower."""

    def __init__(self, index: int, chunk_count: int, timing: Timing, now: float) -> None:
        self.index, self.chunk_count = index, chunk_count
        self._timing = timing
        self._acknowledged = self._sent = self._expected = 0
        self._last_progress = self._sent_at = now

    @property
    def done(self) -> bool:
        return self._acknowledged == self.chunk_count

    def has_timed_out(self, now: float) -> bool:
        """Return whether the transfer has stalled for longer than the snapshot install timeout."""
        return now - self._last_progress > 10 * self._timing.election

    def take_due_chunks(self, now: float) -> range:
        """Return the chunk numbers to send now and mark them as sent."""
        if now >= self.next_retry():
            # A follower that lost its partial snapshot requests chunks it already acknowledged.
            self._sent = self._acknowledged = self._expected
        first, self._sent = (
            self._sent,
            min(self.chunk_count, self._acknowledged + MAX_CHUNKS_IN_FLIGHT),
        )
        if first < self._sent:
            self._sent_at = now
        return range(first, max(first, self._sent))

    def next_retry(self) -> float:
        """Return the time at which unacknowledged chunks are resent."""
        return self._sent_at + self._timing.chunk_retry_interval

    def handle_ack(self, number: int, now: float) -> None:
        """Record that the follower expects chunk `number` next."""
        if number > self.chunk_count:
            return
        self._expected = number
        if number > self._acknowledged:
            self._acknowledged = number
            self._sent = max(self._sent, number)
            self._last_progress = self._sent_at = now


@dataclass(frozen=True, slots=True)
class ChunkAction:
    """How to handle a received snapshot chunk.

    Attributes:
        first: The chunk starts a new snapshot.
        store: The chunk should be stored.
        last: The chunk completes the snapshot.
        acknowledge: The next expected chunk, or None while installation is pending.
    """

    first: bool = False
    store: bool = False
    last: bool = False
    acknowledge: int | None = None


class SnapshotReceiver:
    """The state of a follower's incoming snapshot transfer."""

    def __init__(self) -> None:
        self._transfer: tuple[str, int, int] | None = None
        self._expected = 0
        self._installing = False
        self._installed: tuple[str, int, int] | None = None

    def is_busy(self, commit_index: int) -> bool:
        """Return whether a snapshot is being received or installed.

        A partly received snapshot at or below `commit_index` is ignored, because the follower has
        already caught up and the leader may never send the remaining chunks.
        """
        return self._installing or (self._transfer is not None and self._transfer[2] > commit_index)

    def receive(self, sender: str, chunk: SnapshotChunk) -> ChunkAction:
        """Decide how to handle a chunk from the current leader."""
        transfer = (sender, chunk.term, chunk.index)
        if transfer == self._installed:
            return ChunkAction(acknowledge=self._expected)
        if self._installing:
            return ChunkAction()
        first = transfer != self._transfer
        if first:
            if chunk.number != 0:
                return ChunkAction(acknowledge=0)
            self._transfer, self._expected = transfer, 0
        if chunk.number != self._expected:
            return ChunkAction(acknowledge=self._expected)
        self._expected += 1
        self._installing = chunk.final
        acknowledge = None if chunk.final else self._expected
        return ChunkAction(first, store=True, last=chunk.final, acknowledge=acknowledge)

    def mark_installed(self) -> int:
        """Finish the snapshot transfer and return the chunk number to acknowledge.

        Call this even if the log already covered the snapshot.
        """
        self._installed, self._transfer, self._installing = self._transfer, None, False
        return self._expected

    def abort(self) -> None:
        """Abort the transfer, so that it restarts from the first chunk."""
        self._transfer, self._installing = None, False


@dataclass(frozen=True, slots=True)
class PendingTransfer:
    """A leadership transfer in progress. It is aborted at `deadline`."""

    to: str
    deadline: float


class LeaderState:
    """The volatile state of a leader for one term.

    `first_index` is the first entry of the term. Until it commits, the leader does not know the
    true commit index, so it serves no reads and accepts no membership changes.
    """

    def __init__(
        self, node: str, term: int, log: MemoryLog, outbox: Outbox, timing: Timing, now: float
    ) -> None:
        self.node, self.term = node, term
        self.first_index = log.last_index + 1
        self.peers: dict[str, Progress] = {}
        self.pending_transfer: PendingTransfer | None = None
        self.next_heartbeat = now + timing.heartbeat
        self._log, self._outbox, self._timing = log, outbox, timing
        self._reads = ReadIndexQueue()
        self._round = 0
        self.track_new_voters(now)

    @property
    def has_committed_in_term(self) -> bool:
        """Whether an entry of the current term has been committed."""
        return self._log.commit >= self.first_index

    def track_new_voters(self, now: float) -> None:
        """Start replicating to newly added voters.

        A removed voter is tracked until its removal commits, so that it can learn of the removal.
        """
        for voter in self._log.voters:
            if voter != self.node and voter not in self.peers:
                self.peers[voter] = Progress(self._log.last_index + 1, now)

    def drop_removed_voters(self) -> None:
        """Stop tracking voters whose removal has been committed."""
        for peer in [peer for peer in self.peers if peer not in self._log.voters]:
            del self.peers[peer]

    # Replication.

    def replicate(self) -> None:
        """Send missing entries to every follower, subject to flow control."""
        for peer in self.peers:
            self._replicate_to(peer)

    def _replicate_to(self, peer: str) -> None:
        progress = self.peers[peer]
        while progress.can_send and progress.next <= self._log.last_index:
            if not self._send_next_entries(peer, progress):
                return

    def _send_next_entries(self, peer: str, progress: Progress) -> bool:
        """Send the next append, possibly empty. Return False if a snapshot is needed instead."""
        prev_term = self._log.term_at(progress.next - 1)
        if prev_term is None:
            self._send_snapshot(peer, progress)
            return False
        entries = self._log.next_batch(progress.next - 1)
        self._send_append(peer, progress.next - 1, prev_term, entries)
        if entries:
            progress.record_sent(entries[-1].index)
        else:
            progress.probe_sent = True
        return True

    def _send_snapshot(self, peer: str, progress: Progress) -> None:
        progress.become_snapshot()
        self._outbox.request_snapshot(peer)

    def _send_append(
        self, peer: str, prev_index: int, prev_term: int, entries: tuple[Entry, ...] = ()
    ) -> None:
        message = Append(self.term, prev_index, prev_term, self._log.commit, self._round, entries)
        self._outbox.send(peer, message)

    def broadcast_heartbeat(self, now: float) -> None:
        """Send a heartbeat to every follower. The replies also reveal lost appends."""
        self.next_heartbeat = now + self._timing.heartbeat
        self._round += 1
        for peer, progress in self.peers.items():
            untried = progress.state == "probe" and progress.can_send
            if not untried or not self._send_next_entries(peer, progress):
                self._send_heartbeat(peer, progress)
        self._start_reads()

    def _send_heartbeat(self, peer: str, progress: Progress) -> None:
        """Send an empty append to check that the follower's log matches at `next - 1`."""
        prev_term = self._log.term_at(progress.next - 1)
        if progress.state != "snapshot" and prev_term is not None:
            self._send_append(peer, progress.next - 1, prev_term)
            return
        if progress.state != "snapshot":
            # The follower was slow or unreachable, and its missing entries have been compacted.
            self._send_snapshot(peer, progress)
        # No index is known to match, but all logs match at index 0.
        self._send_append(peer, 0, 0)

    def broadcast_commit(self) -> None:
        """Send the commit index to followers that have been sent every entry."""
        for peer, progress in self.peers.items():
            if progress.state == "replicate" and progress.next > self._log.last_index:
                self._send_heartbeat(peer, progress)

    # Replies.

    def handle_append_reply(self, peer: str, reply: AppendReply, now: float) -> None:
        """Process a follower's append reply from the current term."""
        progress = self.peers.get(peer)
        if progress is None or reply.round < progress.min_round:
            return
        progress.last_contact = now
        progress.round = max(progress.round, reply.round)
        if reply.accepted:
            progress.handle_accept(reply.prev_index, reply.index, self._round)
        else:
            match_hint, _ = self._log.find_conflict_by_term(reply.index, reply.hint_term)
            if progress.has_lost_entries(reply.prev_index, reply.round):
                self._round += 1
                next_index = min(match_hint, reply.prev_index - 1) + 1
                self.peers[peer] = Progress(next_index, now, min_round=self._round)
            else:
                progress.handle_reject(reply.prev_index, match_hint)
        self._confirm_reads()
        self.maybe_start_read_round()
        self._maybe_send_timeout_now()
        self._replicate_to(peer)

    def report_snapshot(self, peer: str, index: int | None) -> None:
        """Record that a follower installed the snapshot at `index`. None indicates a failure."""
        progress = self.peers.get(peer)
        if progress is None or progress.state != "snapshot":
            return
        progress.update_match(index or 0, self._round)
        progress.become_probe(progress.match + 1)
        if index is not None:
            self._replicate_to(peer)

    def quorum_match_index(self, durable: int) -> int:
        """Return the highest index that is durable on a quorum."""
        return self._compute_quorum_value(durable, lambda follower: follower.match)

    def is_quorum_active(self, now: float) -> bool:
        """Return whether a quorum, counting this node, has replied within the leader timeout."""
        last_contact = self._compute_quorum_value(now, lambda follower: follower.last_contact)
        return last_contact >= now - self._timing.leader_timeout

    def _compute_quorum_value[N: (int, float)](
        self, own_value: N, get_value: Callable[[Progress], N]
    ) -> N:
        """Return the highest value that a quorum of voters has reached."""
        voters = self._log.voters
        values = [
            own_value if voter == self.node else get_value(self.peers[voter]) for voter in voters
        ]
        return sorted(values, reverse=True)[count_quorum(len(voters)) - 1]

    # Reads.

    def read_index(self, token: int) -> None:
        """Queue a ReadIndex request. The result appears in a later `Ready`."""
        self._reads.add(token)
        self.maybe_start_read_round()

    def maybe_start_read_round(self) -> None:
        """Start a heartbeat round to confirm leadership for the queued reads.

        Does nothing while another read round is in flight or before an entry of this term commits.
        """
        if self.has_committed_in_term and self._reads.needs_round:
            self._round += 1
            for peer, progress in self.peers.items():
                self._send_heartbeat(peer, progress)
            self._start_reads()

    def fail_pending_reads(self) -> None:
        """Fail all pending reads when stepping down."""
        for read in self._reads.fail_all():
            self._outbox.add_read_state(read)

    def _start_reads(self) -> None:
        if self.has_committed_in_term and self._reads.needs_round:
            self._reads.start_round(self._round, self._log.commit)
        self._confirm_reads()

    def _confirm_reads(self) -> None:
        if self._reads.in_flight:
            confirmed = self._compute_quorum_value(self._round, lambda follower: follower.round)
            for read in self._reads.confirm(confirmed):
                self._outbox.add_read_state(read)

    # Leadership transfer.

    def transfer_leadership(self, to: str, now: float) -> None:
        """Start transferring leadership to the voter `to`.

        Proposals are blocked until that voter starts an election or the transfer times out.
        """
        self.pending_transfer = PendingTransfer(to, now + self._timing.election)
        self._maybe_send_timeout_now()

    def _maybe_send_timeout_now(self) -> None:
        if self.pending_transfer is None:
            return
        progress = self.peers.get(self.pending_transfer.to)
        if progress is not None and progress.match == self._log.last_index:
            self._outbox.send(self.pending_transfer.to, TimeoutNow(self.term))

    def choose_successor(self) -> str:
        """Return the follower with the most up-to-date log, preferring the lowest ID on a tie.

        The configuration must contain at least one voter other than this node.
        """
        others = [voter for voter in self._log.voters if voter != self.node]
        return max(others, key=lambda peer: self.peers[peer].match)
