"""The Raft algorithm as a state machine without I/O, following Ongaro's thesis.

This module has no access to disks, sockets or clocks, and treats commands as opaque. The driver
passes in messages and the time, executes each batch from `ready()` in order, and calls
`mark_durable` once a write is on disk.

    follower ──timeout──▶ pre_candidate ──pre-vote quorum──▶ candidate ──vote quorum──▶ leader

A pre-candidate or candidate that times out starts another pre-vote. A node becomes a follower when
it sees a higher term or a leader of its own term. A leader also steps down if it loses contact with
a quorum or its disk stalls.

Thesis references: chapter 3 (basic algorithm), 3.10 (leadership transfer), 4.2 (single-server
membership changes, effective on append), 4.2.3 (leader stickiness), 6.2 (check quorum) and 9.6
(pre-vote).
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ringrift.base.quorum import count_quorum
from ringrift.node.raft.leader import LeaderState
from ringrift.node.raft.ready import HardState, MemoryLog, Outbox, Ready, SnapshotMetadata
from ringrift.node.raft.timing import Timing
from ringrift.wire.raft import (
    MAX_VOTERS,
    NO_SESSION,
    Append,
    AppendReply,
    Entry,
    RaftMessage,
    RequestVote,
    SnapshotAck,
    SnapshotChunk,
    TimeoutNow,
    VoteReply,
    Voters,
)

Role = Literal["follower", "pre_candidate", "candidate", "leader"]

MAX_UNCOMMITTED_ENTRIES = 4_096
"""Maximum number of uncommitted entries in a leader's log."""
MAX_APPLY_ENTRIES = 256
"""Maximum number of entries to apply per `Ready`."""


class ProposalDroppedError(Exception):
    """The request was dropped because this node is not the leader or is transferring leadership."""


class ChangeRefusedError(Exception):
    """A membership change or leadership transfer is not allowed. The message gives the reason."""


class Proposal(NamedTuple):
    """The contents of an entry that has no index or term yet."""

    at_ms: int
    session: int
    seq: int
    command: bytes


@dataclass(frozen=True, slots=True)
class InitialState:
    """The durable state that a node starts from. A new leader appends `noop_command` first."""

    hard_state: HardState
    origin: SnapshotMetadata
    entries: Sequence[Entry]
    noop_command: bytes


class Raft:
    """The Raft state machine of a current or prospective voter. `now` must be monotonic."""

    def __init__(
        self, node: str, timing: Timing, rng: random.Random, initial: InitialState, now: float
    ) -> None:
        self.node = node
        self.term = initial.hard_state.term
        self.voted_for = initial.hard_state.voted_for
        self.role: Role = "follower"
        self.leader: str | None = None
        self.log = MemoryLog(initial.origin, initial.entries)
        self.leader_state: LeaderState | None = None
        self._noop_command = initial.noop_command
        self._timing, self._rng = timing, rng
        self._outbox = Outbox(self.log.last_index)
        self._votes: dict[str, bool] = {}
        # A starting node cannot know whether there is a leader, so it assumes there is one.
        self.last_leader_contact = now
        self._election_deadline = self._next_election_deadline(now)
        if self.log.voters == (node,):
            # A single voter is its own quorum: its durable entries are committed, and it can
            # campaign immediately.
            self.log.commit_to(self.log.last_index)
            self._election_deadline = now

    @property
    def next_tick(self) -> float:
        """The time by which `tick` must next be called."""
        return (
            self._election_deadline
            if self.leader_state is None
            else self.leader_state.next_heartbeat
        )

    @property
    def durable_index(self) -> int:
        """The highest local log index that is on disk."""
        return self._outbox.durable

    @property
    def proposal_capacity(self) -> int:
        """Number of proposals that fit before the limit on uncommitted entries is reached."""
        return MAX_UNCOMMITTED_ENTRIES - (self.log.last_index - self.log.commit)

    @property
    def can_propose(self) -> bool:
        """Whether this node is the leader and is not transferring leadership."""
        return self.leader_state is not None and self.leader_state.pending_transfer is None

    @property
    def is_caught_up_leader(self) -> bool:
        """Whether this node is the leader and has applied all entries from earlier terms."""
        return self.leader_state is not None and self.log.applied >= self.leader_state.first_index

    # Inputs.

    def receive(self, sender: str, message: RaftMessage, now: float) -> None:
        """Process a message from an authenticated member of this cluster."""
        if isinstance(message, RequestVote):
            self._on_request_vote(sender, message, now)
            return
        granted_pre_vote = isinstance(message, VoteReply) and message.pre and message.granted
        if message.term > self.term and not granted_pre_vote:
            self._become_follower(message.term, None, now)
        if message.term < self.term:
            self._on_stale_message(sender, message)
            return
        match message:
            case VoteReply():
                self._on_vote_reply(sender, message, now)
            case Append():
                self._record_leader_contact(sender, now)
                self._on_append(sender, message)
            case AppendReply():
                if self.leader_state is not None:
                    self.leader_state.handle_append_reply(sender, message, now)
                    self._advance_commit(now)
            case SnapshotChunk():
                self._record_leader_contact(sender, now)
                self._outbox.add_snapshot_message(sender, message)
            case SnapshotAck():
                if self.leader_state is not None:
                    self._outbox.add_snapshot_message(sender, message)
            case TimeoutNow():
                if self.role == "follower" and self.log.can_campaign(self.node):
                    self._campaign(now, forced=True)

    def tick(self, now: float) -> None:
        """Run the election and heartbeat timers. Calls before `next_tick` have no effect."""
        if now < self.next_tick:
            return
        leader_state = self.leader_state
        if leader_state is None:
            self._election_deadline = self._next_election_deadline(now)
            if self.log.can_campaign(self.node) and not self._is_disk_stalled(now):
                self._pre_campaign(now)
        elif not leader_state.is_quorum_active(now) or self._is_disk_stalled(now):
            self._become_follower(self.term, None, now)
        else:
            if (
                leader_state.pending_transfer is not None
                and now >= leader_state.pending_transfer.deadline
            ):
                leader_state.pending_transfer = None
            leader_state.broadcast_heartbeat(now)

    def propose(self, proposals: Sequence[Proposal]) -> int:
        """Append up to `proposal_capacity` proposals and return the index of the first.

        Entries appear in `Ready.apply` if they commit.

        Raises:
            ProposalDroppedError: This node is not the leader or is transferring leadership. Nothing
                was appended.
        """
        if self.leader_state is None or self.leader_state.pending_transfer is not None:
            raise ProposalDroppedError
        assert len(proposals) <= self.proposal_capacity, (len(proposals), self.proposal_capacity)
        first = self.log.last_index + 1
        self._append(
            [Entry(first + i, self.term, *proposal) for i, proposal in enumerate(proposals)]
        )
        self.leader_state.replicate()
        return first

    def change_voters(self, voters: Voters, proposal: Proposal, now: float) -> int:
        """Append a configuration entry, effective immediately, and return its index.

        Raises:
            ProposalDroppedError: This node is not the leader or is transferring leadership.
            ChangeRefusedError: Another change is uncommitted, the sets do not differ by exactly one
                voter, or the leader has not yet committed an entry in its term.
        """
        leader_state = self.leader_state
        if leader_state is None or leader_state.pending_transfer is not None:
            raise ProposalDroppedError
        if not leader_state.has_committed_in_term:
            raise ChangeRefusedError("The new leader has not committed an entry yet; try again.")
        if self.log.voters_index > self.log.commit:
            raise ChangeRefusedError("A previous voter change is still uncommitted; try again.")
        if tuple(sorted(set(voters))) != voters or not 1 <= len(voters) <= MAX_VOTERS:
            raise ChangeRefusedError(f"A cluster must have 1 to {MAX_VOTERS} distinct voters.")
        if len(set(voters) ^ set(self.log.voters)) != 1:
            raise ChangeRefusedError("A change must add or remove exactly one voter.")
        index = self.log.last_index + 1
        self._append([Entry(index, self.term, *proposal, voters=voters)])
        leader_state.track_new_voters(now)
        leader_state.replicate()
        return index

    def read_index(self, token: int) -> None:
        """Request a linearizable read, answered in a later `Ready`. Raises ProposalDroppedError."""
        if self.leader_state is None:
            raise ProposalDroppedError
        self.leader_state.read_index(token)

    def transfer_leadership(self, to: str, now: float) -> None:
        """Start a leadership transfer. Raises ProposalDroppedError or ChangeRefusedError."""
        if self.leader_state is None:
            raise ProposalDroppedError
        if to == self.node or to not in self.log.voters:
            raise ChangeRefusedError(
                f"Cannot transfer leadership to {to}: it is not another voter."
            )
        self.leader_state.transfer_leadership(to, now)

    def mark_durable(self, number: int, now: float) -> None:
        """Record that the writes of all `Ready` batches up to `number` are durable."""
        self._outbox.mark_durable(number)
        if self.role == "candidate" and self._outbox.hard_state_is_durable:
            self._on_vote_reply(self.node, VoteReply(self.term, True), now)
        self._advance_commit(now)

    def restore(self, origin: SnapshotMetadata) -> bool:
        """Restore from a leader's snapshot that is already durable on this node.

        Returns:
            True if the snapshot replaces the log; the driver must then load it before applying more
                entries. False if the log already covers the snapshot.
        """
        if origin.index <= self.log.commit:
            return False
        if self.log.term_at(origin.index) == origin.term:
            self.log.commit_to(origin.index)
            return False
        self.log.reset(origin)
        self._outbox.reset(origin)
        return True

    def acknowledge_chunk(self, sender: str, chunk: SnapshotChunk, number: int) -> None:
        """Acknowledge all snapshot chunks below `number`, if the sender is still the leader.

        Another leader may split a snapshot of the same index into different chunks.
        """
        if self.leader == sender and self.leader_state is None and self.term == chunk.term:
            self._outbox.send(sender, SnapshotAck(self.term, chunk.index, number))

    def report_snapshot(self, peer: str, index: int | None, now: float) -> None:
        """Record that a follower installed the snapshot at `index`. None indicates a failure."""
        if self.leader_state is not None:
            self.leader_state.report_snapshot(peer, index)
            self._advance_commit(now)

    def compact(self, through: int) -> None:
        """Discard applied entries up to `through`, which a durable snapshot must cover."""
        self.log.compact(through)

    # Outputs.

    def ready(self, now: float) -> Ready | None:
        """Return the next batch of writes, messages and committed entries, or None if idle."""
        log = self.log
        apply: tuple[Entry, ...] = ()
        if log.commit > log.applied:
            through = min(log.commit, self._outbox.durable, log.applied + MAX_APPLY_ENTRIES)
            if through > log.applied:
                apply = log.entries_between(log.applied, through)
                log.applied = through
        return self._outbox.take_ready(apply, log.last_index, now)

    # Terms and elections.

    def _on_stale_message(self, sender: str, message: RaftMessage) -> None:
        """Reject an append from an older term, so that its sender steps down."""
        if isinstance(message, Append):
            prev_index, round_number = message.prev_index, message.round
            rejection = AppendReply(self.term, False, prev_index, round_number, 0)
            self._outbox.send(sender, rejection)

    def _next_election_deadline(self, now: float) -> float:
        return now + self._timing.election * (1.0 + self._rng.random())

    def _is_disk_stalled(self, now: float) -> bool:
        """Return whether a disk write has been pending too long for this node to be the leader.

        Always False in a single-voter cluster, because no other node could take over.
        """
        others = self.log.voters != (self.node,)
        return others and self._outbox.is_stalled(now, self._timing.leader_timeout)

    def _become_follower(self, term: int, leader: str | None, now: float) -> None:
        if term > self.term:
            self.term, self.voted_for = term, None
            self._outbox.set_hard_state(HardState(term, None))
        if self.leader_state is not None:
            self.leader_state.fail_pending_reads()
            self.leader_state = None
        self.role, self.leader = "follower", leader
        self._election_deadline = self._next_election_deadline(now)

    def _record_leader_contact(self, leader: str, now: float) -> None:
        """Record contact with the leader of the current term and reset the election timer."""
        assert self.role != "leader", f"{leader} and {self.node} both lead term {self.term}"
        if self.role != "follower" or self.leader != leader:
            self._become_follower(self.term, leader, now)
        self.last_leader_contact = now
        self._election_deadline = self._next_election_deadline(now)

    def _pre_campaign(self, now: float) -> None:
        self.role, self.leader = "pre_candidate", None
        self._votes = {}
        self._request_votes(self.term + 1, pre=True)
        self._on_vote_reply(self.node, VoteReply(self.term + 1, True, pre=True), now)

    def _campaign(self, now: float, *, forced: bool = False) -> None:
        self.role, self.leader = "candidate", None
        self.term, self.voted_for = self.term + 1, self.node
        self._outbox.set_hard_state(HardState(self.term, self.node))
        self._votes = {}
        self._election_deadline = self._next_election_deadline(now)
        self._request_votes(self.term, forced=forced)

    def _request_votes(self, term: int, *, pre: bool = False, forced: bool = False) -> None:
        request = RequestVote(term, self.log.last_index, self.log.last_term, pre, forced)
        for voter in self.log.voters:
            if voter != self.node:
                self._outbox.send(voter, request)

    def _on_request_vote(self, sender: str, request: RequestVote, now: float) -> None:
        leader_active = (
            self.leader_state is not None or now - self.last_leader_contact < self._timing.election
        )
        in_lease = leader_active and not request.forced
        up_to_date = (request.last_term, request.last_index) >= (
            self.log.last_term,
            self.log.last_index,
        )
        if request.pre:
            granted = request.term > self.term and up_to_date and not in_lease
            reply = VoteReply(request.term if granted else self.term, granted, pre=True)
            self._outbox.send(sender, reply)
            return
        if request.term > self.term and not in_lease:
            self._become_follower(request.term, None, now)
        can_vote = self.voted_for in (None, sender)
        granted = request.term == self.term and can_vote and up_to_date
        if granted and self.voted_for is None:
            self.voted_for = sender
            self._outbox.set_hard_state(HardState(self.term, sender))
        # A delayed duplicate of the current leader's vote request must not clear the leader.
        if granted and self.leader is None:
            self._become_follower(self.term, None, now)
        self._outbox.send(sender, VoteReply(self.term, granted))

    def _on_vote_reply(self, sender: str, reply: VoteReply, now: float) -> None:
        expected_role: Role = "pre_candidate" if reply.pre else "candidate"
        expected_term = self.term + 1 if reply.pre and reply.granted else self.term
        if self.role != expected_role or reply.term != expected_term:
            return
        self._votes[sender] = reply.granted
        voters = self.log.voters
        if sum(self._votes.get(voter, False) for voter in voters) < count_quorum(len(voters)):
            return
        if reply.pre:
            self._campaign(now)
        else:
            self._become_leader(now)

    def _become_leader(self, now: float) -> None:
        self.role, self.leader = "leader", self.node
        self.leader_state = LeaderState(
            self.node, self.term, self.log, self._outbox, self._timing, now
        )
        noop = Proposal(self.log.last_at_ms, NO_SESSION, 0, self._noop_command)
        self._append([Entry(self.log.last_index + 1, self.term, *noop)])
        self.leader_state.broadcast_heartbeat(now)
        self._advance_commit(now)

    # Log replication.

    def _append(self, entries: Sequence[Entry]) -> None:
        self.log.append(entries)
        self._outbox.append(entries)

    def _on_append(self, sender: str, append: Append) -> None:
        log = self.log
        last = append.prev_index + len(append.entries)
        # Compacted entries are committed, so they match every leader's log.
        compacted = log.origin.index - append.prev_index
        if compacted <= 0 and log.term_at(append.prev_index) != append.prev_term:
            index, term = log.find_conflict_by_term(append.prev_index, append.prev_term)
            rejection = AppendReply(self.term, False, append.prev_index, append.round, index, term)
            self._outbox.send(sender, rejection)
            return
        appended = self._merge_entries(append.entries[max(compacted, 0) :])
        log.commit_to(min(append.commit, last))
        if appended:
            reply = AppendReply(self.term, True, append.prev_index, append.round, last)
            self._outbox.send_when_durable(sender, reply)
        else:
            durable = min(last, self._outbox.durable)
            reply = AppendReply(self.term, True, append.prev_index, append.round, durable)
            self._outbox.send(sender, reply)

    def _merge_entries(self, entries: Sequence[Entry]) -> bool:
        """Append the leader's entries, overwriting conflicts. Return whether the log changed."""
        log = self.log
        for offset, entry in enumerate(entries):
            local_term = log.term_at(entry.index)
            if local_term == entry.term:
                continue
            if local_term is not None:
                log.truncate(entry.index - 1)
                self._outbox.truncate(entry.index - 1)
            self._append(entries[offset:])
            return True
        return False

    def _advance_commit(self, now: float) -> None:
        """Advance the commit index to the quorum's match index and finish any membership change."""
        leader_state = self.leader_state
        if leader_state is None or self.log.commit == self.log.last_index:
            return
        index = leader_state.quorum_match_index(self._outbox.durable)
        # A leader may count replicas only for entries of its own term (thesis, figure 3.7).
        if index < leader_state.first_index or not self.log.commit_to(index):
            return
        leader_state.broadcast_commit()
        if self.log.voters_index > index:
            return
        if self.node not in self.log.voters:
            self._outbox.send(leader_state.choose_successor(), TimeoutNow(self.term))
            self._become_follower(self.term, None, now)
            return
        leader_state.drop_removed_voters()
        leader_state.maybe_start_read_round()
