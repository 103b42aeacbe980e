"""A single-voter cluster for tests."""

import random

from ringrift.base.clock import BlockingRunner, Clock
from ringrift.base.disk import Disk
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import Limits, NullTransport, Voter


async def open_single_voter(
    disk: Disk,
    clock: Clock,
    io: BlockingRunner,
    *,
    node_id: str,
    cluster_id: str,
    limits: Limits | None = None,
) -> Voter:
    """Open a single voter, bootstrapping the cluster if the disk is empty."""
    return await Voter.open(
        disk,
        clock,
        io,
        random.Random(1),
        NullTransport(),
        TIMINGS["local"],
        node_id=node_id,
        cluster_id=cluster_id,
        initial_voters=(node_id,),
        limits=limits,
    )
