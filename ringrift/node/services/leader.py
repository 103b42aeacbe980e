"""Run the controllers and the voter autopilot while this node is the leader."""

from collections import Counter
from collections.abc import Callable, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass, field

import trio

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
"""Minimum time between runs, so that a busy log does not trigger one run per entry."""
REFUSAL_BACKOFF = BackoffPolicy(first_s=2 * MIN_INTERVAL_S, max_delays_s=(60.0,))
MAX_REPEATED_REFUSALS = 3
"""Consecutive refusals of one command that indicate a fault rather than a race."""
POLL_INTERVAL_S = 1.0


@dataclass(slots=True)
class ControllerDriver:
    """Runs a pure controller as a background loop.

    `decide` is called when `wakeup` is set, and at least every `interval_s`. Its commands are
    committed one at a time before it is called again. If the same command keeps being refused, the
    loop backs off and reports itself as unhealthy.

    A state change wakes all controllers together, and trio runs every ready task before it polls
    sockets and timers again. Drivers therefore share the lock `turn`, so that only one controller
    runs in each iteration of the event loop.
    """

    name: str
    decide: Callable[[], Sequence[Command]]
    propose: Propose
    is_leader: Callable[[], bool]
    wakeup: Wakeup
    clock: Clock
    circuits: CircuitBreakers
    interval_s: float
    turn: trio.Lock = field(default_factory=trio.Lock)
    _counts: Counter[str] = field(default_factory=Counter[str])
    _last: str = ""
    _refused: list[Command] = field(default_factory=list[Command])

    @property
    def circuit(self) -> str:
        """The circuit breaker's name. The prefix avoids collisions with job circuit breakers."""
        return f"controller {self.name}"

    async def run(self, reporter: LoopReporter) -> None:
        """Run the controller until cancelled."""
        while True:
            if self.is_leader():
                async with self.turn:
                    commands = self.decide() if self.is_leader() else ()
                    await trio.lowlevel.checkpoint()  # Tasks that were delayed run before the next.
                refused = [it for it in commands if not await self._submit(it)]
                if any(map(self._refused.count, refused)):
                    self.circuits.record_failure(
                        self.circuit, self._last, self.clock.now(), REFUSAL_BACKOFF
                    )
                else:
                    self.circuits.record_success(self.circuit, self.clock.now())
                self._refused = refused
                healthy = self.circuits.failures(self.circuit) < MAX_REPEATED_REFUSALS
                reason = "running" if healthy else f"repeatedly refused: {self._last}"
                reporter.report(
                    {**self._counts, "last": self._last or None}, reason, healthy=healthy
                )
            else:
                self._refused = []
                self.circuits.forget(self.circuit)
                reporter.report(reason="not the leader")
            await self.clock.sleep(MIN_INTERVAL_S)
            while (
                self.is_leader() and self.circuits.state(self.circuit, self.clock.now()) == "open"
            ):
                await self.clock.sleep(POLL_INTERVAL_S)
            await self.wakeup.wait(self.interval_s)

    async def _submit(self, command: Command) -> bool:
        result, name = (await self.propose(command)).result, type(command).__name__
        refused = isinstance(result, Refused)
        self._counts["refused" if refused else "commands"] += 1
        self._last = f"{name}: {result.reason}" if refused else name
        return not refused


def build_autopilot_loop(
    voter: Voter,
    linked: Callable[[], AbstractSet[str]],
    low_on_memory: Callable[[], AbstractSet[str]],
    wakeup: Wakeup,
    clock: Clock,
    interval_s: float,
) -> Body:
    """Return the loop that applies the changes planned by `plan_voter_change`."""

    async def body(reporter: LoopReporter) -> None:
        last = "nothing to change"
        while True:
            if voter.leader_id != voter.node_id:
                reporter.report(reason="not the leader")
            else:
                me, term = voter.node_id, voter.term
                change = plan_voter_change(voter.state, me, term, linked(), low_on_memory())
                last = last if change is None else await _apply_change(voter, change)
                reporter.report({"voters": len(voter.voters)}, last)
            await clock.sleep(MIN_INTERVAL_S)
            await wakeup.wait(interval_s)

    return body


async def _apply_change(voter: Voter, change: VoterChange | LeadershipTransfer) -> str:
    """Apply a change and return a short description of the result."""
    try:
        if isinstance(change, LeadershipTransfer):
            await voter.transfer_leadership(change.to)
            return f"transferring leadership to {change.to}"
        await voter.change_voters(change.voters)
    except (ChangeRefusedError, NotLeaderError, OutcomeUnknownError) as error:
        return str(error)
    return f"the voters are {', '.join(change.voters)}"
