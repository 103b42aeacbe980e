"""Plausible bugs, each of which a rule of the simulator must find; `hunt.py` looks for the seeds.

A mutant is the function that takes the place of a production function while the mutant is alive.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from msgspec import structs
from mutation import MUTANTS, RARE, mutant

from ringrift.node.pipeline.expiry import ClaimKey, LeaseTable, TimeoutTracker
from ringrift.node.raft.core import ChangeRefusedError, Proposal, ProposalDroppedError, Raft
from ringrift.node.raft.leader import LeaderState, ReadIndexQueue, quorum
from ringrift.node.raft.log import Log
from ringrift.node.raft.ready import (
    Envelope,
    HardState,
    MemoryLog,
    Outbox,
    ReadState,
    SnapshotMetadata,
)
from ringrift.node.sim.disk import MemoryDisk
from ringrift.node.state import apply_work, queue, snapshot, state
from ringrift.node.state.charter import CachedResult, Session, Sessions
from ringrift.node.state.results import Done, Effect, Refused, SessionOpened
from ringrift.node.state.snapshot import Loader, TableCopies
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import AppendReply, Entry, RaftMessage, RequestVote, Voters

__all__ = ["MUTANTS", "RARE"]

_answered = LeaderState.handle_append_reply
_append = Raft._append
_begin = LeaseTable._begin
_cut = Outbox.truncate
_decide = Raft._decide
_decided = LeaderState.quorum_match_index
_end_claim = apply_work._end_claim
_fsync = MemoryDisk.fsync
_on_request_vote = Raft._on_request_vote
_restore = Raft.restore
_restored = ClusterState.from_snapshot
_truncate = MemoryLog.truncate
_vote = Outbox.set_hard_state


# Persistence.


@mutant("persistence", Outbox, "vote")
def vote_not_kept(out: Outbox, hard_state: HardState) -> None:
    """A vote is given, but only its term is written."""
    _vote(out, HardState(hard_state.term, None))


@mutant("persistence", Outbox, "vote")
def term_not_kept(out: Outbox, hard_state: HardState) -> None:
    """A term that is learned from others is not written."""
    if hard_state.voted_for is not None:
        _vote(out, hard_state)


@mutant("persistence", Outbox, "say")
def vote_told_before_sync(out: Outbox, to: str, message: RaftMessage) -> None:
    """A vote is told before it is durable."""
    out._next.send += (Envelope(to, message),)


@mutant("persistence", Outbox, "say_once_written")
def append_told_before_sync(out: Outbox, to: str, message: RaftMessage) -> None:
    """A follower acknowledges entries before its fsync."""
    out.send(to, message)


@mutant("persistence", LeaderState, "decided")
def own_entry_counted_before_sync(leading: LeaderState, durable: int) -> int:
    """A leader counts its own entries before its fsync."""
    return _decided(leading, leading._tail.last_index)


@mutant("persistence", Log, "sync")
def log_not_synced(log: Log) -> None:
    """The log is believed durable without an fsync."""
    log.synced_index = log.last_index


@mutant("persistence", MemoryDisk, "fsync")
def vote_file_not_synced(disk: MemoryDisk, name: str) -> None:
    """The vote file is renamed into place without an fsync of its contents."""
    if not name.startswith("vote"):
        _fsync(disk, name)


@mutant("persistence", MemoryDisk, "fsync_dir")
def directory_not_synced(disk: MemoryDisk) -> None:
    """Names of new and renamed files are never synced."""


# The log.


@mutant("log", Raft, "_take_entries")
def conflict_kept(raft: Raft, entries: Sequence[Entry]) -> bool:
    """Entries that differ from the leader's are kept, and only what lies beyond is appended."""
    beyond = [entry for entry in entries if entry.index > raft.log.last_index]
    if beyond and beyond[0].term >= raft.log.last_term:
        _append(raft, beyond)
    return bool(beyond)


@mutant("log", Outbox, "truncate")
def cut_entries_stay_durable(out: Outbox, after: int) -> None:
    """Entries that were cut off still count as durable."""
    marks, durable = [replace(mark) for mark in out._marks], out.durable
    _cut(out, after)
    out._marks, out.durable = deque(marks), durable


@mutant("log", Raft, "_on_request_vote")
def older_log_gets_vote(raft: Raft, sender: str, ask: RequestVote, now: float) -> None:
    """A vote is given whatever the candidate's log ends with."""
    _on_request_vote(raft, sender, structs.replace(ask, last_term=2**50), now)


@mutant("log", Raft, "_decide")
def older_term_counted(raft: Raft, now: float) -> None:
    """A leader decides entries of older terms by counting (thesis, figure 3.7)."""
    leading = raft.leader_state
    if leading is not None and raft.log.commit_to(leading.quorum_match_index(raft.durable_index)):
        leading.broadcast_commit()
    _decide(raft, now)


@mutant("log", LeaderState, "decided")
def quorum_of_the_living(leading: LeaderState, durable: int) -> int:
    """A majority of those heard of lately decides, not of all configured voters."""
    since = leading.next_heartbeat - leading._timing.heartbeat - leading._timing.election
    matches = sorted(
        (
            p.match
            for v, p in leading.peers.items()
            if p.last_contact >= since and v in leading._tail.voters
        ),
        reverse=True,
    )
    living = sorted((durable, *matches), reverse=True)
    return living[len(living) // 2]


@mutant("log", LeaderState, "decided")
def half_is_enough(leading: LeaderState, durable: int) -> int:
    """A leader decides with one voter less than a majority."""
    voters = leading._tail.voters
    matches = [durable if v == leading.node else leading.peers[v].match for v in voters]
    return sorted(matches, reverse=True)[max(0, quorum(voters) - 2)]


@mutant("log", LeaderState, "answered")
def refusal_counts(leading: LeaderState, peer: str, reply: AppendReply, now: float) -> None:
    """A refused append counts as if it had been taken."""
    _answered(leading, peer, structs.replace(reply, accepted=True), now)


# Snapshots.


@mutant("snapshot", Raft, "restore")
def snapshot_forgets_voters(raft: Raft, origin: SnapshotMetadata) -> bool:
    """An installed snapshot leaves the log without its voters."""
    return _restore(raft, replace(origin, voters=()))


@mutant("snapshot", Raft, "restore", scenario="snapshot_keeps_tail")
def snapshot_drops_entries(raft: Raft, origin: SnapshotMetadata) -> bool:
    """An installed snapshot drops entries beyond it that were acknowledged."""
    if origin.index <= raft.log.commit:
        return False
    raft.log.reset(origin)
    raft._out.reset(origin)
    return True


@mutant("snapshot", Raft, "restore")
def snapshot_goes_back(raft: Raft, origin: SnapshotMetadata) -> bool:
    """A snapshot that is older than the state takes its place all the same."""
    raft.log.commit = min(raft.log.commit, origin.index - 1)
    raft.log.reset(origin)
    raft._out.reset(origin)
    return True


@mutant("snapshot", ClusterState, "restored")
def snapshot_forgets_results(loader: Loader) -> ClusterState:
    """The results that sessions remember are lost when a snapshot is restored."""
    restored = _restored(loader)
    rows = restored.sessions.rows
    for number, session in list(rows.items()):
        rows[number] = structs.replace(session, kept=())
    return restored


@mutant("snapshot", state, "picture")
def snapshot_of_moving_tables(tables: Any) -> TableCopies:
    """A snapshot is encoded from the live tables, while they change."""
    return dict(snapshot.tables_by_name(tables))


@mutant("snapshot", MemoryDisk, "fsync")
def snapshot_not_synced(disk: MemoryDisk, name: str) -> None:
    """A snapshot is renamed into place without an fsync of its contents."""
    if ".snap" not in name:
        _fsync(disk, name)


# Membership.


def _change(raft: Raft, voters: Voters, draft: Proposal, now: float, *, early: bool) -> int:
    leading = raft.leader_state
    if leading is None or leading.pending_transfer is not None:
        raise ProposalDroppedError
    undecided = raft.log.voters_index > raft.log.commit
    if (undecided if early else not leading.has_committed_in_term) or not voters:
        raise ChangeRefusedError("Not now.")
    if len(set(voters) ^ set(raft.log.voters)) != 1:
        raise ChangeRefusedError("Exactly one voter is added or removed at a time.")
    index = raft.log.last_index + 1
    _append(raft, [Entry(index, raft.term, *draft, voters=voters)])
    leading.track_new_voters(now)
    leading.replicate()
    return index


@mutant("membership", Raft, "change_voters")
def changes_overlap(raft: Raft, voters: Voters, draft: Proposal, now: float) -> int:
    """Voters are changed while an earlier change is undecided."""
    return _change(raft, voters, draft, now, early=False)


@mutant("membership", Raft, "change_voters")
def change_before_first_entry(raft: Raft, voters: Voters, draft: Proposal, now: float) -> int:
    """A new leader changes voters before it has decided an entry of its term."""
    return _change(raft, voters, draft, now, early=True)


@mutant("membership", MemoryLog, "truncate")
def change_not_rolled_back(tail: MemoryLog, after: int) -> None:
    """Voters that a truncated entry named go on counting."""
    named = list(tail._named)
    _truncate(tail, after)
    tail._named[:] = named


@mutant("membership", LeaderState, "decided")
def removed_leader_counts_itself(leading: LeaderState, durable: int) -> int:
    """A leader that is removing itself still counts itself."""
    voters = leading._tail.voters
    matches = [durable if v == leading.node else leading.peers[v].match for v in voters]
    if leading.node not in voters:
        matches.append(durable)
    return sorted(matches, reverse=True)[quorum(voters) - 1]


@mutant("membership", LeaderState, "decided")
def majority_of_old_voters(leading: LeaderState, durable: int) -> int:
    """A leader goes on counting by the voters it began with, whoever was added or removed."""
    tail = leading._tail
    first = [voters for index, voters in tail._named if index < leading.first_index]
    voters = first[-1] if first else tail.origin.voters
    matches = [
        durable if v == leading.node else p.match
        for v in voters
        if v == leading.node or (p := leading.peers.get(v)) is not None
    ]
    return sorted(matches, reverse=True)[min(quorum(voters), len(matches)) - 1]


# Reads.


@mutant("reads", LeaderState, "read")
def read_without_round(leading: LeaderState, token: int) -> None:
    """A leader answers a read without asking whether it still leads."""
    index = leading._tail.commit if leading.has_committed_in_term else None
    leading._out.add_read_state(ReadState(token, index))


@mutant("reads", LeaderState, "read")
def read_under_lease(leading: LeaderState, token: int) -> None:
    """A leader answers reads by itself for as long as it would not step down."""
    now = leading.next_heartbeat - leading._timing.heartbeat
    settled = leading.has_committed_in_term and leading.is_quorum_active(now)
    leading._out.add_read_state(ReadState(token, leading._tail.commit if settled else None))


@mutant("reads", LeaderState, "read")
def read_before_first_entry(leading: LeaderState, token: int) -> None:
    """A read is answered before the new leader has decided an entry of its term."""
    reads = leading._reads
    reads.add(token)
    if reads.needs_round:
        leading._round += 1
        for peer, progress in leading.peers.items():
            leading._ping(peer, progress)
        reads.start_round(leading._round, leading._tail.commit)
        leading._settle_reads()


@mutant("reads", ReadIndexQueue, "ask", scenario="read_round")
def read_joins_earlier_round(reads: ReadIndexQueue, token: int) -> None:
    """A read is proven by a round that began before it was asked for."""
    (reads._flying or reads._waiting).append(token)


# Sessions.


@mutant("sessions", Sessions, "keep")
def results_not_remembered(sessions: Sessions, session: int, seq: int, *_: object) -> None:
    """Sessions forget results, so that a command sent twice runs twice."""


@mutant("sessions", Sessions, "earlier")
def expired_session_runs(sessions: Sessions, session: int, seq: int) -> CachedResult | None:
    """A command of an expired session runs."""
    row = sessions.rows.get(session)
    return next((kept for kept in row.kept if kept.seq == seq), None) if row else None


@mutant("sessions", Sessions, "expire")
def session_expired_while_used(sessions: Sessions, session: int, last_index: int) -> Effect:
    """A session expires although it was used since that was judged."""
    if session in sessions.rows:
        del sessions.rows[session]
    return Effect(Done(f"session {session} expired"))


@mutant("sessions", Sessions, "open")
def earlier_life_stays_open(sessions: Sessions, index: int, owner: str, boot: int) -> Effect:
    """A new life of an owner leaves its earlier sessions open."""
    sessions.rows[index] = Session(id=index, owner=owner, boot=boot, last_index=index)
    return Effect(SessionOpened(index))


# Claims and leases.


@mutant("leases", queue.WorkQueue, "refusal")
def stale_claim_accepted(items: queue.WorkQueue, item: int, claim: int) -> Refused | None:
    """Whoever names a claimed item may end it, under whichever claim."""
    row = items.rows.get(item)
    return None if row is not None and row.state == "claimed" else Refused("It is not claimed.")


@mutant("leases", apply_work, "_end_claim")
def later_claim_expires(tables: Any, item: int, claim: int, *rest: Any) -> Effect:
    """Ending a claim that is no longer current ends the one that is."""
    row = tables.work.rows.get(item)
    current = row.claim.index if row is not None and row.state == "claimed" else claim
    return _end_claim(tables, item, current, *rest)


@mutant("leases", LeaseTable, "renew")
def renewals_not_taken(leadership: LeaseTable, *_: object) -> tuple[ClaimKey, ...]:
    """Renewals change nothing, so that claims of live workers expire."""
    return ()


@mutant("leases", LeaseTable, "_begin")
def new_leader_expires_at_once(leadership: LeaseTable, term: int) -> None:
    """A new leader takes what it never heard of for silent, and expires it at once."""
    _begin(leadership, term)
    leadership._heard = _Silent()


class _Silent(TimeoutTracker[ClaimKey]):
    def get(self, key: ClaimKey, default: Any = None) -> Any:
        return super().get(key, float("-inf"))
