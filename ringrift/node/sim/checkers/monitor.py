"""The one object that a simulation reports to, and counts of what happened.

A run in which nothing went wrong has proven nothing: `floors` says what happened too rarely.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields
from statistics import median_low
from typing import Any

from ringrift.node.pipeline.expiry import ClaimKey
from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.node.sim.checkers.clients import (
    AcknowledgementChecker,
    LinearizabilityChecker,
    LivenessChecker,
    SessionChecker,
)
from ringrift.node.sim.checkers.history import (
    CommittedEntry,
    History,
    Now,
    Operation,
    Violation,
    Write,
)
from ringrift.node.sim.checkers.raft import LeaderChecker, LeaseChecker, MembershipChecker
from ringrift.node.sim.checkers.work import WorkChecker
from ringrift.node.state import commands as c
from ringrift.node.state.results import Applied, Claimed, Done, Result, SessionLost
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import NO_SESSION, Entry, Voters

FULL_RUN_SEEDS = 2_000
"""Seeds for which the floors of sums are meant; with fewer they shrink in proportion."""


def _count(name: str, floor: int, *, in_median: bool = False) -> Any:
    """A count, and its floor: in the median seed, or in the sum over `FULL_RUN_SEEDS` seeds."""
    return field(default=0, metadata={"name": name, "floor": floor, "in_median": in_median})


@dataclass(slots=True)
class CoverageCounts:
    """Counts of one seed."""

    acknowledged: int = _count("acknowledged commands", 200, in_median=True)
    leader_changes: int = _count("leader changes", 2, in_median=True)
    snapshot_installs: int = _count("snapshot installs", 100)
    truncations: int = _count("truncations by conflict", 100)
    changes_in_partition: int = _count("membership changes in a partition", 100)
    torn_tails: int = _count("torn tails", 100)
    lease_expiries: int = _count("lease expiries", 100)
    retries_across_failover: int = _count("retries answered across failover", 100)
    full_disk_recoveries: int = _count("full-disk recoveries", 100)


def _summed(seeds: Sequence[CoverageCounts]) -> Iterator[tuple[Mapping[Any, Any], int, int]]:
    """Each count with its sum and its median over the seeds."""
    for count in fields(CoverageCounts):
        counts = [getattr(tally, count.name) for tally in seeds]
        yield count.metadata, sum(counts), median_low(counts) if seeds else 0


def find_coverage_gaps(seeds: Sequence[CoverageCounts]) -> list[str]:
    """A sentence for each count that is too low for the run to mean what it should."""
    missing: list[str] = []
    for count, total, middle in _summed(seeds):
        if count["in_median"]:
            found, where, least = middle, "in the median seed", count["floor"]
        else:
            found, where = total, f"over {len(seeds)} seed{'' if len(seeds) == 1 else 's'}"
            # In proportion to the seeds that ran, rounded up.
            least = max(1, min(count["floor"], -(-count["floor"] * len(seeds) // FULL_RUN_SEEDS)))
        if found < least:
            are = "is" if least == 1 else "are"
            missing.append(f"{count['name']}: {found} {where}, {least} {are} the least.")
    return missing


def format_coverage(seeds: Sequence[CoverageCounts]) -> list[str]:
    """A line for each count: its sum and the median over the seeds."""
    return [
        f"{count['name']:34}{total:>10}   median {middle}"
        for count, total, middle in _summed(seeds)
    ]


class InvariantMonitor:
    """All rules over one run of a cluster founded with `voters`. See the package's docstring.

    What concerns one rule alone is told to `leaders`, `membership`, `history` or `progress`.

    `clock_of` reads a node's own clock, where that is not `now`.
    """

    def __init__(
        self, now: Now, voters: Voters, clock_of: Callable[[str], float] | None = None
    ) -> None:
        self.coverage = CoverageCounts()
        self.history = History(now)
        self.work = WorkChecker(now)
        self._now = now
        self._clock_of: Callable[[str], float] = clock_of or (lambda _: now())
        self.leaders = LeaderChecker(now)
        self._leases = LeaseChecker(now)
        self._sessions = SessionChecker(now)
        self.membership = MembershipChecker(now, voters, self.history)
        self.progress = LivenessChecker(now, voters)
        self._acknowledged = AcknowledgementChecker(now, self.history)
        self._realtime = LinearizabilityChecker(now)
        self._operations: dict[int, Operation] = {}
        self._writes: dict[tuple[int, int], Operation] = {}
        self._partitioned = False

    # What nodes do.

    def on_start(self, node: str, origin: SnapshotMetadata, log: Sequence[Entry]) -> None:
        """A node's life begins with the state of a snapshot and the log recovered after it."""
        self.history.on_start(node, origin, log)
        self.membership.on_start(node, origin, log)
        self.progress.on_start(node)

    def on_elected(self, node: str, term: int) -> None:
        """A node won an election; once a term, at the moment its role changes."""
        if self.leaders.newest_term:
            self.coverage.leader_changes += 1
        self.leaders.on_elected(node, term)
        self._leases.on_elected(node, self._clock_of(node))

    def on_config_append(
        self, node: str, term: int, index: int, voters: Voters, commit_index: int
    ) -> None:
        """A node in `term`, leader or follower, put an entry with `voters` into its log.

        `term` is the node's own now, not the entry's; `commit_index` likewise. For a leader, call
        this before `applied` of anything that came with the append.
        """
        if self.leaders.is_leader(node, term):
            self.membership.on_propose(node, term, index, voters, commit_index)
        self.membership.on_append(node, index, voters)

    def on_truncate(self, node: str, after_index: int) -> None:
        """A node dropped the entries after `after_index`, for another leader's differ."""
        self.history.on_truncate(node, after_index)
        self.membership.on_truncate(node, after_index)
        self.coverage.truncations += 1

    def on_snapshot_install(self, node: str, origin: SnapshotMetadata) -> None:
        """A node's state and log were replaced by a snapshot that another node sent."""
        self.history.on_snapshot_install(node, origin)
        self.membership.on_snapshot_install(node, origin)
        self.coverage.snapshot_installs += 1

    def on_apply(self, node: str, applied: Applied) -> None:
        """A node applied its next entry; before any client is answered because of it."""
        result = applied.result
        if isinstance(result, Claimed) and applied.first_index == applied.index:
            claims = [(item, result.claim) for item in result.items]
            self._leases.on_renew(node, claims, self._clock_of(node))
        if not self.history.on_apply(node, applied):
            return
        decided = CommittedEntry(node, applied, c.decode_command(applied.entry.command))
        self.progress.on_commit()
        self._sessions.on_commit(decided)
        self.work.on_commit(decided)
        self.membership.on_commit(decided)
        if applied.entry.voters is not None:
            self.progress.on_voters_change(applied.entry.voters)
            self.coverage.changes_in_partition += self._partitioned
        ran = applied.first_index == applied.index and not isinstance(applied.result, SessionLost)
        write = self._writes.get((applied.entry.session, applied.entry.seq))
        if ran and write is not None:
            self._realtime.on_effect(write, node, applied.index)
        if ran and isinstance(decided.command, c.ExpireClaim) and isinstance(applied.result, Done):
            self.coverage.lease_expiries += 1

    def on_renew(self, node: str, claims: Sequence[ClaimKey]) -> None:
        """A leader took a worker's renewal of its claims."""
        self._leases.on_renew(node, claims, self._clock_of(node))

    def on_claim_expiry(self, node: str, claim: ClaimKey, term_s: float) -> None:
        """A leader proposes to end a claim that it has not heard of for `term_s` seconds."""
        self._leases.on_claim_expiry(node, claim, term_s, self._clock_of(node))

    # What clients see.

    def on_write_call(self, op: int, session: int, seq: int, command: bytes) -> None:
        """A client sends a command for the first time; `op` is a number of the caller's choice."""
        operation = Operation(op, self._now(), Write(session, seq, command))
        self._operations[op] = operation
        if session != NO_SESSION:
            self._writes[session, seq] = operation
        self._realtime.on_call(operation)

    def on_read_call(self, op: int) -> None:
        """A client asks for a linearizable read."""
        self._operations[op] = Operation(op, self._now(), None)
        self._realtime.on_call(self._operations[op])

    def on_retry(self, op: int) -> None:
        """A client sends the same command, with the same (session, seq), again."""
        self._operations[op].resent_term = self.leaders.newest_term

    def on_write_return(self, op: int, node: str, index: int, result: Result) -> None:
        """A client gets the answer of a node: what `Proposed` says. May come more than once."""
        operation = self._operations[op]
        first = self._acknowledged.on_response(operation, node, index, result)
        self._realtime.on_return(operation, node, index)
        operation.returned = True
        if first:
            self.coverage.acknowledged += 1
            applied = self.history.at(index)
            assert applied is not None
            # Sent again when somebody else led already, and answered with what ran before that.
            if operation.resent_term > applied.entry.term:
                self.coverage.retries_across_failover += 1

    def on_read_return(self, op: int, node: str, index: int) -> None:
        """A client read a state of `node` that held everything up to `index`, and no more."""
        operation = self._operations[op]
        if index > self.history.length:
            text = f"{operation} saw index {index}, which no node has applied."
            raise Violation("a read sees only what was decided", node, self._now(), text)
        self._realtime.on_return(operation, node, index)
        operation.returned = True

    def on_reject(self, op: int) -> None:
        """A node told a client that its change of voters may not be; that ends the wish."""
        self._operations[op].returned = True

    # What the world does.

    def set_partitioned(self, active: bool) -> None:
        """Whether some nodes cannot reach some others now."""
        self._partitioned = active

    def on_heal(self, connected: Sequence[str]) -> None:
        """No fault from now on: `connected` are up, and reach each other, until the end."""
        self._partitioned = False
        self.progress.on_heal(connected)

    def check_final_state(self, states: Mapping[str, ClusterState]) -> None:
        """The end of the fault-free phase, with the states of all nodes that are up."""
        highest = self._acknowledged.highest
        self.progress.check_final_state(self.history, highest, self._operations.values())
        for node, state in states.items():
            applied = self.history.applied_index(node)
            if state.index != applied:
                text = f"its state is of index {state.index}, but it applied {applied}."
                raise Violation("applied in order", node, self._now(), text)
            self.history.check_digest(node, state.index, state.digest())
        for node in sorted(self.progress.connected_voters, key=self.history.applied_index)[-1:]:
            # One is enough: the others have just been shown to be equal, as far as they are.
            states[node].check()
            self.work.check_final_state(node, states[node])
