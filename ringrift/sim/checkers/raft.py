"""Invariants for elections, commits, leases and membership changes.

A leader may expire a claim only after a full lease period on its own clock, measured from its
election, the grant or the last renewal, whichever is latest.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ringrift.cluster.pipeline.cluster.expiry import ClaimKey
from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.sim.checkers.history import CommittedEntry, History, Now, Violation
from ringrift.sim.checkers.rules import Rule
from ringrift.wire.raft import Entry, Voters


@dataclass(frozen=True, slots=True)
class CommitAdvance:
    """An event in which a leader commits the entry at `index`, whose term is `entry_term`.

    `voters` is the leader's configuration, and `durable` is the last index on its own disk.
    """

    node: str
    term: int
    index: int
    entry_term: int
    voters: Voters
    durable: int


class LeaderChecker:
    """A checker for elections, votes, acknowledgements and commits."""

    def __init__(self, now: Now) -> None:
        self._now = now
        self._leaders: dict[int, str] = {}
        self._acknowledged: dict[tuple[str, int], int] = {}
        self._votes: dict[tuple[str, int], str] = {}
        self.newest_term = 0  # highest term that had a leader

    def is_leader(self, node: str, term: int) -> bool:
        return self._leaders.get(term) == node

    def on_elected(self, node: str, term: int) -> None:
        earlier = self._leaders.get(term)
        # Even the same node must not win twice: it would have forgotten its own vote.
        if earlier is not None:
            text = f"{node} became leader in term {term}, which {earlier} had already won."
            raise Violation("at most one leader per term", node, self._now(), text)
        self._leaders[term] = node
        self.newest_term = max(self.newest_term, term)

    def on_vote(self, node: str, term: int, candidate: str) -> None:
        """Check a vote. Requesting votes counts as the candidate voting for itself."""
        earlier = self._votes.setdefault((node, term), candidate)
        if earlier != candidate:
            text = f"voted for {candidate} in term {term} after voting for {earlier}."
            raise Violation("at most one vote per term", node, self._now(), text)

    def on_acknowledge(self, node: str, term: int, index: int, durable: int | None) -> None:
        """Check a follower's acknowledgement of the entries up to `index`.

        `durable` is the follower's durable index, or None if it has since moved to another term.
        """
        if durable is not None and index > durable:
            text = f"acknowledged entries up to {index}, but only {durable} are durable."
            raise Violation("acknowledged entries are durable", node, self._now(), text)
        self._acknowledged[node, term] = max(index, self._acknowledged.get((node, term), 0))

    def on_commit_advance(self, advance: CommitAdvance) -> None:
        """Check that a newly committed entry is from the leader's term and durable on a quorum.

        An entry from an earlier term can be overwritten even on a quorum (thesis, figure 3.7).
        """
        node, term, index = advance.node, advance.term, advance.index
        if advance.entry_term != term:
            text = f"leader of term {term} committed entry {index} of term {advance.entry_term}."
            raise Violation("commits require a current-term entry", node, self._now(), text)
        replicas = [
            v for v in advance.voters if v != node and self._acknowledged.get((v, term), 0) >= index
        ]
        if node in advance.voters and advance.durable >= index:
            replicas.append(node)
        if len(replicas) * 2 <= len(advance.voters):
            text = (
                f"committed entry {index}, which is durable on "
                f"{'+'.join(sorted(replicas)) or 'none'} of {'+'.join(advance.voters)}."
            )
            raise Violation("commits require a quorum", node, self._now(), text)


class LeaseChecker:
    """A checker for lease expiry. It uses each leader's local clock, because clock rates differ."""

    def __init__(self, now: Now) -> None:
        self._now = now
        self._renewed_at: dict[str, dict[ClaimKey, float]] = {}
        self._elected_at: dict[str, float] = {}

    def on_elected(self, node: str, at: float) -> None:
        """Reset a node's lease records when it becomes leader."""
        self._renewed_at[node], self._elected_at[node] = {}, at

    def on_renew(self, node: str, claims: Iterable[ClaimKey], at: float) -> None:
        """Record that a leader granted or renewed these claims."""
        self._renewed_at.setdefault(node, {}).update(dict.fromkeys(claims, at))

    def on_claim_expiry(self, node: str, claim: ClaimKey, lease_s: float, at: float) -> None:
        """Check that an expiring claim has gone unrenewed for at least `lease_s` seconds."""
        since = self._renewed_at[node].get(claim, self._elected_at[node])
        if at - since < lease_s:
            text = (
                f"expired claim {claim[1]} on item {claim[0]} after {at - since:.3f} s, but the "
                f"lease lasts {lease_s:.3f} s."
            )
            raise Violation("claims do not expire early", node, self._now(), text)


class MembershipChecker:
    """A checker that tracks committed configurations and those in each node's log."""

    def __init__(self, now: Now, voters: Voters, history: History) -> None:
        self._now = now
        self._history = history
        self._committed: list[tuple[int, Voters]] = [(0, voters)]
        self._logs: dict[str, list[tuple[int, Voters]]] = {}
        self._bases: dict[str, Voters] = {}

    def on_commit(self, committed: CommittedEntry) -> None:
        voters = committed.applied.entry.voters
        if voters is not None:
            self._check_single_change(
                committed.node, committed.index, self._committed[-1][1], voters
            )
            self._committed.append((committed.index, voters))

    def on_start(self, node: str, origin: SnapshotMetadata, log: Sequence[Entry]) -> None:
        self._check_origin(node, origin)
        self._bases[node] = origin.voters
        self._logs[node] = [(e.index, e.voters) for e in log if e.voters is not None]

    def on_snapshot_install(self, node: str, origin: SnapshotMetadata) -> None:
        self._check_origin(node, origin)
        self._bases[node], self._logs[node] = origin.voters, []

    def on_truncate(self, node: str, after_index: int) -> None:
        log = self._logs[node]
        while log and log[-1][0] > after_index:
            log.pop()

    def on_append(self, node: str, index: int, voters: Voters) -> None:
        """Record that a node in any role appended a configuration entry."""
        self.on_truncate(node, index - 1)
        self._logs[node].append((index, voters))

    def check_active_voters(self, node: str, voters: Voters) -> None:
        """Check that a node uses the latest voter configuration in its log.

        The node's appends and truncations must be reported before this call.
        """
        log = self._logs[node]
        newest = log[-1][1] if log else self._bases[node]
        if voters != newest:
            text = (
                f"uses voters {_format_voters(voters)}, but its log has {_format_voters(newest)}."
            )
            raise Violation("nodes use the latest configuration", node, self._now(), text)

    def on_propose(
        self, node: str, term: int, index: int, voters: Voters, commit_index: int
    ) -> None:
        """Check a voter change that a leader with the given `commit_index` is about to append."""
        before, previous = self._find_previous_config(node, index)
        if before > commit_index:
            text = (
                f"appended a voter change at {index} while the change at {before} is uncommitted "
                f"(commit index {commit_index})."
            )
            raise Violation("one membership change at a time", node, self._now(), text)
        self._check_single_change(node, index, previous, voters)
        newest = self._history.at(commit_index)
        # A committed entry that no node has applied yet cannot be checked.
        if commit_index == 0 or (newest is not None and newest.entry.term < term):
            text = f"appended a voter change before committing an entry in term {term}."
            rule: Rule = "leaders commit before changing voters"
            raise Violation(rule, node, self._now(), text)

    def _find_previous_config(self, node: str, index: int) -> tuple[int, Voters]:
        """Return the last configuration before `index`, from the node's log or the history."""
        for change in reversed(self._logs[node]):
            if change[0] < index:
                return change
        return self._find_committed_config(index - 1)

    def _find_committed_config(self, index: int) -> tuple[int, Voters]:
        return self._committed[
            bisect_right(self._committed, index, key=lambda change: change[0]) - 1
        ]

    def _check_origin(self, node: str, origin: SnapshotMetadata) -> None:
        if origin.index and origin.voters != self._find_committed_config(origin.index)[1]:
            text = (
                f"snapshot at {origin.index} has voters {_format_voters(origin.voters)}, expected "
                f"{_format_voters(self._find_committed_config(origin.index)[1])}."
            )
            raise Violation("snapshots match the committed log", node, self._now(), text)

    def _check_single_change(self, node: str, index: int, before: Voters, after: Voters) -> None:
        if len(set(before) ^ set(after)) > 1:
            text = (
                f"entry {index} changes voters from {_format_voters(before)} to "
                f"{_format_voters(after)}."
            )
            raise Violation("membership changes affect one voter", node, self._now(), text)


def _format_voters(voters: Voters) -> str:
    return "+".join(voters) or "none"
