"""What a Raft leader does: replicates, counts, proves reads, sends snapshots, hands over.

Its knowledge of a follower (`Progress`) is in one of three states:

    probe      one append at a time, until it is known where the logs agree
    replicate  appends are sent ahead of their answers, a bounded number
    snapshot   what the follower needs is forgotten here; a snapshot is on its way

A read may be answered with the leader's commit index of a moment after it was asked for, once a
majority has answered a broadcast that began after that moment (thesis, 6.4); one broadcast serves
all reads that were waiting when it began. Parts of a snapshot are acknowledged by the number of the
next one wanted, the last one when the snapshot is installed.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal, TypeVar

from ringrift.node.raft.ready import MemoryLog, Outbox, ReadState
from ringrift.node.raft.timing import Timing
from ringrift.wire.raft import Append, AppendReply, Entry, SnapshotChunk, TimeoutNow, Voters

N = TypeVar("N", int, float)
MAX_IN_FLIGHT = 8
"""Most appends with entries that may be unanswered at once."""


@dataclass(slots=True)
class Progress:
    """Follower's log equals ours up to `match`, durably; `next` is the entry to send next.

    `heard` is when it last answered, `round` the newest broadcast that it answered, `learned` the
    newest one when we learned of `match`. What it answered to one before `since` counts no more.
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
        """Whether another append with entries may leave now."""
        if self.state == "replicate":
            return len(self.in_flight) < MAX_IN_FLIGHT
        return self.state == "probe" and not self.probe_sent

    def record_sent(self, last_index: int) -> None:
        """An append with entries up to `last_index` has left."""
        if self.state == "replicate":
            self.next = last_index + 1
            self.in_flight.append(last_index)
        else:
            self.probe_sent = True

    def handle_accept(self, prev_index: int, index: int, now: int) -> None:
        """It agrees at `prev_index`, and is durable up to `index`; the newest round is `now`."""
        if self.state == "probe" and prev_index == self.next - 1:
            self.state, self.probe_sent = "replicate", False
        self.update_match(index, now)
        self.next = max(self.next, self.match + 1)
        while self.in_flight and self.in_flight[0] <= index:
            self.in_flight.popleft()

    def update_match(self, index: int, now: int) -> None:
        """It is known to have our log up to `index`, durably."""
        if index > self.match:
            self.match, self.match_round = index, now

    def has_lost_entries(self, prev_index: int, round_number: int) -> bool:
        """Whether its refusal says that its disk lost what it had made durable.

        Answers may come late, but this one is to a question that we asked when we knew of `match`.
        """
        asked_since = round_number > self.match_round
        return self.state != "snapshot" and prev_index <= self.match and asked_since

    def handle_reject(self, prev_index: int, agreement: int) -> bool:
        """It disagrees at `prev_index`, and agrees at `agreement` at the most; whether it is news.

        Answers may come late or twice: what was matched stays so.
        """
        if self.state == "snapshot" or prev_index <= self.match:
            return False
        if self.state == "probe" and prev_index != self.next - 1:
            return False
        self.become_probe(max(self.match, min(agreement, prev_index - 1)) + 1)
        return True

    def become_probe(self, next_index: int) -> None:
        self.state, self.probe_sent, self.next = "probe", False, next_index
        self.in_flight.clear()

    def become_snapshot(self) -> None:
        self.state, self.probe_sent = "snapshot", False
        self.in_flight.clear()


class ReadIndexQueue:
    """Reads `waiting` for a round to begin, and those `flying` in one."""

    def __init__(self) -> None:
        self._waiting: list[int] = []
        self._flying: list[int] = []
        self._round = 0
        self._index = 0

    @property
    def needs_round(self) -> bool:
        return bool(self._waiting) and not self._flying

    @property
    def in_flight(self) -> bool:
        """Whether a round is on its way."""
        return bool(self._flying)

    def add(self, token: int) -> None:
        self._waiting.append(token)

    def start_round(self, round_number: int, commit: int) -> None:
        """All that wait fly with a round that begins now."""
        assert not self._flying
        self._flying, self._waiting = self._waiting, []
        self._round, self._index = round_number, commit

    def confirm(self, round_number: int) -> list[ReadState]:
        """The reads that a majority's answers to a round, or a later one, settle."""
        if not self._flying or round_number < self._round:
            return []
        answered = [ReadState(token, self._index) for token in self._flying]
        self._flying = []
        return answered

    def fail_all(self) -> list[ReadState]:
        """Every read unanswered, for the end of a leadership."""
        return [ReadState(token, None) for token in (*self._flying, *self._waiting)]


MAX_CHUNKS_IN_FLIGHT = 4
"""Most parts that may be unacknowledged at once."""


class SnapshotSender:
    """A transfer of `parts` parts to one follower; it has failed when nothing moves for long."""

    def __init__(self, index: int, parts: int, timing: Timing, now: float) -> None:
        self.index, self.chunk_count = index, parts
        self._timing = timing
        self._acknowledged = self._sent = self._wanted = 0
        self._moved = self._sent_at = now

    @property
    def done(self) -> bool:
        return self._acknowledged == self.chunk_count

    def has_timed_out(self, now: float) -> bool:
        """Whether the follower has been silent for longer than an installation may take."""
        return now - self._moved > 10 * self._timing.election

    def take_due_chunks(self, now: float) -> range:
        """The parts to send now; they count as sent."""
        if now >= self.next_retry():
            # A follower that lost what it had wants less than it once acknowledged.
            self._sent = self._acknowledged = self._wanted
        first, self._sent = (
            self._sent,
            min(self.chunk_count, self._acknowledged + MAX_CHUNKS_IN_FLIGHT),
        )
        if first < self._sent:
            self._sent_at = now
        return range(first, max(first, self._sent))

    def next_retry(self) -> float:
        """When `due` has something new even if nothing is acknowledged."""
        return self._sent_at + self._timing.chunk_retry_interval

    def handle_ack(self, number: int, now: float) -> None:
        """The follower wants part `number` next."""
        if number > self.chunk_count:
            return
        self._wanted = number
        if number > self._acknowledged:
            self._acknowledged = number
            self._sent = max(self._sent, number)
            self._moved = self._sent_at = now


@dataclass(frozen=True, slots=True)
class ChunkAction:
    """What to do with a part: `first` begins a snapshot anew, `store` keeps it, `last` ends it.

    `acknowledge` is the next part wanted, or None: the last one waits for `installed`.
    """

    first: bool = False
    store: bool = False
    last: bool = False
    acknowledge: int | None = None


class SnapshotReceiver:
    """The snapshot that this follower is receiving, if any."""

    def __init__(self) -> None:
        self._from: tuple[str, int, int] | None = None
        self._wanted = 0
        self._installing = False
        self._installed: tuple[str, int, int] | None = None

    def is_busy(self, decided: int) -> bool:
        """Whether a snapshot is being installed, or coming in and ahead of what is decided here.

        One that is not was overtaken by appends, and its leader need not ever finish it.
        """
        return self._installing or (self._from is not None and self._from[2] > decided)

    def receive(self, sender: str, chunk: SnapshotChunk) -> ChunkAction:
        """Judge a part that came from the leader of its term."""
        transfer = (sender, chunk.term, chunk.index)
        if transfer == self._installed:
            return ChunkAction(acknowledge=self._wanted)
        if self._installing:
            return ChunkAction()
        first = transfer != self._from
        if first:
            if chunk.number != 0:
                return ChunkAction(acknowledge=0)
            self._from, self._wanted = transfer, 0
        if chunk.number != self._wanted:
            return ChunkAction(acknowledge=self._wanted)
        self._wanted += 1
        self._installing = chunk.final
        acknowledge = None if chunk.final else self._wanted
        return ChunkAction(first, store=True, last=chunk.final, acknowledge=acknowledge)

    def mark_installed(self) -> int:
        """The last part's snapshot is in use, or is not needed; returns what to acknowledge."""
        self._installed, self._from, self._installing = self._from, None, False
        return self._wanted

    def abort(self) -> None:
        """What came is damaged: it is wanted from the beginning again."""
        self._from, self._installing = None, False


@dataclass(frozen=True, slots=True)
class PendingTransfer:
    """Leadership is on its way to a voter; given up at `until`."""

    to: str
    deadline: float


def quorum(voters: Voters) -> int:
    """A majority of all configured voters, alive or not."""
    return len(voters) // 2 + 1


class LeaderState:
    """One node's leadership of one term; it ends with the object.

    `first_index` is the term's first entry: only once it is decided does the leader know what was
    decided before it, so before that it answers no read and changes no voters.
    """

    def __init__(
        self, node: str, term: int, tail: MemoryLog, out: Outbox, timing: Timing, now: float
    ) -> None:
        self.node, self.term = node, term
        self.first_index = tail.last_index + 1
        self.peers: dict[str, Progress] = {}
        self.pending_transfer: PendingTransfer | None = None
        self.next_heartbeat = now + timing.heartbeat
        self._tail, self._out, self._timing = tail, out, timing
        self._reads = ReadIndexQueue()
        self._round = 0
        self.track_new_voters(now)

    @property
    def has_committed_in_term(self) -> bool:
        """Whether an entry of this term is decided."""
        return self._tail.commit >= self.first_index

    def track_new_voters(self, now: float) -> None:
        """Follow a change of voters: replicate to every one of them from now on.

        One that was removed is served until its removal is decided, so that it may learn of it.
        """
        for voter in self._tail.voters:
            if voter != self.node and voter not in self.peers:
                self.peers[voter] = Progress(self._tail.last_index + 1, now)

    def drop_removed_voters(self) -> None:
        """Forget those whose removal is decided."""
        for peer in [peer for peer in self.peers if peer not in self._tail.voters]:
            del self.peers[peer]

    # Replication.

    def replicate(self) -> None:
        """Send every follower what it lacks, as far as it may be sent."""
        for peer in self.peers:
            self._replicate_to(peer)

    def _replicate_to(self, peer: str) -> None:
        progress = self.peers[peer]
        while progress.can_send and progress.next <= self._tail.last_index:
            if not self._append_to(peer, progress):
                return

    def _append_to(self, peer: str, progress: Progress) -> bool:
        """Send the next entries, even none; False when it needs a snapshot instead."""
        prev_term = self._tail.term_at(progress.next - 1)
        if prev_term is None:
            self._send_snapshot(peer, progress)
            return False
        entries = self._tail.next_batch(progress.next - 1)
        self._say(peer, progress.next - 1, prev_term, entries)
        if entries:
            progress.record_sent(entries[-1].index)
        else:
            progress.probe_sent = True
        return True

    def _send_snapshot(self, peer: str, progress: Progress) -> None:
        progress.become_snapshot()
        self._out.request_snapshot(peer)

    def _say(
        self, peer: str, prev_index: int, prev_term: int, entries: tuple[Entry, ...] = ()
    ) -> None:
        message = Append(self.term, prev_index, prev_term, self._tail.commit, self._round, entries)
        self._out.send(peer, message)

    def broadcast_heartbeat(self, now: float) -> None:
        """Let every follower hear of us; this also finds what was lost."""
        self.next_heartbeat = now + self._timing.heartbeat
        self._round += 1
        for peer, progress in self.peers.items():
            untried = progress.state == "probe" and progress.can_send
            if not untried or not self._append_to(peer, progress):
                self._ping(peer, progress)
        self._begin_reads()

    def _ping(self, peer: str, progress: Progress) -> None:
        """Ask whether it agrees where its next entries begin, without sending them once more."""
        prev_term = self._tail.term_at(progress.next - 1)
        if progress.state != "snapshot" and prev_term is not None:
            self._say(peer, progress.next - 1, prev_term)
            return
        if progress.state != "snapshot":
            # It was silent, or slow, while what it needs next was forgotten.
            self._send_snapshot(peer, progress)
        # Nothing is known to agree here; the beginning of all logs always does.
        self._say(peer, 0, 0)

    def broadcast_commit(self) -> None:
        """Tell those who have everything how much of it is decided."""
        for peer, progress in self.peers.items():
            if progress.state == "replicate" and progress.next > self._tail.last_index:
                self._ping(peer, progress)

    # Answers.

    def handle_append_reply(self, peer: str, reply: AppendReply, now: float) -> None:
        """Take a follower's answer of this term."""
        progress = self.peers.get(peer)
        if progress is None or reply.round < progress.min_round:
            return
        progress.last_contact = now
        progress.round = max(progress.round, reply.round)
        if reply.accepted:
            progress.handle_accept(reply.prev_index, reply.index, self._round)
        else:
            agreement, _ = self._tail.find_conflict_by_term(reply.index, reply.hint_term)
            if progress.has_lost_entries(reply.prev_index, reply.round):
                self._round += 1
                after = min(agreement, reply.prev_index - 1) + 1
                self.peers[peer] = Progress(after, now, min_round=self._round)
            else:
                progress.handle_reject(reply.prev_index, agreement)
        self._settle_reads()
        self.maybe_start_read_round()
        self._hand_over_when_level()
        self._replicate_to(peer)

    def report_snapshot(self, peer: str, index: int | None) -> None:
        """A follower has the snapshot up to an index, or (None) its transfer failed."""
        progress = self.peers.get(peer)
        if progress is None or progress.state != "snapshot":
            return
        progress.update_match(index or 0, self._round)
        progress.become_probe(progress.match + 1)
        if index is not None:
            self._replicate_to(peer)

    def quorum_match_index(self, durable: int) -> int:
        """The newest entry that a majority of the voters has durably."""
        return self._reached(durable, lambda follower: follower.match)

    def is_quorum_active(self, now: float) -> bool:
        """Whether most voters, we among them, were heard of within the leader's patience."""
        heard = self._reached(now, lambda follower: follower.last_contact)
        return heard >= now - self._timing.leader_timeout

    def _reached(self, ours: N, theirs: Callable[[Progress], N]) -> N:
        """What a majority of the voters has reached, each by its own count."""
        voters = self._tail.voters
        counts = [ours if each == self.node else theirs(self.peers[each]) for each in voters]
        return sorted(counts, reverse=True)[quorum(voters) - 1]

    # Reads.

    def read_index(self, token: int) -> None:
        """Have a read proven; the answer is in a later `Ready`."""
        self._reads.add(token)
        self.maybe_start_read_round()

    def maybe_start_read_round(self) -> None:
        """Begin a round for the reads that wait, unless one is on its way or it is too early."""
        if self.has_committed_in_term and self._reads.needs_round:
            self._round += 1
            for peer, progress in self.peers.items():
                self._ping(peer, progress)
            self._begin_reads()

    def fail_pending_reads(self) -> None:
        """Leadership ends: no read can be proven any more."""
        for read in self._reads.fail_all():
            self._out.add_read_state(read)

    def _begin_reads(self) -> None:
        if self.has_committed_in_term and self._reads.needs_round:
            self._reads.start_round(self._round, self._tail.commit)
        self._settle_reads()

    def _settle_reads(self) -> None:
        if self._reads.in_flight:
            answered = self._reached(self._round, lambda follower: follower.round)
            for read in self._reads.confirm(answered):
                self._out.add_read_state(read)

    # Handing over.

    def transfer_leadership(self, to: str, now: float) -> None:
        """Give leadership to a voter: no proposals until it campaigns, or we give it up."""
        self.pending_transfer = PendingTransfer(to, now + self._timing.election)
        self._hand_over_when_level()

    def _hand_over_when_level(self) -> None:
        if self.pending_transfer is None:
            return
        progress = self.peers.get(self.pending_transfer.to)
        if progress is not None and progress.match == self._tail.last_index:
            self._out.send(self.pending_transfer.to, TimeoutNow(self.term))

    def choose_successor(self) -> str:
        """The other voter with most of the log; the smallest id among equals. There must be one."""
        others = [voter for voter in self._tail.voters if voter != self.node]
        return max(others, key=lambda peer: self.peers[peer].match)
