"""Client-facing invariants: durable responses, linearizability, deduplication and liveness.

The state is a function of the log, so operations are linearizable if index order agrees with real
time: an operation must follow every operation that returned before it started. Checking this needs
only the highest index returned so far, and its value when each operation started. Sessions are
checked against an independent model built from entry results.
"""

from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass, field

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.results import Applied, Done, Result, SessionLost, SessionOpened
from ringrift.cluster.state.sessions import WINDOW
from ringrift.sim.checkers.history import (
    CLUSTER,
    CommittedEntry,
    History,
    Now,
    Operation,
    Violation,
)
from ringrift.sim.checkers.rules import Rule
from ringrift.wire.raft import NO_SESSION, Voters


class AcknowledgementChecker:
    """A checker that compares client responses with the history and with earlier responses.

    One comparison per response is enough, because `History` verifies that entries never change.
    """

    def __init__(self, now: Now, history: History) -> None:
        self._now = now
        self._history = history
        self._responses: dict[tuple[int, int], tuple[int, Result]] = {}
        self.highest = 0  # highest acknowledged index

    def on_response(self, operation: Operation, node: str, index: int, result: Result) -> bool:
        """Check a response and return whether it is the command's first acknowledgement."""
        write = operation.write
        assert write is not None
        if isinstance(result, SessionLost):
            return False
        key = (write.session, write.seq)
        earlier = self._responses.get(key)
        if earlier is not None:
            if earlier != (index, result):
                text = (
                    f"{operation} returned {result} at {index}, but previously returned "
                    f"{earlier[1]} at {earlier[0]}."
                )
                raise Violation("retries return the same result", node, self._now(), text)
            return False
        self._check_against_history(operation, node, index, result)
        if write.session != NO_SESSION:
            self._responses[key] = (index, result)
        self.highest = max(self.highest, index)
        return not operation.returned

    def _check_against_history(
        self, operation: Operation, node: str, index: int, result: Result
    ) -> None:
        applied = self._history.at(index)
        if applied is None:
            text = f"{operation} was acknowledged at {index}, which no node has applied."
        else:
            entry = applied.entry
            if (entry.session, entry.seq, entry.command) != operation.write:
                text = f"{operation} was acknowledged at {index}, which holds another command."
            elif applied.first_index != index:
                text = (
                    f"{operation} was acknowledged at {index}, which duplicates entry "
                    f"{applied.first_index}."
                )
            elif applied.result != result:
                text = f"{operation} returned {result}, but its result was {applied.result}."
            else:
                return
        raise Violation("acknowledged commands survive", node, self._now(), text)


class LinearizabilityChecker:
    """A checker for the real-time order of operations, O(1) per event.

    Call order defines real-time order. Virtual timestamps are used only in messages.
    """

    def __init__(self, now: Now) -> None:
        self._now = now
        self._max_returned = 0
        self._owners: dict[int, tuple[int, int]] = {}

    def on_call(self, operation: Operation) -> None:
        """Record the start of an operation. Retries belong to the same operation."""
        operation.floor = self._max_returned

    def on_effect(self, operation: Operation, node: str, index: int) -> None:
        """Check a write that took effect at `index`, whether or not it was acknowledged."""
        self._check_write_order(operation, node, index)

    def on_return(self, operation: Operation, node: str, index: int) -> None:
        """Check the index returned by a write or observed by a read."""
        if operation.write is not None:
            self._check_write_order(operation, node, index)
            self._check_unique_index(operation, node, index)
        elif index < operation.floor:
            text = self._format_order_violation(operation, index)
            raise Violation("reads are linearizable", node, self._now(), text)
        self._max_returned = max(self._max_returned, index)

    def _check_write_order(self, operation: Operation, node: str, index: int) -> None:
        if index <= operation.floor:
            text = self._format_order_violation(operation, index)
            rule: Rule = "writes are linearizable"
            raise Violation(rule, node, self._now(), text)

    def _check_unique_index(self, operation: Operation, node: str, index: int) -> None:
        write = operation.write
        assert write is not None
        # Commands without a session are identified by their operation ID.
        session, seq = write.session, write.seq
        name = (NO_SESSION, operation.id) if session == NO_SESSION else (session, seq)
        if self._owners.setdefault(index, name) != name:
            text = f"{operation} returned index {index}, which belongs to another write."
            raise Violation("at most one write per index", node, self._now(), text)

    @staticmethod
    def _format_order_violation(operation: Operation, index: int) -> str:
        return (
            f"{operation}, called at {operation.called_at:.3f} s, has index {index}, "
            f"but index {operation.floor} was returned to a client before that call."
        )


@dataclass(slots=True)
class _Session:
    owner: str
    boot: int
    last_index: int
    open: bool = True
    first: dict[int, Applied] = field(default_factory=dict[int, Applied])


class SessionChecker:
    """A model of all sessions that records the first execution of each sequence number."""

    def __init__(self, now: Now) -> None:
        self._now = now
        self._sessions: dict[int, _Session] = {}

    def on_commit(self, committed: CommittedEntry) -> None:
        applied, command = committed.applied, committed.command
        if isinstance(command, c.OpenSession):
            self._on_open(applied, command)
        elif isinstance(command, c.NoOp) or applied.entry.session == NO_SESSION:
            if applied.first_index != applied.index:
                raise self._make_violation(
                    "a command runs once", committed, "was deduplicated without a session"
                )
        elif isinstance(applied.result, SessionLost):
            self._check_rejection(committed)
        else:
            self._check_execution(committed)

    def _on_open(self, applied: Applied, command: c.OpenSession) -> None:
        if not isinstance(applied.result, SessionOpened):
            return
        for session in self._sessions.values():
            if session.owner == command.owner and session.boot < command.boot:
                session.open = False
        self._sessions[applied.index] = _Session(command.owner, command.boot, applied.index)

    def _check_rejection(self, committed: CommittedEntry) -> None:
        """Check that a rejected command had a closed session or an expired sequence number."""
        applied = committed.applied
        session = self._sessions.get(applied.entry.session)
        if applied.events or applied.first_index != applied.index:
            raise self._make_violation(
                "a command runs once", committed, "was rejected but had an effect"
            )
        if session is not None and session.open and len(session.first) <= WINDOW:
            raise self._make_violation(
                "a session in use stays open", committed, "was rejected without cause"
            )

    def _check_execution(self, committed: CommittedEntry) -> None:
        applied = committed.applied
        session = self._sessions.get(applied.entry.session)
        if session is None or not session.open:
            rule: Rule = "commands require an open session"
            raise self._make_violation(rule, committed, "ran in a session that is not open")
        first = session.first.get(applied.entry.seq)
        if first is not None:
            self._check_duplicate(committed, first)
            return
        if applied.first_index != applied.index:
            text = f"was wrongly treated as a duplicate of entry {applied.first_index}"
            raise self._make_violation("a command runs once", committed, text)
        session.first[applied.entry.seq] = applied
        if isinstance(committed.command, c.ExpireSession) and isinstance(applied.result, Done):
            self._check_expiry(committed, committed.command)
        session.last_index = applied.index

    def _check_duplicate(self, committed: CommittedEntry, first: Applied) -> None:
        applied = committed.applied
        if applied.first_index != first.index:
            text = f"duplicates entry {first.index} but ran again"
            raise self._make_violation("a command runs once", committed, text)
        if applied.result != first.result or applied.events:
            text = f"duplicates entry {first.index} with a different result or effect"
            raise self._make_violation("a command runs once", committed, text)

    def _check_expiry(self, committed: CommittedEntry, command: c.ExpireSession) -> None:
        session = self._sessions.get(command.session)
        if session is None or not session.open:
            return
        if session.last_index > command.last_index:
            text = f"expired a session that was used by entry {session.last_index}"
            raise self._make_violation("a session in use stays open", committed, text)
        session.open = False

    def _make_violation(self, rule: Rule, committed: CommittedEntry, text: str) -> Violation:
        entry = committed.applied.entry
        message = f"entry {entry.index} ({entry.session}, {entry.seq}) {text}."
        return Violation(rule, committed.node, self._now(), message)


LEADER_WITHIN_S = 10.0
"""Maximum time from healing until all connected voters agree on a leader."""
CAUGHT_UP_WITHIN_S = 1.0
"""Entries committed this close to the end of a run need not have reached every voter."""


class LivenessChecker:
    """A checker that verifies that the cluster elects a leader and converges after faults end."""

    def __init__(self, now: Now, voters: Voters) -> None:
        self._now = now
        self._voters = voters
        self._known_leaders: dict[str, tuple[int, str]] = {}
        self._connected: frozenset[str] = frozenset()
        self._healed_at: float | None = None
        self._agreed_at: float | None = None
        self._commit_times: list[float] = []

    def on_commit(self) -> None:
        self._commit_times.append(self._now())

    def on_leader_change(self, node: str, term: int, leader: str | None) -> None:
        """Record a node's view of the leader. Call on every change."""
        if leader is None:
            self._known_leaders.pop(node, None)
        else:
            self._known_leaders[node] = (term, leader)
            self._update_agreement()

    def on_start(self, node: str) -> None:
        self._known_leaders.pop(node, None)

    def on_voters_change(self, voters: Voters) -> None:
        self._voters = voters
        self._update_agreement()

    def on_heal(self, connected: Iterable[str]) -> None:
        """Record that all faults have ended and the `connected` nodes will stay reachable."""
        self._connected = frozenset(connected)
        self._healed_at, self._agreed_at = self._now(), None
        self._update_agreement()

    @property
    def connected_voters(self) -> tuple[str, ...]:
        """The voters that are connected and therefore must make progress."""
        return tuple(node for node in self._voters if node in self._connected)

    def check_final_state(
        self, history: History, acknowledged: int, operations: Iterable[Operation]
    ) -> None:
        """Check liveness at the end of a run. `acknowledged` is the highest acknowledged index."""
        assert self._healed_at is not None, "a run must end with a fault-free phase"
        self._check_leader(self._healed_at)
        due = bisect_right(self._commit_times, self._now() - CAUGHT_UP_WITHIN_S)
        for node in self.connected_voters:
            applied = history.applied_index(node)
            if applied < max(due, acknowledged):
                text = f"applied only {applied} of {history.length} entries by the end of the run."
                raise Violation("voters catch up", node, self._now(), text)
        for operation in operations:
            if not operation.returned:
                text = f"{operation}, called at {operation.called_at:.3f} s, never completed."
                raise Violation("operations terminate", CLUSTER, self._now(), text)

    def _update_agreement(self) -> None:
        if (
            self._healed_at is not None
            and self._agreed_at is None
            and self._find_disagreeing_voter() is None
        ):
            self._agreed_at = self._now()

    def _find_disagreeing_voter(self) -> str | None:
        """Return a connected voter that does not know the latest leader, if there is one."""
        voters = self.connected_voters
        newest = max((self._known_leaders.get(node, (0, "")) for node in voters), default=(0, ""))
        for node in voters:
            if node not in self._known_leaders or self._known_leaders[node] != newest:
                return node
        return None

    def _check_leader(self, healed_at: float) -> None:
        if self._agreed_at is None:
            text = f"did not agree on a leader after faults ended at {healed_at:.3f} s."
            node = self._find_disagreeing_voter() or CLUSTER
        elif self._agreed_at - healed_at > LEADER_WITHIN_S:
            text = (
                f"voters agreed on a leader only {self._agreed_at - healed_at:.3f} s after healing."
            )
            node = CLUSTER
        else:
            return
        raise Violation("a leader is elected within 10 s of recovery", node, self._now(), text)
