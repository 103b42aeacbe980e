"""What clients may rely on: answers that last, real-time order, commands that run once, progress.

The state is a function of the history, so operations are linearizable if the order of their indices
agrees with real time: whatever returned before an operation was called comes before it. It is
enough to remember the highest index that was ever answered, and its value when each operation
began. Sessions are judged by a second, independent account of them, kept from results of entries
alone.
"""

from bisect import bisect_right
from collections.abc import Iterable
from dataclasses import dataclass, field

from ringrift.node.sim.checkers.history import (
    CLUSTER,
    CommittedEntry,
    History,
    Now,
    Operation,
    Rule,
    Violation,
)
from ringrift.node.state import commands as c
from ringrift.node.state.charter import WINDOW
from ringrift.node.state.results import Applied, Done, Result, SessionLost, SessionOpened
from ringrift.wire.raft import NO_SESSION, Voters


class AcknowledgementChecker:
    """The answers that clients got, by (session, seq).

    Comparing with the history once is enough: it never changes, which `History` sees to.
    """

    def __init__(self, now: Now, history: History) -> None:
        self._now = now
        self._history = history
        self._answers: dict[tuple[int, int], tuple[int, Result]] = {}
        self.highest = 0  # index of an acknowledged command

    def on_response(self, operation: Operation, node: str, index: int, result: Result) -> bool:
        """Whether the answer acknowledges the command for the first time."""
        write = operation.write
        assert write is not None
        if isinstance(result, SessionLost):
            return False
        key = (write.session, write.seq)
        earlier = self._answers.get(key)
        if earlier is not None:
            if earlier != (index, result):
                text = (
                    f"{operation} was answered with {result} at {index}, "
                    f"before that with {earlier[1]} at {earlier[0]}."
                )
                raise Violation("answers never change", node, self._now(), text)
            return False
        self._compare(operation, node, index, result)
        if write.session != NO_SESSION:
            self._answers[key] = (index, result)
        self.highest = max(self.highest, index)
        return not operation.returned

    def _compare(self, operation: Operation, node: str, index: int, result: Result) -> None:
        applied = self._history.at(index)
        if applied is None:
            text = f"{operation} was acknowledged at {index}, which no node has applied."
        else:
            entry = applied.entry
            if (entry.session, entry.seq, entry.command) != operation.write:
                text = f"{operation} was acknowledged at {index}, where another command stands."
            elif applied.first_index != index:
                text = (
                    f"{operation} was acknowledged at {index}, where it repeats entry "
                    f"{applied.first_index}."
                )
            elif applied.result != result:
                text = f"{operation} was answered with {result}, but gave {applied.result}."
            else:
                return
        raise Violation("acknowledged commands survive", node, self._now(), text)


class LinearizabilityChecker:
    """Shown calls, effects and returns in the order in which they happen, O(1) each.

    The order of these calls is the real-time order; their virtual times are only for messages.
    """

    def __init__(self, now: Now) -> None:
        self._now = now
        self._told = 0
        self._owners: dict[int, tuple[int, int]] = {}

    def on_call(self, operation: Operation) -> None:
        """A client asks for the first time (a retry is the same operation)."""
        operation.floor = self._told

    def on_effect(self, operation: Operation, node: str, index: int) -> None:
        """A write, answered or not, was run as entry `index`."""
        self._follows(operation, node, index)

    def on_return(self, operation: Operation, node: str, index: int) -> None:
        """A client is told the index of its write, or the index up to which its read saw."""
        if operation.write is not None:
            self._follows(operation, node, index)
            self._owns(operation, node, index)
        elif index < operation.floor:
            text = self._text(operation, index)
            raise Violation("a read sees all that returned before it", node, self._now(), text)
        self._told = max(self._told, index)

    def _follows(self, operation: Operation, node: str, index: int) -> None:
        if index <= operation.floor:
            text = self._text(operation, index)
            rule: Rule = "a write follows all that returned before it"
            raise Violation(rule, node, self._now(), text)

    def _owns(self, operation: Operation, node: str, index: int) -> None:
        write = operation.write
        assert write is not None
        # Commands outside sessions have no name but their operation's.
        session, seq = write.session, write.seq
        name = (NO_SESSION, operation.id) if session == NO_SESSION else (session, seq)
        if self._owners.setdefault(index, name) != name:
            text = f"{operation} was answered with index {index}, which is that of another write."
            raise Violation("one write an index", node, self._now(), text)

    @staticmethod
    def _text(operation: Operation, index: int) -> str:
        return (
            f"{operation}, called at {operation.called_at:.3f} s, has index {index}, "
            f"but index {operation.floor} had been told to a client before that call."
        )


@dataclass(slots=True)
class _Session:
    owner: str
    boot: int
    last_index: int
    open: bool = True
    first: dict[int, Applied] = field(default_factory=dict[int, Applied])


class SessionChecker:
    """Every session there ever was, with the first run of each of its numbers."""

    def __init__(self, now: Now) -> None:
        self._now = now
        self._sessions: dict[int, _Session] = {}

    def on_commit(self, decided: CommittedEntry) -> None:
        applied, command = decided.applied, decided.command
        if isinstance(command, c.OpenSession):
            self._opened(applied, command)
        elif isinstance(command, c.NoOp) or applied.entry.session == NO_SESSION:
            if applied.first_index != applied.index:
                raise self._broken("a command runs once", decided, "repeats one of no session")
        elif isinstance(applied.result, SessionLost):
            self._lost(decided)
        else:
            self._ran(decided)

    def _opened(self, applied: Applied, command: c.OpenSession) -> None:
        if not isinstance(applied.result, SessionOpened):
            return
        for session in self._sessions.values():
            if session.owner == command.owner and session.boot < command.boot:
                session.open = False
        self._sessions[applied.index] = _Session(command.owner, command.boot, applied.index)

    def _lost(self, decided: CommittedEntry) -> None:
        """A refusal has its reason: the session ended, or the number is older than the window."""
        applied = decided.applied
        session = self._sessions.get(applied.entry.session)
        if applied.events or applied.first_index != applied.index:
            raise self._broken("a command runs once", decided, "was refused and yet had an effect")
        if session is not None and session.open and len(session.first) <= WINDOW:
            raise self._broken("a session in use stays open", decided, "was refused without cause")

    def _ran(self, decided: CommittedEntry) -> None:
        applied = decided.applied
        session = self._sessions.get(applied.entry.session)
        if session is None or not session.open:
            rule: Rule = "a command of no open session never runs"
            raise self._broken(rule, decided, "ran in a session that is not open")
        first = session.first.get(applied.entry.seq)
        if first is not None:
            self._repeated(decided, first)
            return
        if applied.first_index != applied.index:
            text = f"did not run, for the sake of entry {applied.first_index}, which is another"
            raise self._broken("a command runs once", decided, text)
        session.first[applied.entry.seq] = applied
        if isinstance(decided.command, c.ExpireSession) and isinstance(applied.result, Done):
            self._expired(decided, decided.command)
        session.last_index = applied.index

    def _repeated(self, decided: CommittedEntry, first: Applied) -> None:
        applied = decided.applied
        if applied.first_index != first.index:
            text = f"is the same as entry {first.index} and ran again"
            raise self._broken("a command runs once", decided, text)
        if applied.result != first.result or applied.events:
            text = f"repeats entry {first.index} with another result or effect"
            raise self._broken("a command runs once", decided, text)

    def _expired(self, decided: CommittedEntry, command: c.ExpireSession) -> None:
        session = self._sessions.get(command.session)
        if session is None or not session.open:
            return
        if session.last_index > command.last_index:
            text = f"ended a session that was used by entry {session.last_index}"
            raise self._broken("a session in use stays open", decided, text)
        session.open = False

    def _broken(self, rule: Rule, decided: CommittedEntry, text: str) -> Violation:
        entry = decided.applied.entry
        sentence = f"entry {entry.index} ({entry.session}, {entry.seq}) {text}."
        return Violation(rule, decided.node, self._now(), sentence)


LEADER_WITHIN_S = 10.0
"""From healing until all connected voters know one leader."""
CAUGHT_UP_WITHIN_S = 1.0
"""What was decided later than this before the end may not have reached everybody yet."""


class LivenessChecker:
    """Who takes whom for the leader, and since when they agree after healing."""

    def __init__(self, now: Now, voters: Voters) -> None:
        self._now = now
        self._voters = voters
        self._seen: dict[str, tuple[int, str]] = {}
        self._connected: frozenset[str] = frozenset()
        self._healed_at: float | None = None
        self._led_at: float | None = None
        self._decided_at: list[float] = []

    def on_commit(self) -> None:
        self._decided_at.append(self._now())

    def on_leader_change(self, node: str, term: int, leader: str | None) -> None:
        """Report every change of a node's mind."""
        if leader is None:
            self._seen.pop(node, None)
        else:
            self._seen[node] = (term, leader)
            self._judge()

    def on_start(self, node: str) -> None:
        self._seen.pop(node, None)

    def on_voters_change(self, voters: Voters) -> None:
        self._voters = voters
        self._judge()

    def on_heal(self, connected: Iterable[str]) -> None:
        """No fault from now on: these nodes are up and reach each other."""
        self._connected = frozenset(connected)
        self._healed_at, self._led_at = self._now(), None
        self._judge()

    @property
    def connected_voters(self) -> tuple[str, ...]:
        """The voters that are connected: those that must be heard of."""
        return tuple(node for node in self._voters if node in self._connected)

    def check_final_state(
        self, history: History, acknowledged: int, operations: Iterable[Operation]
    ) -> None:
        """The fault-free phase is over; `acknowledged` is the highest index told to a writer."""
        assert self._healed_at is not None, "a run ends with a fault-free phase"
        self._check_leader(self._healed_at)
        due = bisect_right(self._decided_at, self._now() - CAUGHT_UP_WITHIN_S)
        for node in self.connected_voters:
            behind = history.applied_index(node)
            if behind < max(due, acknowledged):
                text = f"it has applied {behind} of {history.length} entries at the end."
                raise Violation("voters catch up", node, self._now(), text)
        for operation in operations:
            if not operation.returned:
                text = f"{operation}, called at {operation.called_at:.3f} s, was never answered."
                raise Violation("operations end", CLUSTER, self._now(), text)

    def _judge(self) -> None:
        if self._healed_at is not None and self._led_at is None and self._dissenter() is None:
            self._led_at = self._now()

    def _dissenter(self) -> str | None:
        """An awaited voter that knows no leader, or another than most recently led."""
        awaited = self.connected_voters
        newest = max((self._seen.get(node, (0, "")) for node in awaited), default=(0, ""))
        for node in awaited:
            if node not in self._seen or self._seen[node] != newest:
                return node
        return None

    def _check_leader(self, healed_at: float) -> None:
        if self._led_at is None:
            text = (
                f"it never agreed on a leader with all others since healing at {healed_at:.3f} s."
            )
            node = self._dissenter() or CLUSTER
        elif self._led_at - healed_at > LEADER_WITHIN_S:
            text = (
                f"all voters knew one leader only {self._led_at - healed_at:.3f} s after healing."
            )
            node = CLUSTER
        else:
            return
        raise Violation("a leader within 10 s of healing", node, self._now(), text)
