"""Restart the node when its voting role or timing preset changes, or when its state diverges.

A node starts with the last role and timing that it saved. Replaying the Raft log passes through
outdated values, so the node catches up to the leader's commit index before acting on a change.
"""

import random
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass

import msgspec

from ringrift.base.clock import Clock
from ringrift.base.disk import RealDisk
from ringrift.base.format import plural
from ringrift.cluster.state.state import ClusterState
from ringrift.node.health.divergence import DivergenceDetector, DivergenceReport
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.raft import storage
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError, Replica
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.loops import LoopReporter, Wakeup
from ringrift.settings.directory import Identity, NodePaths, write_identity
from ringrift.wire.problems import kinds
from ringrift.wire.views import FixStep, MetricValue, ProblemView

POLL_INTERVAL_S = 1.0
CATCH_UP_TIMEOUT_S = 10.0
"""The time without new entries after which a node stops waiting to catch up."""
STAGGER_S = 10.0
"""Non-voters restart within this time after a timing change."""
VOTER_TURN_S = 20.0
"""How long a voter waits for each earlier voter to restart after a timing change."""
COMPARE_INTERVAL_S = 2.0


def desired_identity(identity: Identity, state: ClusterState) -> Identity:
    """Return `identity` updated with the voting role and timing from the cluster state."""
    votes, timing = identity.votes, identity.timing
    row = state.members.rows.get(identity.node_id)
    if row is not None and row.revoked is None:
        # A demoted voter keeps voting until it is removed from the Raft configuration.
        votes = row.role == "voter" or (votes and identity.node_id in state.voters)
    if state.parameters.rows:
        timing = state.parameters.current.timing
    return msgspec.structs.replace(identity, votes=votes, timing=timing)


def prepare_next_boot(paths: NodePaths, desired: Identity) -> None:
    """Durably save the identity and create an empty Raft log for a new voter (blocking I/O)."""
    if desired.votes:
        disk = RealDisk(paths.log)
        if not storage.is_bootstrapped(disk):
            storage.bootstrap_empty_storage(disk, desired.incarnation, desired.node_id)
        disk.close()
    write_identity(paths, desired)


@dataclass(slots=True)
class RoleChange:
    """The background loop that restarts the node after a change to its voting role or timing.

    Attributes:
        barrier: Returns the leader's commit index.
        restart: Saves the given identity and restarts the node.
        log_error: The Raft log error that forced a voter to start as an observer, if any.
    """

    identity: Identity
    replica: Replica
    barrier: Callable[[], Awaitable[int]]
    restart: Callable[[Identity], Awaitable[None]]
    wakeup: Wakeup
    clock: Clock
    log_error: str = ""

    async def run(self, reporter: LoopReporter) -> None:
        """Watch for role and timing changes until cancelled."""
        me, before, since = self.identity, -1, self.clock.now()
        while True:
            state = self.replica.state
            desired, index = desired_identity(me, state), state.index
            since = since if index == before else self.clock.now()
            reason = self._format_status()
            problem = _describe_damaged_log(me.node_id, reason) if self.log_error else None
            reporter.report({"timing": me.timing}, reason, problem=problem)
            if desired != me:
                # Electing a leader may require this node's vote. In that case, act on the local
                # state once entries stop arriving.
                lacks_vote = desired.votes and not me.votes
                timed_out = self.clock.now() - since >= CATCH_UP_TIMEOUT_S
                caught_up = await self._catch_up() or (lacks_vote and timed_out)
                if caught_up and desired_identity(me, self.replica.state) == desired:
                    if desired.timing != me.timing:
                        await self._await_turn(reporter)
                    await self.restart(desired)
            before = index
            await self.wakeup.wait(POLL_INTERVAL_S)

    async def _await_turn(self, reporter: LoopReporter) -> None:
        """Wait for this node's turn to restart after the timing preset changes.

        Voters restart in ID order to preserve the quorum.
        """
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
                reporter.report(reason="waiting to restart with the new timing")
                await self.clock.sleep(POLL_INTERVAL_S)

    async def _catch_up(self) -> bool:
        """Wait until committed entries are applied or stop arriving; return False if leaderless."""
        try:
            index = await self.barrier()
        except NotLeaderError, OutcomeUnknownError:
            return False
        while (applied := self.replica.applied_index) < index:
            with self.clock.move_on_after(CATCH_UP_TIMEOUT_S):
                await self.replica.feed(applied).wait_for_entries()
            # A voter receives no entries after it is removed from the Raft configuration.
            if self.replica.applied_index == applied:
                break
        return True

    def _format_status(self) -> str:
        if self.log_error:
            fix = format_resync_instructions(self.identity.node_id)
            return f"not voting: {self.log_error} Recommended fix: {fix}"
        role = "voter" if self.identity.votes else "non-voter"
        return f"{role}, {self.identity.timing} timing"


def _describe_damaged_log(node: str, reason: str) -> ProblemView:
    set_role = ("operator", "role", node)
    return kinds.LOG_LOST.build(
        reason,
        fix=(
            FixStep(text="Make it a non-voter", command=(*set_role, "node"), voter=True),
            FixStep(text="After it restarts, promote it", command=(*set_role, "voter"), voter=True),
        ),
    )


def format_resync_instructions(node: str) -> str:
    """Return instructions for making a voter download the cluster state again."""
    return f"run `ringrift operator role {node} node`, then `ringrift operator role {node} voter`"


class StateDivergence:
    """The background loop that quarantines a node whose state differs from the voters' state.

    An observer restarts and downloads the state again. A voter transfers leadership and waits for
    an operator, because its snapshots may be wrong even though its log is correct.

    Attributes:
        reason: Why the node must not claim work. Empty unless its state has diverged.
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
        self._detector = DivergenceDetector(me)
        self.reason = ""

    async def run(self, reporter: LoopReporter, restart: Callable[[str], None]) -> None:
        """Compare state digests until cancelled. `restart(reason)` restarts the process."""
        reporter.ready("no peer digests to compare yet")
        while True:
            result = self._compare()
            at = result.diverged.get(self._me)
            self.reason = "" if at is None else f"state diverged from the voters at entry {at}"
            metrics: dict[str, MetricValue] = {
                "entry": result.index,
                "equal": result.equal,
                "odd": len(result.diverged),
            }
            reporter.report(
                metrics,
                self._format_status(result),
                healthy=not result.diverged and result.split is None,
            )
            if at is not None:
                await self._quarantine(result, restart)
            await self._clock.sleep(COMPARE_INTERVAL_S)

    def _compare(self) -> DivergenceReport:
        for node, record in self._soft_states().items():
            if record.state.mark is not None and node != self._me:
                self._detector.record(node, record.boot, record.state.mark)
        state = self._replica.state
        return self._detector.compare(state.marks, state.members.rows, state.voters)

    def _format_status(self, result: DivergenceReport) -> str:
        if self.reason:
            observes = isinstance(self._replica, Observer)
            return (
                self.reason
                if observes
                else f"{self.reason}; {format_resync_instructions(self._me)}"
            )
        if result.diverged:
            return f"nodes with diverged state: {', '.join(sorted(result.diverged))}"
        if result.split is not None:
            return f"states differ at entry {result.split}, and no majority of voters agrees"
        if not result.index:
            return "no peer digests to compare yet"
        return f"state matches {plural(result.equal, 'peer')} at entry {result.index}"

    async def _quarantine(self, result: DivergenceReport, restart: Callable[[str], None]) -> None:
        if isinstance(self._replica, Observer):
            restart(self.reason)
            return
        for successor in self._replica.voters:
            if successor not in result.diverged and self._replica.leader_id == self._me:
                try:
                    await self._replica.transfer_leadership(successor)
                except ChangeRefusedError, NotLeaderError:
                    continue
