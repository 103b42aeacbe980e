"""What must hold among voters: one leader a term, claims leased in full, one change at a time.

A leader ends no claim before a whole lease has passed, by its own clock, in which it might have
heard of it: since it came to lead, since the claim was granted, and since it was renewed.
"""

from bisect import bisect_right
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from ringrift.node.pipeline.expiry import ClaimKey
from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.node.sim.checkers.history import CommittedEntry, History, Now, Rule, Violation
from ringrift.wire.raft import Entry, Voters


@dataclass(frozen=True, slots=True)
class CommitAdvance:
    """The leader of `term` takes everything up to `index`, an entry of `entry_term`, as decided
    by `voters`; its own log is on disk up to `durable`."""

    node: str
    term: int
    index: int
    entry_term: int
    voters: Voters
    durable: int


class LeaderChecker:
    """Who came to lead which term, and who voted for whom."""

    def __init__(self, now: Now) -> None:
        self._now = now
        self._leaders: dict[int, str] = {}
        self._told: dict[tuple[str, int], int] = {}
        self._votes: dict[tuple[str, int], str] = {}
        self.newest_term = 0  # that anybody came to lead

    def is_leader(self, node: str, term: int) -> bool:
        return self._leaders.get(term) == node

    def on_elected(self, node: str, term: int) -> None:
        earlier = self._leaders.get(term)
        # The same node again is as bad: it would have forgotten that it gave itself its vote.
        if earlier is not None:
            text = f"{node} came to lead term {term}, which {earlier} has led already."
            raise Violation("one leader a term", node, self._now(), text)
        self._leaders[term] = node
        self.newest_term = max(self.newest_term, term)

    def on_vote(self, node: str, term: int, candidate: str) -> None:
        """A node says that it gives its vote, to itself when it asks for those of others."""
        earlier = self._votes.setdefault((node, term), candidate)
        if earlier != candidate:
            text = f"it voted for {candidate} in term {term}, in which {earlier} has its vote."
            raise Violation("one vote a term", node, self._now(), text)

    def on_acknowledge(self, node: str, term: int, index: int, durable: int | None) -> None:
        """A node tells the leader of `term` that it has its log up to `index`; up to `durable` it
        is on disk, as far as the node knows (None: it has gone on to another term since)."""
        if durable is not None and index > durable:
            text = f"it acknowledged entries up to {index}, but only {durable} are durable."
            raise Violation("a node acknowledges what it has durably", node, self._now(), text)
        self._told[node, term] = max(index, self._told.get((node, term), 0))

    def on_commit_advance(self, decision: CommitAdvance) -> None:
        """Judge a leader's advance: entries of earlier terms may be on a majority and yet be
        overwritten (thesis, figure 3.7), those of its own may not."""
        node, term, index = decision.node, decision.term, decision.index
        if decision.entry_term != term:
            text = f"as leader of {term} it decided entry {index} of term {decision.entry_term}."
            raise Violation("a leader decides by its own term", node, self._now(), text)
        have = [v for v in decision.voters if v != node and self._told.get((v, term), 0) >= index]
        if node in decision.voters and decision.durable >= index:
            have.append(node)
        if len(have) * 2 <= len(decision.voters):
            text = (
                f"it decided entry {index} that {'+'.join(sorted(have)) or 'nobody'} of "
                f"{'+'.join(decision.voters)} has durably."
            )
            raise Violation("a majority decides", node, self._now(), text)


class LeaseChecker:
    """What each leader was told of claims, by its own clock: another may run at another rate."""

    def __init__(self, now: Now) -> None:
        self._now = now
        self._heard: dict[str, dict[ClaimKey, float]] = {}
        self._led_since: dict[str, float] = {}

    def on_elected(self, node: str, at: float) -> None:
        """A leadership begins, and knows nothing of earlier ones."""
        self._heard[node], self._led_since[node] = {}, at

    def on_renew(self, node: str, claims: Iterable[ClaimKey], at: float) -> None:
        """A leader granted these claims just now, or took their holder's renewal."""
        self._heard.setdefault(node, {}).update(dict.fromkeys(claims, at))

    def on_claim_expiry(self, node: str, claim: ClaimKey, term_s: float, at: float) -> None:
        """A leader proposes to end a claim because nobody renewed it for `term_s` seconds."""
        since = self._heard[node].get(claim, self._led_since[node])
        if at - since < term_s:
            text = (
                f"it ends the claim of item {claim[0]} by entry {claim[1]}, of which it could have "
                f"heard for {at - since:.3f} s only, not for {term_s:.3f} s."
            )
            raise Violation("a renewed claim lives on", node, self._now(), text)


class MembershipChecker:
    """The decided changes in order, and those in each node's log, decided or not."""

    def __init__(self, now: Now, voters: Voters, history: History) -> None:
        self._now = now
        self._history = history
        self._decided: list[tuple[int, Voters]] = [(0, voters)]
        self._logs: dict[str, list[tuple[int, Voters]]] = {}
        self._bases: dict[str, Voters] = {}

    def on_commit(self, decided: CommittedEntry) -> None:
        voters = decided.applied.entry.voters
        if voters is not None:
            self._one_apart(decided.node, decided.index, self._decided[-1][1], voters)
            self._decided.append((decided.index, voters))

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
        """A node, whatever its role, has put a change into its log."""
        self.on_truncate(node, index - 1)
        self._logs[node].append((index, voters))

    def check_active_voters(self, node: str, voters: Voters) -> None:
        """A node counts by these voters, once what its log gained and lost was reported."""
        log = self._logs[node]
        newest = log[-1][1] if log else self._bases[node]
        if voters != newest:
            text = f"it counts by voters {_names(voters)}, but its log names {_names(newest)}."
            raise Violation("the newest voters in the log count", node, self._now(), text)

    def on_propose(
        self, node: str, term: int, index: int, voters: Voters, commit_index: int
    ) -> None:
        """The leader of `term` is about to append a change; `commit_index` is its own now."""
        before, previous = self._before(node, index)
        if before > commit_index:
            text = (
                f"it appended a change of voters at {index} while that at {before} is "
                f"undecided (commit index {commit_index})."
            )
            raise Violation("one membership change at a time", node, self._now(), text)
        self._one_apart(node, index, previous, voters)
        newest = self._history.at(commit_index)
        # An entry that is decided but applied nowhere yet cannot be judged here.
        if commit_index == 0 or (newest is not None and newest.entry.term < term):
            text = f"it appended a change of voters before an entry of its term {term} was decided."
            rule: Rule = "a leader decides before it changes voters"
            raise Violation(rule, node, self._now(), text)

    def _before(self, node: str, index: int) -> tuple[int, Voters]:
        """The change before `index` in a node's log, or before that log began."""
        for change in reversed(self._logs[node]):
            if change[0] < index:
                return change
        return self._decided_at(index - 1)

    def _decided_at(self, index: int) -> tuple[int, Voters]:
        return self._decided[bisect_right(self._decided, index, key=lambda change: change[0]) - 1]

    def _check_origin(self, node: str, origin: SnapshotMetadata) -> None:
        if origin.index and origin.voters != self._decided_at(origin.index)[1]:
            text = (
                f"its snapshot up to {origin.index} names voters {_names(origin.voters)}, decided "
                f"were {_names(self._decided_at(origin.index)[1])}."
            )
            raise Violation("a snapshot is of the decided history", node, self._now(), text)

    def _one_apart(self, node: str, index: int, before: Voters, after: Voters) -> None:
        if len(set(before) ^ set(after)) > 1:
            text = f"entry {index} changes voters from {_names(before)} to {_names(after)}."
            raise Violation("one voter at a time", node, self._now(), text)


def _names(voters: Voters) -> str:
    return "+".join(voters) or "nobody"
