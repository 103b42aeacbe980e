"""Runs the leader's decisions while this node leads: its controllers, and who votes."""

from collections import Counter
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

from ringrift.node.raft.autopilot import LeadershipTransfer, VoterChange, plan_voter_change
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.circuits import BackoffPolicy, CircuitBreakers
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.loops import Body, LoopReporter, Wakeup
from ringrift.node.state.commands import Command
from ringrift.node.state.results import Refused
from ringrift.node.worker.worker import Propose

MIN_INTERVAL_S = 0.1
"""Between two rounds, so that a busy log does not mean a round for each entry."""
REFUSAL_BACKOFF = BackoffPolicy(first_s=2 * MIN_INTERVAL_S, max_delays_s=(60.0,))
MAX_REPEATED_REFUSALS = 3
"""Rounds in which the same was refused before it counts as a fault, and not as a race."""
POLL_INTERVAL_S = 1.0


@dataclass(slots=True)
class ControllerDriver:
    """One pure controller as the loop `name`.

    `decide` is asked after every change (a ring of `wakeup`) and at least every `interval_s`; its
    commands are proposed in order, each before the next, and all before it is asked again. While
    the same one is refused again and again, the pauses grow, and the loop says so.
    """

    name: str
    decide: Callable[[], Sequence[Command]]
    propose: Propose
    is_leader: Callable[[], bool]
    wakeup: Wakeup
    clock: Clock
    circuits: CircuitBreakers
    interval_s: float
    _counts: Counter[str] = field(default_factory=Counter[str])
    _last: str = ""
    _refused: list[Command] = field(default_factory=list[Command])

    @property
    def circuit(self) -> str:
        """What its circuit is called; work has circuits, too, named after its kinds."""
        return f"controller {self.name}"

    async def run(self, pulse: LoopReporter) -> None:
        """Control until cancelled."""
        while True:
            if self.is_leader():
                refused = [it for it in self.decide() if not await self._carried_out(it)]
                if any(map(self._refused.count, refused)):
                    self.circuits.record_failure(
                        self.circuit, self._last, self.clock.now(), REFUSAL_BACKOFF
                    )
                else:
                    self.circuits.record_success(self.circuit, self.clock.now())
                self._refused = refused
                well = self.circuits.failures(self.circuit) < MAX_REPEATED_REFUSALS
                reason = "running" if well else f"refused again and again: {self._last}"
                pulse.report({**self._counts, "last": self._last or None}, reason, healthy=well)
            else:
                self._refused = []
                self.circuits.forget(self.circuit)
                pulse.report(reason="another node leads")
            await self.clock.sleep(MIN_INTERVAL_S)
            while (
                self.is_leader() and self.circuits.state(self.circuit, self.clock.now()) == "open"
            ):
                await self.clock.sleep(POLL_INTERVAL_S)
            await self.wakeup.wait(self.interval_s)

    async def _carried_out(self, command: Command) -> bool:
        result, name = (await self.propose(command)).result, type(command).__name__
        refused = isinstance(result, Refused)
        self._counts["refused" if refused else "commands"] += 1
        self._last = f"{name}: {result.reason}" if refused else name
        return not refused


def build_autopilot_loop(
    voter: Voter,
    linked: Callable[[], AbstractSet[str]],
    strained: Callable[[], AbstractSet[str]],
    wakeup: Wakeup,
    clock: Clock,
    interval_s: float,
) -> Body:
    """The loop that names voters, and hands over, as `plan_voter_change` decides."""

    async def body(pulse: LoopReporter) -> None:
        last = "nothing to change"
        while True:
            if voter.leader_id != voter.node_id:
                pulse.report(reason="another node leads")
            else:
                me, term = voter.node_id, voter.term
                change = plan_voter_change(voter.state, me, term, linked(), strained())
                last = last if change is None else await _carry_out(voter, change)
                pulse.report({"voters": len(voter.voters)}, last)
            await clock.sleep(MIN_INTERVAL_S)
            await wakeup.wait(interval_s)

    return body


async def _carry_out(voter: Voter, change: VoterChange | LeadershipTransfer) -> str:
    """Make a change; return in a few words what came of it."""
    try:
        if isinstance(change, LeadershipTransfer):
            await voter.transfer_leadership(change.to)
            return f"handing over to {change.to}"
        await voter.change_voters(change.voters)
    except (ChangeRefusedError, NotLeaderError, OutcomeUnknownError) as error:
        return str(error)
    return f"the voters are {', '.join(change.voters)}"
