"""Restarts this node when the cluster changed its vote or timing, or when its state diverged.

A boot starts with the vote and the timing that were last agreed on, before it can ask anybody. A
node reads the log again in each boot, and so passes through all that was agreed on once: before it
goes by that, it asks what is decided by now.
"""

import random
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

import msgspec

from ringrift.node.health.divergence import Agreement, Findings
from ringrift.node.membership.member_state import Kept
from ringrift.node.raft import storage
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError, Replica
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.clock import Clock
from ringrift.node.runtime.directory import Identity, NodePaths, write_identity
from ringrift.node.runtime.disk import RealDisk
from ringrift.node.runtime.loops import Pulse, Wakeup
from ringrift.node.state.state import ClusterState
from ringrift.wire.views import Advice, Figure, FixStep

CHECK_S = 1.0
SILENCE_S = 10.0
"""After which a node that asked what is decided by now, and hears nothing, will hear no more."""
STAGGER_S = 10.0
"""Non-voters restart within this time after a timing change."""
VOTER_TURN_S = 20.0
"""How long a voter waits for each earlier voter to restart after a timing change."""
COMPARE_S = 2.0


def as_agreed(identity: Identity, state: ClusterState) -> Identity:
    """What the next boot is to start with; the same as this one as long as nothing changed."""
    votes, timing = identity.votes, identity.timing
    row = state.members.rows.get(identity.node_id)
    if row is not None and row.revoked is None:
        # A voter that lost its role goes on until the others have named voters without it.
        votes = row.role == "voter" or (votes and identity.node_id in state.voters)
    if state.charter.rows:
        timing = state.charter.agreed.timing
    return msgspec.structs.replace(identity, votes=votes, timing=timing)


def keep_agreed(paths: NodePaths, agreed: Identity) -> None:
    """Have the next boot start with what is agreed, durably. Blocks."""
    if agreed.votes:
        disk = RealDisk(paths.log)
        if not storage.founded(disk):
            storage.found_empty(disk, agreed.incarnation, agreed.node_id)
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
    damage: str = ""

    async def run(self, pulse: Pulse) -> None:
        """Compare until cancelled."""
        me, before, since = self.identity, -1, self.clock.now()
        advice = _damaged_log_advice(me.node_id)
        while True:
            state = self.replica.state
            agreed, index = as_agreed(me, state), state.index
            since = since if index == before else self.clock.now()
            pulse.ran({"timing": me.timing}, self._report(), well=not self.damage, advice=advice)
            if agreed != me:
                # Where this node's own vote is what is missing, nobody may lead to be asked: it
                # goes by what it has been sent, once nothing more comes.
                lacks_vote = agreed.votes and not me.votes
                silent = self.clock.now() - since >= SILENCE_S
                settled = await self._catch_up() or (lacks_vote and silent)
                if settled and as_agreed(me, self.replica.state) == agreed:
                    if agreed.timing != me.timing:
                        await self._await_turn(pulse)
                    await self.restart(agreed)
            before = index
            await self.wakeup.wait(CHECK_S)

    async def _await_turn(self, pulse: Pulse) -> None:
        """Delay a restart for a new timing. Voters restart in ID order, which keeps the quorum."""
        me, state = self.identity.node_id, self.replica.state
        earlier = {
            row.id: row.boot
            for row in state.members.machines()
            if me in state.voters and row.id in state.voters and row.id < me
        }
        # Even the first voter waits briefly, so that the others learn of the change.
        delay_s = CHECK_S if me in state.voters else random.Random(me).uniform(0, STAGGER_S)
        with self.clock.at_most(delay_s + VOTER_TURN_S * len(earlier)):
            while not earlier or any(
                earlier.get(row.id) == row.boot for row in self.replica.state.members.machines()
            ):
                pulse.ran(reason="waiting to restart with the new timing")
                await self.clock.sleep(CHECK_S)

    async def _catch_up(self) -> bool:
        """Wait until the state holds all that is decided by now, or all that this node will be
        sent; False when nobody could be asked."""
        try:
            index = await self.barrier()
        except (NotLeaderError, OutcomeUnknownError):
            return False
        while (applied := self.replica.applied_index) < index:
            with self.clock.at_most(SILENCE_S):
                await self.replica.feed(applied).more()
            # Nobody sends a voter anything once the others have named voters without it.
            if self.replica.applied_index == applied:
                break
        return True

    def _report(self) -> str:
        if self.damage:
            return f"without its vote: {self.damage} Better, {remedy(self.identity.node_id)}"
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


def remedy(node: str) -> str:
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
        soft_states: Callable[[], Mapping[str, Kept]],
        clock: Clock,
    ) -> None:
        self._me, self._replica, self._soft_states = me, replica, soft_states
        self._clock = clock
        self._agreement = Agreement(me)
        self.reason = ""

    async def run(self, pulse: Pulse, restart: Callable[[str], None]) -> None:
        """Compare until cancelled; `restart` ends the process to be started again, for a reason."""
        pulse.ready("no two copies to compare yet")
        while True:
            found = self._compare()
            at = found.odd.get(self._me)
            self.reason = "" if at is None else f"its state is not the voters' at entry {at}"
            figures: dict[str, Figure] = {
                "entry": found.index,
                "equal": found.equal,
                "odd": len(found.odd),
            }
            pulse.ran(figures, self._report(found), well=not found.odd and found.split is None)
            if at is not None:
                await self._withdraw(found, restart)
            await self._clock.sleep(COMPARE_S)

    def _compare(self) -> Findings:
        for node, kept in self._soft_states().items():
            if kept.state.mark is not None and node != self._me:
                self._agreement.hear(node, kept.boot, kept.state.mark)
        state = self._replica.state
        return self._agreement.compare(state.marks, state.members.rows, state.voters)

    def _report(self, found: Findings) -> str:
        if self.reason:
            observes = isinstance(self._replica, Observer)
            return self.reason if observes else f"{self.reason}; {remedy(self._me)}"
        if found.odd:
            return f"not the voters' state: {', '.join(sorted(found.odd))}"
        if found.split is not None:
            return f"copies differ at entry {found.split}, and most voters hold no one of them"
        if not found.index:
            return "no two copies to compare yet"
        return f"equal with {found.equal} others at entry {found.index}"

    async def _withdraw(self, found: Findings, restart: Callable[[str], None]) -> None:
        if isinstance(self._replica, Observer):
            restart(self.reason)
            return
        for heir in self._replica.voters:
            if heir not in found.odd and self._replica.leader_id == self._me:
                try:
                    await self._replica.hand_over(heir)
                except (ChangeRefusedError, NotLeaderError):
                    continue
