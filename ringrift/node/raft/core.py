"""Raft as a pure machine (Ongaro's thesis): messages, time and confirmations in, a `Ready` out.

Nothing here knows a disk, a socket, a clock or what a command means. Whoever drives `Raft` hands it
(sender, message, now), takes `ready()`, does what it says in the order it says, and calls `synced`
when a write is durable.

    follower ──silence──▶ pre_candidate ──majority would──▶ candidate ──majority did──▶ leader
       ▲                       │  ▲                            │                          │
       │                       └──┘ silence                    │ silence: pre_candidate   │
       └──── a leader of this term, a higher term, or (leader) no majority heard, a stalled disk

Thesis: chapter 3 (the algorithm), 4.2 (voters change one at a time, the newest entry that names
them counts), 9.6 (pre-vote), 6.2 (a leader steps down when it hears no majority), 4.2.3 (a voter
that hears a leader refuses to depose it), 3.10 (handing over).
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple

from ringrift.node.raft.leader import LeaderState, quorum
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
"""Most entries a leader's log may be ahead of what is decided."""
MAX_APPLY_ENTRIES = 256
"""Most entries handed out for applying at once."""


class ProposalDroppedError(Exception):
    """This node may not decide now."""


class ChangeRefusedError(Exception):
    """A change of voters, or a handover, that may not happen now; one sentence that says why."""


class Proposal(NamedTuple):
    """A proposal: an entry without its place in the log."""

    at_ms: int
    session: int
    seq: int
    command: bytes


@dataclass(frozen=True, slots=True)
class InitialState:
    """What a node knows when it starts: all of it is durable. `blank` is a new leader's command."""

    hard_state: HardState
    origin: SnapshotMetadata
    entries: Sequence[Entry]
    noop_command: bytes


class Raft:
    """One voter (or one that hopes to be named). `now` never goes back between calls."""

    def __init__(
        self, node: str, timing: Timing, rng: random.Random, start: InitialState, now: float
    ) -> None:
        self.node = node
        self.term = start.hard_state.term
        self.voted_for = start.hard_state.voted_for
        self.role: Role = "follower"
        self.leader: str | None = None
        self.log = MemoryLog(start.origin, start.entries)
        self.leader_state: LeaderState | None = None
        self._blank = start.noop_command
        self._timing, self._rng = timing, rng
        self._out = Outbox(self.log.last_index)
        self._votes: dict[str, bool] = {}
        # Who starts cannot know whether a leader is about, so it first behaves as if.
        self.last_leader_contact = now
        self._deadline = self._draw(now)
        if self.log.voters == (node,):
            # It is its own majority: what it has durably is decided, and it need not wait.
            self.log.commit_to(self.log.last_index)
            self._deadline = now

    @property
    def next_tick(self) -> float:
        """When `tick` has something to do at the latest."""
        return self._deadline if self.leader_state is None else self.leader_state.next_heartbeat

    @property
    def durable_index(self) -> int:
        """Our log up to here is on disk."""
        return self._out.durable

    @property
    def proposal_capacity(self) -> int:
        """How many more entries a leader may have undecided."""
        return MAX_UNCOMMITTED_ENTRIES - (self.log.last_index - self.log.commit)

    @property
    def can_propose(self) -> bool:
        """Whether this node leads, and is not about to hand over."""
        return self.leader_state is not None and self.leader_state.pending_transfer is None

    @property
    def is_caught_up_leader(self) -> bool:
        """Whether this node leads and has handed out all that was decided before its term."""
        return self.leader_state is not None and self.log.applied >= self.leader_state.first_index

    # What is put in.

    def receive(self, sender: str, message: RaftMessage, now: float) -> None:
        """Take a message of an authenticated node of this cluster."""
        if isinstance(message, RequestVote):
            self._on_request_vote(sender, message, now)
            return
        granted_pre_vote = isinstance(message, VoteReply) and message.pre and message.granted
        if message.term > self.term and not granted_pre_vote:
            self._follow(message.term, None, now)
        if message.term < self.term:
            self._on_stale(sender, message)
            return
        match message:
            case VoteReply():
                self._on_vote_reply(sender, message, now)
            case Append():
                self._hear(sender, now)
                self._on_append(sender, message)
            case AppendReply():
                if self.leader_state is not None:
                    self.leader_state.handle_append_reply(sender, message, now)
                    self._decide(now)
            case SnapshotChunk():
                self._hear(sender, now)
                self._out.add_snapshot_message(sender, message)
            case SnapshotAck():
                if self.leader_state is not None:
                    self._out.add_snapshot_message(sender, message)
            case TimeoutNow():
                if self.role == "follower" and self.log.can_campaign(self.node):
                    self._campaign(now, forced=True)

    def tick(self, now: float) -> None:
        """Let time pass; call it at `next_tick`, and as often as you like."""
        if now < self.next_tick:
            return
        leading = self.leader_state
        if leading is None:
            self._deadline = self._draw(now)
            if self.log.can_campaign(self.node) and not self._disk_is_stalled(now):
                self._pre_campaign(now)
        elif not leading.is_quorum_active(now) or self._disk_is_stalled(now):
            self._follow(self.term, None, now)
        else:
            if leading.pending_transfer is not None and now >= leading.pending_transfer.deadline:
                leading.pending_transfer = None
            leading.broadcast_heartbeat(now)

    def propose(self, drafts: Sequence[Proposal]) -> int:
        """Append proposals, at most `room`; returns the index of the first.

        Whether each is decided, `apply` tells. Raises NotLeadingError when this node does not lead
        or hands over; nothing was appended then.
        """
        if self.leader_state is None or self.leader_state.pending_transfer is not None:
            raise ProposalDroppedError
        assert len(drafts) <= self.proposal_capacity, (len(drafts), self.proposal_capacity)
        first = self.log.last_index + 1
        self._append([Entry(first + i, self.term, *draft) for i, draft in enumerate(drafts)])
        self.leader_state.replicate()
        return first

    def change_voters(self, voters: Voters, draft: Proposal, now: float) -> int:
        """Append an entry that names the voters from now on; returns its index.

        Raises NotLeadingError, or ChangeRefusedError: one at a time, one node at a time, and not
        before this leader has decided an entry of its term.
        """
        leading = self.leader_state
        if leading is None or leading.pending_transfer is not None:
            raise ProposalDroppedError
        if not leading.has_committed_in_term:
            raise ChangeRefusedError("The leader is new and has decided nothing yet; try again.")
        if self.log.voters_index > self.log.commit:
            raise ChangeRefusedError("An earlier change of voters is still undecided; try again.")
        if tuple(sorted(set(voters))) != voters or not 1 <= len(voters) <= MAX_VOTERS:
            raise ChangeRefusedError(f"A cluster has 1 to {MAX_VOTERS} distinct voters.")
        if len(set(voters) ^ set(self.log.voters)) != 1:
            raise ChangeRefusedError("Exactly one voter is added or removed at a time.")
        index = self.log.last_index + 1
        self._append([Entry(index, self.term, *draft, voters=voters)])
        leading.track_new_voters(now)
        leading.replicate()
        return index

    def read_index(self, token: int) -> None:
        """Ask for a linearizable read; a later `Ready` answers. Raises NotLeadingError."""
        if self.leader_state is None:
            raise ProposalDroppedError
        self.leader_state.read_index(token)

    def transfer_leadership(self, to: str, now: float) -> None:
        """Give leadership to another voter, soon. Raises NotLeadingError, ChangeRefusedError."""
        if self.leader_state is None:
            raise ProposalDroppedError
        if to == self.node or to not in self.log.voters:
            raise ChangeRefusedError(f"{to} is not another voter; leadership goes to a voter.")
        self.leader_state.transfer_leadership(to, now)

    def mark_durable(self, number: int, now: float) -> None:
        """All writes of the `Ready`s up to that number are durable."""
        self._out.mark_durable(number)
        if self.role == "candidate" and self._out.hard_state_is_durable:
            self._on_vote_reply(self.node, VoteReply(self.term, True), now)
        self._decide(now)

    def restore(self, origin: SnapshotMetadata) -> bool:
        """A snapshot from the leader is durable here; whether it takes the place of the log.

        When it does, the driver takes its state from it, before it applies anything more. When not,
        the log has all that the snapshot has, and goes on.
        """
        if origin.index <= self.log.commit:
            return False
        if self.log.term_at(origin.index) == origin.term:
            self.log.commit_to(origin.index)
            return False
        self.log.reset(origin)
        self._out.reset(origin)
        return True

    def acknowledge_chunk(self, sender: str, sent: SnapshotChunk, number: int) -> None:
        """Tell who sent a part that all below `number` are here, if it leads still.

        Another leader's snapshot of the same entry may be cut into other parts.
        """
        if self.leader == sender and self.leader_state is None and self.term == sent.term:
            self._out.send(sender, SnapshotAck(self.term, sent.index, number))

    def report_snapshot(self, peer: str, index: int | None, now: float) -> None:
        """A follower has installed our snapshot up to an index, or (None) its transfer failed."""
        if self.leader_state is not None:
            self.leader_state.report_snapshot(peer, index)
            self._decide(now)

    def compact(self, through: int) -> None:
        """Forget applied entries up to an index that a durable snapshot holds."""
        self.log.compact(through)

    # What comes out.

    def ready(self, now: float) -> Ready | None:
        """All there is to do since the last call; None when there is nothing."""
        tail = self.log
        apply: tuple[Entry, ...] = ()
        if tail.commit > tail.applied:
            through = min(tail.commit, self._out.durable, tail.applied + MAX_APPLY_ENTRIES)
            if through > tail.applied:
                apply = tail.entries_between(tail.applied, through)
                tail.applied = through
        return self._out.take_ready(apply, tail.last_index, now)

    # Terms and elections.

    def _on_stale(self, sender: str, message: RaftMessage) -> None:
        """Let a leader of an earlier term know that it is none."""
        if isinstance(message, Append):
            prev_index, round_number = message.prev_index, message.round
            refusal = AppendReply(self.term, False, prev_index, round_number, 0)
            self._out.send(sender, refusal)

    def _draw(self, now: float) -> float:
        return now + self._timing.election * (1.0 + self._rng.random())

    def _disk_is_stalled(self, now: float) -> bool:
        """Whether others had better lead; a sole voter can only wait for its disk."""
        others = self.log.voters != (self.node,)
        return others and self._out.is_stalled(now, self._timing.leader_timeout)

    def _follow(self, term: int, leader: str | None, now: float) -> None:
        if term > self.term:
            self.term, self.voted_for = term, None
            self._out.set_hard_state(HardState(term, None))
        if self.leader_state is not None:
            self.leader_state.fail_pending_reads()
            self.leader_state = None
        self.role, self.leader = "follower", leader
        self._deadline = self._draw(now)

    def _hear(self, leader: str, now: float) -> None:
        """A leader of this term is about."""
        assert self.role != "leader", f"{leader} leads term {self.term}, as {self.node} does"
        if self.role != "follower" or self.leader != leader:
            self._follow(self.term, leader, now)
        self.last_leader_contact = now
        self._deadline = self._draw(now)

    def _pre_campaign(self, now: float) -> None:
        self.role, self.leader = "pre_candidate", None
        self._votes = {}
        self._ask_for_votes(self.term + 1, pre=True)
        self._on_vote_reply(self.node, VoteReply(self.term + 1, True, pre=True), now)

    def _campaign(self, now: float, *, forced: bool = False) -> None:
        self.role, self.leader = "candidate", None
        self.term, self.voted_for = self.term + 1, self.node
        self._out.set_hard_state(HardState(self.term, self.node))
        self._votes = {}
        self._deadline = self._draw(now)
        self._ask_for_votes(self.term, forced=forced)

    def _ask_for_votes(self, term: int, *, pre: bool = False, forced: bool = False) -> None:
        ask = RequestVote(term, self.log.last_index, self.log.last_term, pre, forced)
        for voter in self.log.voters:
            if voter != self.node:
                self._out.send(voter, ask)

    def _on_request_vote(self, sender: str, ask: RequestVote, now: float) -> None:
        hears = (
            self.leader_state is not None or now - self.last_leader_contact < self._timing.election
        )
        loyal = hears and not ask.forced
        log_is_new = (ask.last_term, ask.last_index) >= (self.log.last_term, self.log.last_index)
        if ask.pre:
            granted = ask.term > self.term and log_is_new and not loyal
            reply = VoteReply(ask.term if granted else self.term, granted, pre=True)
            self._out.send(sender, reply)
            return
        if ask.term > self.term and not loyal:
            self._follow(ask.term, None, now)
        free = self.voted_for in (None, sender)
        granted = ask.term == self.term and free and log_is_new
        if granted and self.voted_for is None:
            self.voted_for = sender
            self._out.set_hard_state(HardState(self.term, sender))
        # A late copy of the request that elected our leader is no reason to forget who leads.
        if granted and self.leader is None:
            self._follow(self.term, None, now)
        self._out.send(sender, VoteReply(self.term, granted))

    def _on_vote_reply(self, sender: str, reply: VoteReply, now: float) -> None:
        asking: Role = "pre_candidate" if reply.pre else "candidate"
        asked_term = self.term + 1 if reply.pre and reply.granted else self.term
        if self.role != asking or reply.term != asked_term:
            return
        self._votes[sender] = reply.granted
        voters = self.log.voters
        if sum(self._votes.get(voter, False) for voter in voters) < quorum(voters):
            return
        if reply.pre:
            self._campaign(now)
        else:
            self._lead(now)

    def _lead(self, now: float) -> None:
        self.role, self.leader = "leader", self.node
        self.leader_state = LeaderState(
            self.node, self.term, self.log, self._out, self._timing, now
        )
        blank = Proposal(self.log.last_at_ms, NO_SESSION, 0, self._blank)
        self._append([Entry(self.log.last_index + 1, self.term, *blank)])
        self.leader_state.broadcast_heartbeat(now)
        self._decide(now)

    # The log.

    def _append(self, entries: Sequence[Entry]) -> None:
        self.log.append(entries)
        self._out.append(entries)

    def _on_append(self, sender: str, append: Append) -> None:
        tail = self.log
        last = append.prev_index + len(append.entries)
        # What lies before our log is decided, so it agrees with every leader's.
        known = tail.origin.index - append.prev_index
        if known <= 0 and tail.term_at(append.prev_index) != append.prev_term:
            index, term = tail.find_conflict_by_term(append.prev_index, append.prev_term)
            refusal = AppendReply(self.term, False, append.prev_index, append.round, index, term)
            self._out.send(sender, refusal)
            return
        fresh = self._take_entries(append.entries[max(known, 0) :])
        tail.commit_to(min(append.commit, last))
        if fresh:
            reply = AppendReply(self.term, True, append.prev_index, append.round, last)
            self._out.send_when_durable(sender, reply)
        else:
            durable = min(last, self._out.durable)
            reply = AppendReply(self.term, True, append.prev_index, append.round, durable)
            self._out.send(sender, reply)

    def _take_entries(self, entries: Sequence[Entry]) -> bool:
        """Append what is new of a leader's entries, over what differs; whether anything was."""
        tail = self.log
        for place, entry in enumerate(entries):
            here = tail.term_at(entry.index)
            if here == entry.term:
                continue
            if here is not None:
                tail.truncate(entry.index - 1)
                self._out.truncate(entry.index - 1)
            self._append(entries[place:])
            return True
        return False

    def _decide(self, now: float) -> None:
        """Count what the majority has; tell and obey what that decides."""
        leading = self.leader_state
        if leading is None or self.log.commit == self.log.last_index:
            return
        index = leading.quorum_match_index(self._out.durable)
        # Only an entry of its own term tells a leader what is decided (thesis, figure 3.7).
        if index < leading.first_index or not self.log.commit_to(index):
            return
        leading.broadcast_commit()
        if self.log.voters_index > index:
            return
        if self.node not in self.log.voters:
            self._out.send(leading.choose_successor(), TimeoutNow(self.term))
            self._follow(self.term, None, now)
            return
        leading.drop_removed_voters()
        leading.maybe_start_read_round()
