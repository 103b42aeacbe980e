"""The one object that a simulation reports to, and counts of what happened.

A run in which nothing went wrong has proven nothing: `floors` says what happened too rarely.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, fields
from statistics import median_low
from typing import Any

from ringrift.node.pipeline.expiry import ClaimKey
from ringrift.node.raft.ready import Origin
from ringrift.node.sim.checkers.clients import Acknowledged, Progress, Realtime, Sessions
from ringrift.node.sim.checkers.history import Decided, History, Now, Operation, Violation, Write
from ringrift.node.sim.checkers.raft import Leaders, Leases, Membership
from ringrift.node.sim.checkers.work import Work
from ringrift.node.state import commands as c
from ringrift.node.state.results import Applied, Claimed, Done, Result, SessionLost
from ringrift.node.state.state import ClusterState
from ringrift.wire.raft import NO_SESSION, Entry, Voters

FULL_RUN = 2_000
"""Seeds for which the floors of sums are meant; with fewer they shrink in proportion."""


def _count(name: str, floor: int, *, in_median: bool = False) -> Any:
    """A count, and its floor: in the median seed, or in the sum over `FULL_RUN` seeds."""
    return field(default=0, metadata={"name": name, "floor": floor, "in_median": in_median})


@dataclass(slots=True)
class Tally:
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


def _summed(seeds: Sequence[Tally]) -> Iterator[tuple[Mapping[Any, Any], int, int]]:
    """Each count with its sum and its median over the seeds."""
    for count in fields(Tally):
        counts = [getattr(tally, count.name) for tally in seeds]
        yield count.metadata, sum(counts), median_low(counts) if seeds else 0


def floors(seeds: Sequence[Tally]) -> list[str]:
    """A sentence for each count that is too low for the run to mean what it should."""
    missing: list[str] = []
    for count, total, middle in _summed(seeds):
        if count["in_median"]:
            found, where, least = middle, "in the median seed", count["floor"]
        else:
            found, where = total, f"over {len(seeds)} seed{'' if len(seeds) == 1 else 's'}"
            # In proportion to the seeds that ran, rounded up.
            least = max(1, min(count["floor"], -(-count["floor"] * len(seeds) // FULL_RUN)))
        if found < least:
            are = "is" if least == 1 else "are"
            missing.append(f"{count['name']}: {found} {where}, {least} {are} the least.")
    return missing


def report(seeds: Sequence[Tally]) -> list[str]:
    """A line for each count: its sum and the median over the seeds."""
    return [
        f"{count['name']:34}{total:>10}   median {middle}"
        for count, total, middle in _summed(seeds)
    ]


class Observer:
    """All rules over one run of a cluster founded with `voters`. See the package's docstring.

    What concerns one rule alone is told to `leaders`, `membership`, `history` or `progress`.

    `clock_of` reads a node's own clock, where that is not `now`.
    """

    def __init__(
        self, now: Now, voters: Voters, clock_of: Callable[[str], float] | None = None
    ) -> None:
        self.tally = Tally()
        self.history = History(now)
        self.work = Work(now)
        self._now = now
        self._clock_of: Callable[[str], float] = clock_of or (lambda _: now())
        self.leaders = Leaders(now)
        self._leases = Leases(now)
        self._sessions = Sessions(now)
        self.membership = Membership(now, voters, self.history)
        self.progress = Progress(now, voters)
        self._acknowledged = Acknowledged(now, self.history)
        self._realtime = Realtime(now)
        self._operations: dict[int, Operation] = {}
        self._writes: dict[tuple[int, int], Operation] = {}
        self._partitioned = False

    # What nodes do.

    def started(self, node: str, origin: Origin, log: Sequence[Entry]) -> None:
        """A node's life begins with the state of a snapshot and the log recovered after it."""
        self.history.started(node, origin, log)
        self.membership.started(node, origin, log)
        self.progress.started(node)

    def became_leader(self, node: str, term: int) -> None:
        """A node won an election; once a term, at the moment its role changes."""
        if self.leaders.newest_term:
            self.tally.leader_changes += 1
        self.leaders.became_leader(node, term)
        self._leases.leads(node, self._clock_of(node))

    def config_appended(
        self, node: str, term: int, index: int, voters: Voters, commit_index: int
    ) -> None:
        """A node in `term`, leader or follower, put an entry with `voters` into its log.

        `term` is the node's own now, not the entry's; `commit_index` likewise. For a leader, call
        this before `applied` of anything that came with the append.
        """
        if self.leaders.leads(node, term):
            self.membership.proposed(node, term, index, voters, commit_index)
        self.membership.appended(node, index, voters)

    def truncated(self, node: str, after_index: int) -> None:
        """A node dropped the entries after `after_index`, for another leader's differ."""
        self.history.truncated(node, after_index)
        self.membership.truncated(node, after_index)
        self.tally.truncations += 1

    def installed(self, node: str, origin: Origin) -> None:
        """A node's state and log were replaced by a snapshot that another node sent."""
        self.history.installed(node, origin)
        self.membership.installed(node, origin)
        self.tally.snapshot_installs += 1

    def applied(self, node: str, applied: Applied) -> None:
        """A node applied its next entry; before any client is answered because of it."""
        result = applied.result
        if isinstance(result, Claimed) and applied.first_index == applied.index:
            claims = [(item, result.claim) for item in result.items]
            self._leases.heard(node, claims, self._clock_of(node))
        if not self.history.applied(node, applied):
            return
        decided = Decided(node, applied, c.decode_command(applied.entry.command))
        self.progress.decided()
        self._sessions.decided(decided)
        self.work.decided(decided)
        self.membership.decided(decided)
        if applied.entry.voters is not None:
            self.progress.voters_changed(applied.entry.voters)
            self.tally.changes_in_partition += self._partitioned
        ran = applied.first_index == applied.index and not isinstance(applied.result, SessionLost)
        write = self._writes.get((applied.entry.session, applied.entry.seq))
        if ran and write is not None:
            self._realtime.effective(write, node, applied.index)
        if ran and isinstance(decided.command, c.ExpireClaim) and isinstance(applied.result, Done):
            self.tally.lease_expiries += 1

    def renewed(self, node: str, claims: Sequence[ClaimKey]) -> None:
        """A leader took a worker's renewal of its claims."""
        self._leases.heard(node, claims, self._clock_of(node))

    def ends_claim(self, node: str, claim: ClaimKey, term_s: float) -> None:
        """A leader proposes to end a claim that it has not heard of for `term_s` seconds."""
        self._leases.ends(node, claim, term_s, self._clock_of(node))

    # What clients see.

    def write_called(self, op: int, session: int, seq: int, command: bytes) -> None:
        """A client sends a command for the first time; `op` is a number of the caller's choice."""
        operation = Operation(op, self._now(), Write(session, seq, command))
        self._operations[op] = operation
        if session != NO_SESSION:
            self._writes[session, seq] = operation
        self._realtime.called(operation)

    def read_called(self, op: int) -> None:
        """A client asks for a linearizable read."""
        self._operations[op] = Operation(op, self._now(), None)
        self._realtime.called(self._operations[op])

    def resent(self, op: int) -> None:
        """A client sends the same command, with the same (session, seq), again."""
        self._operations[op].resent_term = self.leaders.newest_term

    def write_returned(self, op: int, node: str, index: int, result: Result) -> None:
        """A client gets the answer of a node: what `Proposed` says. May come more than once."""
        operation = self._operations[op]
        first = self._acknowledged.answered(operation, node, index, result)
        self._realtime.returned(operation, node, index)
        operation.returned = True
        if first:
            self.tally.acknowledged += 1
            applied = self.history.at(index)
            assert applied is not None
            # Sent again when somebody else led already, and answered with what ran before that.
            if operation.resent_term > applied.entry.term:
                self.tally.retries_across_failover += 1

    def read_returned(self, op: int, node: str, index: int) -> None:
        """A client read a state of `node` that held everything up to `index`, and no more."""
        operation = self._operations[op]
        if index > self.history.length:
            text = f"{operation} saw index {index}, which no node has applied."
            raise Violation("a read sees only what was decided", node, self._now(), text)
        self._realtime.returned(operation, node, index)
        operation.returned = True

    def refused(self, op: int) -> None:
        """A node told a client that its change of voters may not be; that ends the wish."""
        self._operations[op].returned = True

    # What the world does.

    def partitioned(self, active: bool) -> None:
        """Whether some nodes cannot reach some others now."""
        self._partitioned = active

    def healed(self, connected: Sequence[str]) -> None:
        """No fault from now on: `connected` are up, and reach each other, until the end."""
        self._partitioned = False
        self.progress.healed(connected)

    def finished(self, states: Mapping[str, ClusterState]) -> None:
        """The end of the fault-free phase, with the states of all nodes that are up."""
        highest = self._acknowledged.highest
        self.progress.finished(self.history, highest, self._operations.values())
        for node, state in states.items():
            applied = self.history.applied_index(node)
            if state.index != applied:
                text = f"its state is of index {state.index}, but it applied {applied}."
                raise Violation("applied in order", node, self._now(), text)
            self.history.state(node, state.index, state.digest())
        for node in sorted(self.progress.awaited, key=self.history.applied_index)[-1:]:
            # One is enough: the others have just been shown to be equal, as far as they are.
            states[node].check()
            self.work.agrees(node, states[node])
