"""Restarts this node when the cluster changed its vote or timing, or when its state diverged.

A boot starts with the vote and the timing that were last agreed on, before it can ask anybody. A
node reads the log again in each boot, and so passes through all that was agreed on once: before it
goes by that, it asks what is decided by now.
"""

import random
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

import msgspec

from ringrift.node.health.divergence import DivergenceDetector, DivergenceReport
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.raft import storage
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError, Replica
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.directory import Identity, NodePaths, write_identity
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import Advice, FixStep, MetricValue

POLL_INTERVAL_S = 1.0
CATCH_UP_TIMEOUT_S = 10.0
"""After which a node that asked what is decided by now, and hears nothing, will hear no more."""
STAGGER_S = 10.0
"""Non-voters restart within this time after a timing change."""
VOTER_TURN_S = 20.0
"""How long a voter waits for each earlier voter to restart after a timing change."""
COMPARE_INTERVAL_S = 2.0


def desired_identity(identity: Identity, state: ClusterState) -> Identity:
    """What the next boot is to start with; the same as this one as long as nothing changed."""
    votes, timing = identity.votes, identity.timing
    row = state.members.rows.get(identity.node_id)
    if row is not None and row.revoked is None:
        # A voter that lost its role goes on until the others have named voters without it.
        votes = row.role == "voter" or (votes and identity.node_id in state.voters)
    if state.charter.rows:
        timing = state.charter.current.timing
    return msgspec.structs.replace(identity, votes=votes, timing=timing)


def prepare_next_boot(paths: NodePaths, agreed: Identity) -> None:
    """Have the next boot start with what is agreed, durably. Blocks."""
    if agreed.votes:
        disk = RealDisk(paths.log)
        if not storage.is_bootstrapped(disk):
            storage.bootstrap_empty_storage(disk, agreed.incarnation, agreed.node_id)
        disk.close()
    write_identity(paths, agreed)


@dataclass(slots=True)
class RoleChange:
    """Has the node restart (`restart(agreed)`) once the cluster agreed on another role of it.

    `barrier` asks the leader up to which entry all is decided; `damage` says what is wrong with the
    log of a voter that goes without its vote, if it does.
    """

    identity: Identity
    replica: Replica
    barrier: Callable[[], Awaitable[int]]
    restart: Callable[[Identity], Awaitable[None]]
    wakeup: Wakeup
    clock: Clock
    log_error: str = ""

    async def run(self, pulse: LoopReporter) -> None:
        """Compare until cancelled."""
        me, before, since = self.identity, -1, self.clock.now()
        advice = _damaged_log_advice(me.node_id)
        while True:
            state = self.replica.state
            agreed, index = desired_identity(me, state), state.index
            since = since if index == before else self.clock.now()
            pulse.report(
                {"timing": me.timing}, self._report(), healthy=not self.log_error, advice=advice
            )
            if agreed != me:
                # Where this node's own vote is what is missing, nobody may lead to be asked: it
                # goes by what it has been sent, once nothing more comes.
                lacks_vote = agreed.votes and not me.votes
                silent = self.clock.now() - since >= CATCH_UP_TIMEOUT_S
                settled = await self._catch_up() or (lacks_vote and silent)
                if settled and desired_identity(me, self.replica.state) == agreed:
                    if agreed.timing != me.timing:
                        await self._await_turn(pulse)
                    await self.restart(agreed)
            before = index
            await self.wakeup.wait(POLL_INTERVAL_S)

    async def _await_turn(self, pulse: LoopReporter) -> None:
        """Delay a restart for a new timing. Voters restart in ID order, which keeps the quorum."""
        me, state = self.identity.node_id, self.replica.state
        earlier = {
            row.id: row.boot
            for row in state.members.nodes()
            if me in state.voters and row.id in state.voters and row.id < me
        }
        # Even the first voter waits briefly, so that the others learn of the change.
        delay_s = POLL_INTERVAL_S if me in state.voters else random.Random(me).uniform(0, STAGGER_S)
        with self.clock.move_on_after(delay_s + VOTER_TURN_S * len(earlier)):
            while not earlier or any(
                earlier.get(row.id) == row.boot for row in self.replica.state.members.nodes()
            ):
                pulse.report(reason="waiting to restart with the new timing")
                await self.clock.sleep(POLL_INTERVAL_S)

    async def _catch_up(self) -> bool:
        """Wait until the state holds all that is decided by now, or all that this node will be
        sent; False when nobody could be asked."""
        try:
            index = await self.barrier()
        except (NotLeaderError, OutcomeUnknownError):
            return False
        while (applied := self.replica.applied_index) < index:
            with self.clock.move_on_after(CATCH_UP_TIMEOUT_S):
                await self.replica.feed(applied).wait_for_entries()
            # Nobody sends a voter anything once the others have named voters without it.
            if self.replica.applied_index == applied:
                break
        return True

    def _report(self) -> str:
        if self.log_error:
            return f"without its vote: {self.log_error} Better, {resync_instructions(self.identity.node_id)}"
        votes = "with a vote" if self.identity.votes else "without a vote"
        return f"{votes}, {self.identity.timing} timing"


def _damaged_log_advice(node: str) -> Advice:
    set_role = ("operator", "role", node)
    return Advice(
        kind="log_lost",
        what="the Raft log is damaged or incomplete",
        so="the node does not vote",
        fix=(
            FixStep(text="Make it a non-voter", command=(*set_role, "node"), voter=True),
            FixStep(text="After it restarts, promote it", command=(*set_role, "voter"), voter=True),
        ),
    )


def resync_instructions(node: str) -> str:
    """How a voter that cannot trust what it has is sent all of it again."""
    return f"make {node} a node, and then a voter again (ringrift operator role)"


class StateDivergence:
    """Keeps a node whose state is not the voters' from acting by it.

    `reason` says why it takes on no work; empty while its state is like the others'. An observer
    restarts and takes the voters' state. A voter hands leadership over; its log is right, but
    whether its snapshots are is not known, so it is left to the operator, who reads what to do.
    """

    def __init__(
        self,
        me: str,
        replica: Voter | Observer,
        soft_states: Callable[[], Mapping[str, SoftStateRecord]],
        clock: Clock,
    ) -> None:
        self._me, self._replica, self._soft_states = me, replica, soft_states
        self._clock = clock
        self._agreement = DivergenceDetector(me)
        self.reason = ""

    async def run(self, pulse: LoopReporter, restart: Callable[[str], None]) -> None:
        """Compare until cancelled; `restart` ends the process to be started again, for a reason."""
        pulse.ready("no two copies to compare yet")
        while True:
            found = self._compare()
            at = found.diverged.get(self._me)
            self.reason = "" if at is None else f"its state is not the voters' at entry {at}"
            figures: dict[str, MetricValue] = {
                "entry": found.index,
                "equal": found.equal,
                "odd": len(found.diverged),
            }
            pulse.report(
                figures, self._report(found), healthy=not found.diverged and found.split is None
            )
            if at is not None:
                await self._withdraw(found, restart)
            await self._clock.sleep(COMPARE_INTERVAL_S)

    def _compare(self) -> DivergenceReport:
        for node, kept in self._soft_states().items():
            if kept.state.mark is not None and node != self._me:
                self._agreement.record(node, kept.boot, kept.state.mark)
        state = self._replica.state
        return self._agreement.compare(state.marks, state.members.rows, state.voters)

    def _report(self, found: DivergenceReport) -> str:
        if self.reason:
            observes = isinstance(self._replica, Observer)
            return self.reason if observes else f"{self.reason}; {resync_instructions(self._me)}"
        if found.diverged:
            return f"not the voters' state: {', '.join(sorted(found.diverged))}"
        if found.split is not None:
            return f"copies differ at entry {found.split}, and most voters hold no one of them"
        if not found.index:
            return "no two copies to compare yet"
        return f"equal with {found.equal} others at entry {found.index}"

    async def _withdraw(self, found: DivergenceReport, restart: Callable[[str], None]) -> None:
        if isinstance(self._replica, Observer):
            restart(self.reason)
            return
        for heir in self._replica.voters:
            if heir not in found.diverged and self._replica.leader_id == self._me:
                try:
                    await self._replica.transfer_leadership(heir)
                except (ChangeRefusedError, NotLeaderError):
                    continue
