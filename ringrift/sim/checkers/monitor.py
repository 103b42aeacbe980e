"""The monitor that a simulation reports to, and its coverage counts.

A run without faults proves little, so `find_coverage_gaps` reports events that were too rare.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields
from statistics import median_low
from typing import Any

from ringrift.base.format import plural
from ringrift.cluster.pipeline.cluster.expiry import ClaimKey
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Applied, Claimed, Done, Result, SessionLost
from ringrift.cluster.state.state import ClusterState
from ringrift.node.raft.ready import SnapshotMetadata
from ringrift.sim.checkers.clients import (
    AcknowledgementChecker,
    LinearizabilityChecker,
    LivenessChecker,
    SessionChecker,
)
from ringrift.sim.checkers.history import (
    CommittedEntry,
    History,
    Now,
    Operation,
    Violation,
    Write,
)
from ringrift.sim.checkers.raft import LeaderChecker, LeaseChecker, MembershipChecker
from ringrift.sim.checkers.work import WorkChecker
from ringrift.wire.raft import NO_SESSION, Entry, Voters

FULL_RUN_SEEDS = 2_000
"""Number of seeds in a full run. Required coverage totals scale down for shorter runs."""


def _define_counter(name: str, floor: int, *, in_median: bool = False) -> Any:
    """Declare a coverage counter whose required minimum is `floor`.

    The minimum applies to the median seed if `in_median` is set, and otherwise to the total over a
    full run.
    """
    return field(default=0, metadata={"name": name, "floor": floor, "in_median": in_median})


@dataclass(slots=True)
class CoverageCounts:
    """Event counts for one seed."""

    acknowledged: int = _define_counter("acknowledged commands", 200, in_median=True)
    leader_changes: int = _define_counter("leader changes", 2, in_median=True)
    snapshot_installs: int = _define_counter("snapshot installs", 100)
    truncations: int = _define_counter("truncations by conflict", 100)
    changes_in_partition: int = _define_counter("membership changes in a partition", 100)
    torn_tails: int = _define_counter("torn tails", 100)
    lease_expiries: int = _define_counter("lease expiries", 100)
    retries_across_failover: int = _define_counter("retries answered across failover", 100)
    full_disk_recoveries: int = _define_counter("full-disk recoveries", 100)


def _aggregate_counts(
    seeds: Sequence[CoverageCounts],
) -> Iterator[tuple[Mapping[Any, Any], int, int]]:
    """Yield each counter's metadata, total and median across seeds."""
    for count in fields(CoverageCounts):
        counts = [getattr(coverage, count.name) for coverage in seeds]
        yield count.metadata, sum(counts), median_low(counts) if seeds else 0


def find_coverage_gaps(seeds: Sequence[CoverageCounts]) -> list[str]:
    """Return a message for each counter that is below its minimum."""
    missing: list[str] = []
    for count, total, median in _aggregate_counts(seeds):
        if count["in_median"]:
            actual, where, minimum = median, "in the median seed", count["floor"]
        else:
            actual, where = total, f"over {plural(len(seeds), 'seed')}"
            # Scale by the number of seeds, rounding up.
            minimum = max(1, min(count["floor"], -(-count["floor"] * len(seeds) // FULL_RUN_SEEDS)))
        if actual < minimum:
            missing.append(f"{count['name']}: {actual} {where}, expected at least {minimum}.")
    return missing


def format_coverage(seeds: Sequence[CoverageCounts]) -> list[str]:
    """Return one line per counter with its total and median across seeds."""
    return [
        f"{count['name']:34}{total:>10}   median {median}"
        for count, total, median in _aggregate_counts(seeds)
    ]


class InvariantMonitor:
    """All invariant checkers for one run of a cluster bootstrapped with `voters`.

    Events that concern a single checker are reported directly to `leaders`, `membership`, `history`
    or `progress`. `clock_of` reads a node's local clock and defaults to `now`.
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
        self._linearizability = LinearizabilityChecker(now)
        self._operations: dict[int, Operation] = {}
        self._writes: dict[tuple[int, int], Operation] = {}
        self._partitioned = False

    # Node events.

    def on_start(self, node: str, origin: SnapshotMetadata, log: Sequence[Entry]) -> None:
        """Report that a node started from a snapshot and a recovered log."""
        self.history.on_start(node, origin, log)
        self.membership.on_start(node, origin, log)
        self.progress.on_start(node)

    def on_elected(self, node: str, term: int) -> None:
        """Report an election win. Call once per term, when the node's role changes."""
        if self.leaders.newest_term:
            self.coverage.leader_changes += 1
        self.leaders.on_elected(node, term)
        self._leases.on_elected(node, self._clock_of(node))

    def on_config_append(
        self, node: str, term: int, index: int, voters: Voters, commit_index: int
    ) -> None:
        """Report that a leader or follower appended a configuration entry.

        `term` and `commit_index` are the node's current values, not the entry's. For a leader, call
        this before `on_apply` for any entry in the same step.
        """
        if self.leaders.is_leader(node, term):
            self.membership.on_propose(node, term, index, voters, commit_index)
        self.membership.on_append(node, index, voters)

    def on_truncate(self, node: str, after_index: int) -> None:
        """Report that a node truncated conflicting entries after `after_index`."""
        self.history.on_truncate(node, after_index)
        self.membership.on_truncate(node, after_index)
        self.coverage.truncations += 1

    def on_snapshot_install(self, node: str, origin: SnapshotMetadata) -> None:
        """Report that a received snapshot replaced a node's state and log."""
        self.history.on_snapshot_install(node, origin)
        self.membership.on_snapshot_install(node, origin)
        self.coverage.snapshot_installs += 1

    def on_apply(self, node: str, applied: Applied) -> None:
        """Report that a node applied its next entry. Call before responding to any client."""
        result = applied.result
        if isinstance(result, Claimed) and applied.first_index == applied.index:
            claims = [(item, result.claim) for item in result.items]
            self._leases.on_renew(node, claims, self._clock_of(node))
        if not self.history.on_apply(node, applied):
            return
        committed = CommittedEntry(node, applied, c.decode_command(applied.entry.command))
        self.progress.on_commit()
        self._sessions.on_commit(committed)
        self.work.on_commit(committed)
        self.membership.on_commit(committed)
        if applied.entry.voters is not None:
            self.progress.on_voters_change(applied.entry.voters)
            self.coverage.changes_in_partition += self._partitioned
        ran = applied.first_index == applied.index and not isinstance(applied.result, SessionLost)
        write = self._writes.get((applied.entry.session, applied.entry.seq))
        if ran and write is not None:
            self._linearizability.on_effect(write, node, applied.index)
        if (
            ran
            and isinstance(committed.command, c.ExpireClaim)
            and isinstance(applied.result, Done)
        ):
            self.coverage.lease_expiries += 1

    def on_renew(self, node: str, claims: Sequence[ClaimKey]) -> None:
        """Report that a leader accepted a worker's lease renewal."""
        self._leases.on_renew(node, claims, self._clock_of(node))

    def on_claim_expiry(self, node: str, claim: ClaimKey, lease_s: float) -> None:
        """Report that a leader proposes to expire a claim not renewed for `lease_s` seconds."""
        self._leases.on_claim_expiry(node, claim, lease_s, self._clock_of(node))

    # Client events.

    def on_write_call(self, op: int, session: int, seq: int, command: bytes) -> None:
        """Report the first attempt of a write. `op` is an ID chosen by the caller."""
        operation = Operation(op, self._now(), Write(session, seq, command))
        self._operations[op] = operation
        if session != NO_SESSION:
            self._writes[session, seq] = operation
        self._linearizability.on_call(operation)

    def on_read_call(self, op: int) -> None:
        """Report the start of a linearizable read."""
        self._operations[op] = Operation(op, self._now(), None)
        self._linearizability.on_call(self._operations[op])

    def on_retry(self, op: int) -> None:
        """Report that a client retried with the same (session, seq)."""
        self._operations[op].resent_term = self.leaders.newest_term

    def on_write_return(self, op: int, node: str, index: int, result: Result) -> None:
        """Report a node's response to a write. A write can get more than one response."""
        operation = self._operations[op]
        first = self._acknowledged.on_response(operation, node, index, result)
        self._linearizability.on_return(operation, node, index)
        operation.returned = True
        if first:
            self.coverage.acknowledged += 1
            applied = self.history.at(index)
            assert applied is not None
            # The retry followed a leader change but returned a result from the earlier term.
            if operation.resent_term > applied.entry.term:
                self.coverage.retries_across_failover += 1

    def on_read_return(self, op: int, node: str, index: int) -> None:
        """Report that a client read the state of `node` at exactly `index`."""
        operation = self._operations[op]
        if index > self.history.length:
            text = f"{operation} saw index {index}, which no node has applied."
            raise Violation("reads see only committed entries", node, self._now(), text)
        self._linearizability.on_return(operation, node, index)
        operation.returned = True

    def on_reject(self, op: int) -> None:
        """Report that a membership change was rejected, which completes the operation."""
        self._operations[op].returned = True

    # Environment events.

    def set_partitioned(self, active: bool) -> None:
        """Record whether the network is currently partitioned."""
        self._partitioned = active

    def on_heal(self, connected: Sequence[str]) -> None:
        """Report that all faults have ended and the `connected` nodes will stay reachable."""
        self._partitioned = False
        self.progress.on_heal(connected)

    def check_final_state(self, states: Mapping[str, ClusterState]) -> None:
        """Check the states of all running nodes at the end of the fault-free phase."""
        highest = self._acknowledged.highest
        self.progress.check_final_state(self.history, highest, self._operations.values())
        for node, state in states.items():
            applied = self.history.applied_index(node)
            if state.index != applied:
                text = f"state is at index {state.index}, but the applied index is {applied}."
                raise Violation("applied in order", node, self._now(), text)
            self.history.check_digest(node, state.index, state.digest())
        for node in sorted(self.progress.connected_voters, key=self.history.applied_index)[-1:]:
            # Checking one node is enough, because the digests were compared above.
            states[node].check()
            self.work.check_final_state(node, states[node])
