"""Raft core cases that the scenario scripts cannot express: limits and stale calls."""

import random

import pytest

from ringrift.node.raft.core import (
    MAX_APPLY_ENTRIES,
    MAX_UNCOMMITTED_ENTRIES,
    InitialState,
    Proposal,
    ProposalDroppedError,
    Raft,
)
from ringrift.node.raft.ready import HardState, SnapshotMetadata
from ringrift.node.raft.timing import TIMINGS
from ringrift.wire.raft import (
    NO_SESSION,
    Append,
    AppendReply,
    Entry,
    SnapshotAck,
    SnapshotChunk,
    TimeoutNow,
    VoteReply,
    Voters,
)

PROPOSAL = Proposal(0, NO_SESSION, 0, b"x")


def make_raft(voters: Voters) -> Raft:
    start = InitialState(HardState(), SnapshotMetadata(voters=voters), (), b"")
    return Raft("a", TIMINGS["local"], random.Random(1), start, 0.0)


def drain_ready(raft: Raft) -> list[Entry]:
    """Process every `Ready`, marking writes as durable, and return the applied entries."""
    applied = list[Entry]()
    while (ready := raft.ready(0.0)) is not None:
        applied += ready.apply
        if ready.has_writes:
            raft.mark_durable(ready.number, 0.0)
    return applied


def make_leader() -> Raft:
    """Return the elected leader of a single-voter cluster."""
    raft = make_raft(("a",))
    raft.tick(raft.next_tick)
    drain_ready(raft)
    assert raft.can_propose and raft.is_caught_up_leader
    return raft


def test_uncommitted_entries_are_limited() -> None:
    raft = make_leader()
    assert raft.proposal_capacity == MAX_UNCOMMITTED_ENTRIES
    raft.propose([PROPOSAL] * MAX_UNCOMMITTED_ENTRIES)
    assert raft.proposal_capacity == 0
    with pytest.raises(AssertionError):
        raft.propose([PROPOSAL])
    assert len(drain_ready(raft)) == raft.proposal_capacity == MAX_UNCOMMITTED_ENTRIES


def test_entries_are_applied_once_in_bounded_batches() -> None:
    raft = make_leader()
    first = raft.propose([PROPOSAL] * (2 * MAX_APPLY_ENTRIES + 5))
    ready = raft.ready(0.0)
    assert ready is not None
    raft.mark_durable(ready.number, 0.0)
    sizes = list[int]()
    applied = list[int]()
    while (ready := raft.ready(0.0)) is not None:
        sizes.append(len(ready.apply))
        applied += [entry.index for entry in ready.apply]
    assert sizes == [MAX_APPLY_ENTRIES, MAX_APPLY_ENTRIES, 5]
    assert applied == list(range(first, first + 2 * MAX_APPLY_ENTRIES + 5))


def test_single_voter_commits_its_log_at_startup() -> None:
    entries = [Entry(1, 1, 0, NO_SESSION, 0, b""), Entry(2, 1, 0, NO_SESSION, 0, b"x")]
    start = InitialState(HardState(1, "a"), SnapshotMetadata(voters=("a",)), entries, b"")
    raft = Raft("a", TIMINGS["local"], random.Random(1), start, 0.0)
    assert drain_ready(raft) == entries
    assert not raft.is_caught_up_leader


def test_follower_drops_proposals_and_ignores_replies() -> None:
    raft = make_raft(("a", "b", "c"))
    assert not raft.can_propose and not raft.is_caught_up_leader
    with pytest.raises(ProposalDroppedError):
        raft.propose([PROPOSAL])
    raft.receive("b", AppendReply(0, True, 0, 1, 0), 0.0)
    raft.receive("b", SnapshotAck(0, 5, 1), 0.0)
    raft.receive("b", VoteReply(0, True), 0.0)
    raft.report_snapshot("b", 5, 0.0)
    raft.acknowledge_chunk("b", SnapshotChunk(0, 5, 0, False, b""), 1)
    assert raft.ready(0.0) is None


def test_chunk_is_acknowledged_only_to_current_leader() -> None:
    raft = make_raft(("a", "b", "c"))
    chunk = SnapshotChunk(0, 5, 0, False, b"")
    raft.receive("b", chunk, 0.1)
    assert raft.last_leader_contact == 0.1
    raft.acknowledge_chunk("c", chunk, 1)
    raft.acknowledge_chunk("b", SnapshotChunk(1, 5, 0, False, b""), 1)
    raft.acknowledge_chunk("b", chunk, 1)
    ready = raft.ready(0.1)
    assert ready is not None
    assert [(one.to, one.message) for one in ready.send] == [("b", SnapshotAck(0, 5, 1))]
    assert not raft.restore(SnapshotMetadata(0, 0, ("a", "b", "c")))


def test_leader_ignores_unknown_peer() -> None:
    raft = make_leader()
    before = raft.log.commit
    raft.receive("z", AppendReply(raft.term, True, 99, 99, 99), 0.1)
    raft.report_snapshot("z", 99, 0.1)
    raft.receive("z", SnapshotChunk(0, 99, 0, True, b""), 0.1)
    assert raft.log.commit == before
    assert raft.ready(0.1) is None


def test_non_voter_ignores_timeout_now() -> None:
    raft = make_raft(("b", "c"))
    raft.receive("b", TimeoutNow(0), 0.1)
    assert raft.role == "follower"
    assert raft.term == 0


def test_second_leader_in_same_term_fails_assertion() -> None:
    raft = make_leader()
    with pytest.raises(AssertionError):
        raft.receive("b", Append(raft.term, 0, 0, 0, 1), 0.1)


def test_candidate_counts_its_own_vote_only_once_durable() -> None:
    raft = make_raft(("a",))
    raft.receive("z", AppendReply(5, True, 0, 1, 0), 0.0)
    earlier = raft.ready(0.0)
    raft.tick(raft.next_tick)
    vote = raft.ready(0.0)
    assert earlier is not None and vote is not None
    raft.mark_durable(earlier.number, 0.0)
    assert (raft.role, raft.term) == ("candidate", 6)
    raft.mark_durable(vote.number, 0.0)
    assert raft.role == "leader"
