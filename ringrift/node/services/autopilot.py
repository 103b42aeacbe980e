"""Change the set of voters, or transfer leadership, while this node is the leader."""

from ringrift.node.context import NodeContext
from ringrift.node.raft.autopilot import LeadershipTransfer, VoterChange, plan_voter_change
from ringrift.node.raft.core import ChangeRefusedError
from ringrift.node.raft.replica import NotLeaderError, OutcomeUnknownError
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.activity import IDLE_INTERVAL_S
from ringrift.node.runtime.loops import Loop, LoopReporter

POLL_INTERVAL_S = 1.0
MIN_INTERVAL_S = 0.1
"""Minimum time between runs, so that a busy log does not trigger one run per entry."""


def build_autopilot_loop(node: NodeContext, voter: Voter) -> Loop:
    """Return the loop that applies the changes planned by `plan_voter_change`."""
    wakeup = node.activity.watch()

    async def run(reporter: LoopReporter) -> None:
        last = "nothing to change"
        while True:
            if node.is_leader():
                soft_states = node.list_soft_states().items()
                low_memory = {peer for peer, soft in soft_states if soft.memory_tier == "EMERGENCY"}
                change = plan_voter_change(
                    voter.state, node.me, voter.term, node.connected_peers(), low_memory
                )
                last = last if change is None else await _apply_change(voter, change)
                reporter.report({"voters": len(voter.voters)}, last)
            else:
                reporter.report(reason="not the leader")
            await node.clock.sleep(MIN_INTERVAL_S)
            await wakeup.wait(POLL_INTERVAL_S)

    return Loop("autopilot", "voter management", run, IDLE_INTERVAL_S)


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
