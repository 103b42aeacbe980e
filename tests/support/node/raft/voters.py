"""A three-voter Raft cluster on an in-memory network."""

import random
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from ringrift.cluster.state import commands as c
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.timing import TIMINGS
from ringrift.node.raft.voter import Limits, Voter
from ringrift.node.raft.voter_core import SnapshotPolicy
from ringrift.sim.disk import DiskHandle, MemoryDisk
from ringrift.wire.raft import RaftMessage
from tests.support.cluster.state.cluster import CLUSTER_ID, CONFIG, SELFPLAY
from tests.support.node.virtual_clock import VirtualClock

NAMES = ("a", "b", "c")
ADD = c.AddWork(config=CONFIG, payload=SELFPLAY, priority=1, max_attempts=3, timeout_s=60)


async def run_with_delay[T](call: Callable[[], T]) -> T:
    await trio.sleep(0.001)
    return call()


class VoterCluster:
    """A set of voters whose disks persist across restarts."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.nursery = nursery
        self.disks = {name: MemoryDisk(random.Random(name)) for name in NAMES}
        self.handles: dict[str, DiskHandle] = {}
        self.voters: dict[str, Voter] = {}
        self.scopes: dict[str, trio.CancelScope] = {}
        self.cut: set[str] = set()

    async def start(self, name: str, initial_voters: tuple[str, ...] = NAMES) -> Voter:
        self.handles[name] = DiskHandle(self.disks[name])
        voter = self.voters[name] = await Voter.open(
            self.handles[name],
            VirtualClock(),
            run_with_delay,
            random.Random(f"{name} {trio.current_time()}"),
            _MemoryTransport(self, name),
            TIMINGS["local"],
            node_id=name,
            cluster_id=CLUSTER_ID,
            initial_voters=initial_voters,
            limits=Limits(snapshot_policy=SnapshotPolicy(entries=30, trailing_entries=10)),
        )
        scope = self.scopes[name] = trio.CancelScope()

        async def run_voter() -> None:
            with scope:
                await voter.run()

        self.nursery.start_soon(run_voter)
        return voter

    def kill(self, name: str) -> None:
        self.handles[name].detach()
        self.disks[name].crash()
        del self.voters[name]
        self.scopes[name].cancel()

    async def leader(self, *among: str) -> Voter:
        """Wait until the given voters (default: all running) agree on a leader and return it."""
        with trio.fail_after(180):
            while True:
                voters = [self.voters[name] for name in among or self.voters]
                leaders = {voter.leader_id for voter in voters}
                if len(leaders) == 1 and None not in leaders:
                    (name,) = leaders
                    if name in self.voters:
                        return self.voters[name]
                await trio.sleep(0.01)

    async def wait_for_convergence(self) -> None:
        with trio.fail_after(180):
            while len({voter.applied_index for voter in self.voters.values()}) > 1:
                await trio.sleep(0.01)
        assert len({voter.state.digest() for voter in self.voters.values()}) == 1


class _MemoryTransport:
    def __init__(self, machines: VoterCluster, name: str) -> None:
        self.machines, self.name = machines, name

    def send(self, to: str, message: RaftMessage) -> None:
        self.machines.nursery.start_soon(self._deliver, to, message)

    async def _deliver(self, to: str, message: RaftMessage) -> None:
        await trio.sleep(0.001)
        if {self.name, to} & self.machines.cut or to not in self.machines.voters:
            return
        self.machines.voters[to].deliver(self.name, message)


@asynccontextmanager
async def cluster() -> AsyncIterator[VoterCluster]:
    async with trio.open_nursery() as nursery:
        machines = VoterCluster(nursery)
        for name in NAMES:
            await machines.start(name)
        yield machines
        nursery.cancel_scope.cancel()


async def open_session(voter: Voter, boot: int = 1) -> Proposer:
    session = Proposer(voter, VirtualClock(), "n", boot)
    await session.propose(c.SetConfigMode(config=CONFIG, mode="active", by="n"))
    return session
