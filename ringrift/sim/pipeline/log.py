"""A single log that commits every proposal immediately, with real sessions and access rules."""

from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from ringrift.cluster.state import commands as c
from ringrift.cluster.state import formats
from ringrift.cluster.state.results import Applied, Refused, Result, SessionLost, SessionOpened
from ringrift.cluster.state.state import ClusterState
from ringrift.node.net.access import authorize_proposal
from ringrift.sim.checkers.history import CLUSTER, Violation
from ringrift.sim.checkers.rules import Rule
from ringrift.sim.network import EventQueue
from ringrift.sim.pipeline_coverage import PipelineCounts
from ringrift.sim.trace import Trace
from ringrift.wire.raft import NO_SESSION, Entry, Voters

START_MS: Final = 1_800_000_000_000
SHADOWED_ENTRIES: Final = 100
"""Entries that both states apply after a reload. A wrongly rebuilt index shows only in use."""
_ROUTINE: Final = (
    c.AddWork, c.ClaimWork, c.CompleteWork, c.RegisterShard, c.ReportFiles, c.OpenSession,
    c.ExpireSession, c.EvictWork, c.ConfirmStage, c.CastVote,
)  # fmt: skip
"""Commands that only the verbose trace shows."""


class ForbiddenError(Exception):
    """The access rules rejected a proposal."""


@dataclass(slots=True)
class Proposer:
    """The client session of one boot of a node."""

    node: str
    boot: int
    session: int = NO_SESSION
    seq: int = 0


class Log:
    """The cluster's log and state.

    Attributes:
        observers: Called with the proposing node, the command and its effect after each entry.
    """

    def __init__(self, events: EventQueue, trace: Trace, counts: PipelineCounts) -> None:
        self.state = ClusterState()
        self.term = 1
        self.leader = ""
        self.observers: list[Callable[[str, c.Command, Applied], None]] = []
        self._events = events
        self._trace = trace
        self._counts = counts
        self._shadow: ClusterState | None = None
        self._shadow_until = 0

    @property
    def now_ms(self) -> int:
        return START_MS + round(1000 * self._events.now)

    @property
    def format(self) -> int:
        return self.state.parameters.current.format

    def build_violation(self, rule: Rule, text: str, node: str = CLUSTER) -> Violation:
        return Violation(rule, node, self._events.now, text)

    def propose(self, proposer: Proposer, command: c.Command) -> Result:
        """Commit a node's command, opening a session first if it has none.

        Raises:
            CommandError: The command is invalid, or too new for the state format.
            ForbiddenError: The node may not propose it.
        """
        if proposer.session not in self.state.sessions.rows:
            self.open_session(proposer)
        proposer.seq += 1
        result = self._submit(proposer.node, command, proposer.session, proposer.seq)
        assert not isinstance(result, SessionLost), result
        return result

    def open_session(self, proposer: Proposer) -> None:
        result = self.request_session(proposer)
        if not isinstance(result, SessionOpened):
            text = f"cannot open a session: {result}"
            raise self.build_violation("no command is refused forever", text, proposer.node)
        proposer.session = result.session
        proposer.seq = 0

    def request_session(self, proposer: Proposer) -> Result:
        command = c.OpenSession(owner=proposer.node, boot=proposer.boot)
        return self._submit(proposer.node, command, NO_SESSION, 0)

    def create(self, voter: str, state_format: int) -> None:
        """Append the first entry of a new cluster."""
        self._append(voter, c.ChangeVoters(format=state_format), NO_SESSION, 0, (voter,))

    def change_voters(self, voters: Voters) -> None:
        self._append(self.leader, c.ChangeVoters(), NO_SESSION, 0, voters)

    def start_term(self, leader: str, reloaded: ClusterState) -> None:
        """Continue under a new leader, whose state was loaded from a snapshot."""
        self._shadow = self.state
        self._shadow_until = self.state.index + SHADOWED_ENTRIES
        self.state = reloaded
        self.term += 1
        self.leader = leader
        self._append(leader, c.NoOp(), NO_SESSION, 0)

    def _submit(self, node: str, command: c.Command, session: int, seq: int) -> Result:
        formats.require(command, self.format)
        if node != self.leader:
            reason = authorize_proposal(self.state, node, session, command)
            if reason is not None:
                self._counts.events["forbidden"] += 1
                self._trace.add_event(node, f"{type(command).__name__} is forbidden")
                raise ForbiddenError(reason)
        return self._append(node, command, session, seq)

    def _append(
        self, node: str, command: c.Command, session: int, seq: int, voters: Voters | None = None
    ) -> Result:
        data = c.encode_command(command)
        entry = Entry(self.state.index + 1, self.term, self.now_ms, session, seq, data, voters)
        applied = self.state.apply(entry)
        if not isinstance(applied.result, Refused):
            self._counts.applied[type(command).__name__] += 1
        if not isinstance(command, _ROUTINE):
            self._trace.add_event(node, _describe(command, applied))
        elif self._trace.verbose:
            self._trace.add_detail(node, _describe(command, applied))
        self._compare_with_shadow(applied)
        for observer in self.observers:
            observer(node, command, applied)
        return applied.result

    def _compare_with_shadow(self, applied: Applied) -> None:
        if self._shadow is None:
            return
        expected = self._shadow.apply(applied.entry)
        is_last = applied.index >= self._shadow_until
        if expected.result != applied.result or (
            is_last and self._shadow.digest() != self.state.digest()
        ):
            text = f"a state that was reloaded from a snapshot differs at entry {applied.index}."
            raise self.build_violation("state machines are deterministic", text, self.leader)
        if is_last:
            self._shadow = None


def _describe(command: c.Command, applied: Applied) -> str:
    name = type(command).__name__
    match command, applied.result:
        case _, Refused(reason=reason):
            detail = f"refused: {reason}"
        case c.Promote(model=model, verdict=verdict) | c.Reject(model=model, verdict=verdict), _:
            detail = f"{model[:8]} {verdict.decision}: {str(verdict.reason)[:120]}"
        case c.JoinMember(boot_record=boot), _:
            detail = f"boot {boot.boot}, format {boot.supports}, {' '.join(boot.abilities.kinds)}"
        case c.OpenPanel(terms=terms), _:
            detail = f"{terms.candidate[:8]} {' '.join(it.node for it in terms.members)}"
        case c.StartStage(candidate=model, number=number, kind=kind), _:
            detail = f"{model[:8]} {number} {kind}"
        case c.AbandonPanel(candidate=model, reason=reason), _:
            detail = f"{model[:8]} {reason}"
        case _:
            detail = c.describe_command(command).partition(" ")[2][:120]
    return f"{applied.index} {name} {detail}"
