"""Run drivers against a single in-memory voter on a virtual clock."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial

import trio

from ringrift.cluster.state.members import Reach
from ringrift.node.lifecycle.member import Membership
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.sim.disk import MemoryDisk
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import join_command
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.node.virtual_clock import VirtualClock


class VoterHarness:
    def __init__(self, replica: Voter) -> None:
        self.replica = replica
        self.propose = Proposer(replica, VirtualClock(), "n", 1).propose
        self.record = LoopRecord()
        self.reporter = LoopReporter(self.record, VirtualClock(), lambda: None)


@asynccontextmanager
async def run_voter(disk: MemoryDisk | None = None) -> AsyncIterator[VoterHarness]:
    replica = await open_single_voter(
        disk or MemoryDisk(random.Random(1)),
        VirtualClock(),
        run_inline,
        node_id="n",
        cluster_id="0" * 32,
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        yield VoterHarness(replica)
        nursery.cancel_scope.cancel()


def make_membership(harness: VoterHarness, boot: int, restarts: list[str]) -> Membership:
    join = join_command("n", boot)
    on_restart = partial(restarts.append, "restart")
    return Membership(
        join,
        "local",
        harness.replica,
        harness.propose,
        Reach,
        lambda: True,
        Wakeup(),
        on_restart,
        lambda circuit: restarts.append(f"reset {circuit}"),
        VirtualClock(),
    )
