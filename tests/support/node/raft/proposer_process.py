"""A subprocess for test_kill that proposes forever and prints each acknowledged index."""

import sys
from functools import partial
from pathlib import Path

import trio

from ringrift.base.clock import SystemClock
from ringrift.base.disk import RealDisk
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.voter import Limits
from ringrift.node.raft.voter_core import SnapshotPolicy
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, SELFPLAY, join_command
from tests.support.node.raft.single_voter import open_single_voter

ADD = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=3, timeout_s=60)


async def main(directory: str, boot: int) -> None:
    replica = await open_single_voter(
        RealDisk(Path(directory)),
        SystemClock(),
        partial(trio.to_thread.run_sync, limiter=trio.CapacityLimiter(1)),
        node_id="n",
        cluster_id=CLUSTER_ID,
        limits=Limits(
            snapshot_policy=SnapshotPolicy(entries=40, trailing_entries=10), segment_bytes=8_000
        ),
    )
    async with trio.open_nursery() as nursery:
        await nursery.start(replica.run)
        session = Proposer(replica, SystemClock(), "n", boot)
        await session.propose(join_command("n", boot))
        await session.propose(c.RaiseFormat(format=NEWEST, by="n"))
        await session.propose(c.SetConfigMode(config=CONFIG, mode="active", by="n"))

        async def work() -> None:
            while True:
                added = (await session.propose(ADD)).index
                print("added", added, flush=True)
                await session.propose(c.CancelWork(item=added, by="n"))
                print("cancelled", added, flush=True)

        for _ in range(3):
            nursery.start_soon(work)


trio.run(main, sys.argv[1], int(sys.argv[2]))
