"""Planted bugs that the simulator must catch.

Each mutant replaces one production function. Its docstring appears in tests/sim/README.md.
"""

from collections import deque
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from msgspec import structs

from ringrift.base.quorum import count_quorum
from ringrift.cluster.pipeline.cluster.expiry import (
    ClaimKey,
    ClaimTimers,
    LeaseTable,
    TimeoutTracker,
)
from ringrift.cluster.state import apply_work, queue, snapshot, state
from ringrift.cluster.state.results import Done, Effect, Refused, SessionOpened
from ringrift.cluster.state.sessions import CachedResult, Session, Sessions
from ringrift.cluster.state.snapshot import Loader, TableCopies
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.core import ChangeRefusedError, Proposal, ProposalDroppedError, Raft
from ringrift.node.raft.leader import LeaderState, ReadIndexQueue
from ringrift.node.raft.log import Log
from ringrift.node.raft.ready import (
    Envelope,
    HardState,
    MemoryLog,
    Outbox,
    ReadState,
    SnapshotMetadata,
)
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.raft import AppendReply, Entry, RaftMessage, RequestVote, Voters
from tests.support.sim.mutation import MUTANTS, RARE, mutant

__all__ = ["MUTANTS", "RARE"]

_handle_append_reply = LeaderState.handle_append_reply
_append = Raft._append
_reset = LeaseTable._reset
_truncate_outbox = Outbox.truncate
_advance_commit = Raft._advance_commit
_quorum_match_index = LeaderState.quorum_match_index
_end_claim = apply_work.end_claim
_fsync = MemoryDisk.fsync
_on_request_vote = Raft._on_request_vote
_restore = Raft.restore
_from_snapshot = ClusterState.from_snapshot
_truncate = MemoryLog.truncate
_set_hard_state = Outbox.set_hard_state


# Persistence.


@mutant("persistence", Outbox, "set_hard_state", scenario="vote_survives_crash")
def vote_not_persisted(outbox: Outbox, hard_state: HardState) -> None:
    """The term is persisted but the vote is not."""
    _set_hard_state(outbox, HardState(hard_state.term, None))


@mutant("persistence", Outbox, "set_hard_state")
def term_not_persisted(outbox: Outbox, hard_state: HardState) -> None:
    """A term learned from a peer is not persisted."""
    if hard_state.voted_for is not None:
        _set_hard_state(outbox, hard_state)


@mutant("persistence", Outbox, "send", scenario="vote_waits_for_disk")
def vote_sent_before_sync(outbox: Outbox, to: str, message: RaftMessage) -> None:
    """A vote is sent before it is durable."""
    outbox._next.send += (Envelope(to, message),)


@mutant("persistence", Outbox, "send_when_durable")
def append_acked_before_sync(outbox: Outbox, to: str, message: RaftMessage) -> None:
    """A follower acknowledges entries before its fsync."""
    outbox.send(to, message)


@mutant("persistence", LeaderState, "quorum_match_index")
def own_entry_counted_before_sync(leader: LeaderState, durable: int) -> int:
    """A leader counts its own entries before its fsync."""
    return _quorum_match_index(leader, leader._log.last_index)


@mutant("persistence", Log, "sync")
def log_not_synced(log: Log) -> None:
    """The log is marked durable without an fsync."""
    log.synced_index = log.last_index


@mutant("persistence", MemoryDisk, "fsync")
def vote_file_not_synced(disk: MemoryDisk, name: str) -> None:
    """The vote file is renamed into place without an fsync of its contents."""
    if not name.startswith("vote"):
        _fsync(disk, name)


@mutant("persistence", MemoryDisk, "fsync_dir")
def directory_not_synced(disk: MemoryDisk) -> None:
    """The directory is not synced after files are created or renamed."""


# The log.


@mutant("log", Raft, "_merge_entries")
def conflict_kept(raft: Raft, entries: Sequence[Entry]) -> bool:
    """Conflicting entries are kept instead of overwritten."""
    beyond = [entry for entry in entries if entry.index > raft.log.last_index]
    if beyond and beyond[0].term >= raft.log.last_term:
        _append(raft, beyond)
    return bool(beyond)


@mutant("log", Outbox, "truncate")
def truncated_entries_stay_durable(outbox: Outbox, after: int) -> None:
    """Truncated entries still count as durable."""
    writes, durable = [replace(write) for write in outbox._pending_writes], outbox.durable
    _truncate_outbox(outbox, after)
    outbox._pending_writes, outbox.durable = deque(writes), durable


@mutant("log", Raft, "_on_request_vote")
def older_log_gets_vote(raft: Raft, sender: str, request: RequestVote, now: float) -> None:
    """A vote is granted without comparing logs."""
    _on_request_vote(raft, sender, structs.replace(request, last_term=2**50), now)


@mutant("log", Raft, "_advance_commit")
def older_term_counted(raft: Raft, now: float) -> None:
    """A leader commits entries from older terms by counting replicas (thesis, figure 3.7)."""
    leader = raft.leader_state
    if leader is not None and raft.log.commit_to(leader.quorum_match_index(raft.durable_index)):
        leader.broadcast_commit()
    _advance_commit(raft, now)


@mutant("log", LeaderState, "quorum_match_index")
def quorum_of_active_voters(leader: LeaderState, durable: int) -> int:
    """The quorum is computed from recently active voters instead of all voters."""
    since = leader.next_heartbeat - leader._timing.heartbeat - leader._timing.election
    matches = sorted(
        (
            p.match
            for v, p in leader.peers.items()
            if p.last_contact >= since and v in leader._log.voters
        ),
        reverse=True,
    )
    active = sorted((durable, *matches), reverse=True)
    return active[len(active) // 2]


@mutant("log", LeaderState, "quorum_match_index")
def quorum_too_small(leader: LeaderState, durable: int) -> int:
    """A leader commits with one voter fewer than a quorum."""
    voters = leader._log.voters
    matches = [durable if v == leader.node else leader.peers[v].match for v in voters]
    return sorted(matches, reverse=True)[max(0, count_quorum(len(voters)) - 2)]


@mutant("log", LeaderState, "handle_append_reply")
def rejection_counts_as_ack(leader: LeaderState, peer: str, reply: AppendReply, now: float) -> None:
    """A rejected append counts as accepted."""
    _handle_append_reply(leader, peer, structs.replace(reply, accepted=True), now)


# Snapshots.


@mutant("snapshot", Raft, "restore")
def snapshot_forgets_voters(raft: Raft, origin: SnapshotMetadata) -> bool:
    """Installing a snapshot loses the voter configuration."""
    return _restore(raft, replace(origin, voters=()))


@mutant("snapshot", Raft, "restore", scenario="snapshot_keeps_tail")
def snapshot_drops_entries(raft: Raft, origin: SnapshotMetadata) -> bool:
    """Installing a snapshot discards acknowledged entries after it."""
    if origin.index <= raft.log.commit:
        return False
    raft.log.reset(origin)
    raft._outbox.reset(origin)
    return True


@mutant("snapshot", Raft, "restore")
def stale_snapshot_restored(raft: Raft, origin: SnapshotMetadata) -> bool:
    """A stale snapshot replaces a newer state."""
    raft.log.commit = min(raft.log.commit, origin.index - 1)
    raft.log.reset(origin)
    raft._outbox.reset(origin)
    return True


@mutant("snapshot", ClusterState, "from_snapshot")
def snapshot_forgets_results(loader: Loader) -> ClusterState:
    """Restoring a snapshot loses the results cached in sessions."""
    restored = _from_snapshot(loader)
    rows = restored.sessions.rows
    for number, session in list(rows.items()):
        rows[number] = structs.replace(session, kept=())
    return restored


@mutant("snapshot", state, "copy_tables")
def snapshot_of_live_tables(tables: Any) -> TableCopies:
    """A snapshot is encoded from the live tables, while they change."""
    return dict(snapshot.tables_by_name(tables))


@mutant("snapshot", MemoryDisk, "fsync")
def snapshot_not_synced(disk: MemoryDisk, name: str) -> None:
    """A snapshot is renamed into place without an fsync of its contents."""
    if ".snap" not in name:
        _fsync(disk, name)


# Membership.


def _change_voters_unsafely(
    raft: Raft, voters: Voters, proposal: Proposal, now: float, *, early: bool
) -> int:
    leader = raft.leader_state
    if leader is None or leader.pending_transfer is not None:
        raise ProposalDroppedError
    uncommitted = raft.log.voters_index > raft.log.commit
    if (uncommitted if early else not leader.has_committed_in_term) or not voters:
        raise ChangeRefusedError("Not now.")
    if len(set(voters) ^ set(raft.log.voters)) != 1:
        raise ChangeRefusedError("A change must add or remove exactly one voter.")
    index = raft.log.last_index + 1
    _append(raft, [Entry(index, raft.term, *proposal, voters=voters)])
    leader.track_new_voters(now)
    leader.replicate()
    return index


@mutant("membership", Raft, "change_voters")
def changes_overlap(raft: Raft, voters: Voters, proposal: Proposal, now: float) -> int:
    """A membership change starts while another is uncommitted."""
    return _change_voters_unsafely(raft, voters, proposal, now, early=False)


@mutant("membership", Raft, "change_voters")
def change_before_first_entry(raft: Raft, voters: Voters, proposal: Proposal, now: float) -> int:
    """A new leader changes voters before committing an entry in its term."""
    return _change_voters_unsafely(raft, voters, proposal, now, early=True)


@mutant("membership", MemoryLog, "truncate")
def change_not_rolled_back(log: MemoryLog, after: int) -> None:
    """A truncated configuration stays in effect."""
    configs = list(log._configs)
    _truncate(log, after)
    log._configs[:] = configs


@mutant("membership", LeaderState, "quorum_match_index")
def removed_leader_counts_itself(leader: LeaderState, durable: int) -> int:
    """A leader that is removing itself still counts itself."""
    voters = leader._log.voters
    matches = [durable if v == leader.node else leader.peers[v].match for v in voters]
    if leader.node not in voters:
        matches.append(durable)
    return sorted(matches, reverse=True)[count_quorum(len(voters)) - 1]


@mutant("membership", LeaderState, "quorum_match_index")
def majority_of_old_voters(leader: LeaderState, durable: int) -> int:
    """A leader keeps using the configuration from the start of its term."""
    log = leader._log
    first = [voters for index, voters in log._configs if index < leader.first_index]
    voters = first[-1] if first else log.origin.voters
    matches = [
        durable if v == leader.node else p.match
        for v in voters
        if v == leader.node or (p := leader.peers.get(v)) is not None
    ]
    return sorted(matches, reverse=True)[min(count_quorum(len(voters)), len(matches)) - 1]


# Reads.


@mutant("reads", LeaderState, "read_index")
def read_without_round(leader: LeaderState, token: int) -> None:
    """A leader serves a read without confirming its leadership."""
    index = leader._log.commit if leader.has_committed_in_term else None
    leader._outbox.add_read_state(ReadState(token, index))


@mutant("reads", LeaderState, "read_index")
def read_under_lease(leader: LeaderState, token: int) -> None:
    """A leader serves reads locally until check quorum fails."""
    now = leader.next_heartbeat - leader._timing.heartbeat
    settled = leader.has_committed_in_term and leader.is_quorum_active(now)
    leader._outbox.add_read_state(ReadState(token, leader._log.commit if settled else None))


@mutant("reads", LeaderState, "read_index")
def read_before_first_entry(leader: LeaderState, token: int) -> None:
    """A new leader serves a read before committing an entry in its term."""
    reads = leader._reads
    reads.add(token)
    if reads.needs_round:
        leader._round += 1
        for peer, progress in leader.peers.items():
            leader._send_heartbeat(peer, progress)
        reads.start_round(leader._round, leader._log.commit)
        leader._confirm_reads()


@mutant("reads", ReadIndexQueue, "add", scenario="read_round")
def read_joins_earlier_round(reads: ReadIndexQueue, token: int) -> None:
    """A read is confirmed by a round that started before the request."""
    (reads._in_flight or reads._queued).append(token)


# Sessions.


@mutant("sessions", Sessions, "cache_result")
def results_not_cached(sessions: Sessions, session: int, seq: int, *_: object) -> None:
    """Sessions do not cache results, so a retried command runs twice."""


@mutant("sessions", Sessions, "lookup")
def expired_session_runs(sessions: Sessions, session: int, seq: int) -> CachedResult | None:
    """A command from an expired session runs."""
    row = sessions.rows.get(session)
    return next((kept for kept in row.kept if kept.seq == seq), None) if row else None


@mutant("sessions", Sessions, "expire")
def session_expired_while_used(sessions: Sessions, session: int, last_index: int) -> Effect:
    """A session expires even though it was used after the expiry check."""
    if session in sessions.rows:
        del sessions.rows[session]
    return Effect(Done(f"session {session} expired"))


@mutant("sessions", Sessions, "open")
def old_boot_session_stays_open(sessions: Sessions, index: int, owner: str, boot: int) -> Effect:
    """Sessions from an owner's earlier boots stay open."""
    sessions.rows[index] = Session(id=index, owner=owner, boot=boot, last_index=index)
    return Effect(SessionOpened(index))


# Claims and leases.


@mutant("leases", queue.WorkQueue, "validate_claim")
def stale_claim_accepted(items: queue.WorkQueue, item: int, claim: int) -> Refused | None:
    """A stale claim can complete or release an item."""
    row = items.rows.get(item)
    return None if row is not None and row.state == "claimed" else Refused("It is not claimed.")


@mutant("leases", apply_work, "end_claim")
def later_claim_expires(tables: Any, item: int, claim: int, *rest: Any) -> Effect:
    """Expiring a stale claim expires the current claim."""
    row = tables.work.rows.get(item)
    current = row.claim.index if row is not None and row.state == "claimed" else claim
    return _end_claim(tables, item, current, *rest)


@mutant("leases", LeaseTable, "renew")
def renewals_ignored(leases: LeaseTable, *_: object) -> tuple[ClaimKey, ...]:
    """Renewals are ignored, so the claims of live workers expire."""
    return ()


@mutant("leases", LeaseTable, "_reset")
def new_leader_expires_immediately(leases: LeaseTable, term: int) -> None:
    """A new leader expires existing claims without waiting a full lease period."""
    _reset(leases, term)
    leases._leases = _NeverRenewed()


class _NeverRenewed(ClaimTimers):
    def scan(self, state: Any, get_timeout_s: Any, now: float) -> list[ClaimKey]:
        for item in state.work.claimed():
            timers = self._timers.setdefault(item.claim.node, TimeoutTracker())
            timers.setdefault((item.id, item.claim.index), float("-inf"))
        return super().scan(state, get_timeout_s, now)
