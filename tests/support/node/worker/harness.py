"""A worker with a real Raft replica on an in-memory disk, running fake job processes."""

import random
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state.commands import (
    AddWork,
    ClaimWork,
    Command,
    CompleteWork,
    RaiseFormat,
    RegisterShard,
    SetConfigMode,
    SetGenerator,
)
from ringrift.cluster.state.formats import NEWEST
from ringrift.cluster.state.results import Claimed, Queued
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item, Payload, SelfplayWork
from ringrift.node.data.blobs import BlobStore
from ringrift.node.raft.proposer import Proposer
from ringrift.node.raft.replica import CommitResult
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from ringrift.node.worker.admission import Slots, decide_admission
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.worker import Worker
from ringrift.node.worker.workspace import (
    Fetch,
    Workspace,
    fetch_without_peers,
)
from ringrift.settings.schema import WorkerSettings
from ringrift.sim.disk import MemoryDisk
from ringrift.wire.work_kinds import WORK_KINDS
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import join_command, sha, shard, training, training_outcome
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.paths import FAKE_JOB

NODE = "node-1"
SETTINGS = WorkerSettings(claim_interval_s=0.05, heartbeat_timeout_s=20.0, stop_grace_s=10.0)


class WorkerHarness:
    """A single-voter cluster that runs a worker. Set `leader_id` to None to block proposals."""

    def __init__(self, replica: Voter, boot: int, directory: Path) -> None:
        self.replica = replica
        self.boot = boot
        self.directory = directory
        self.propose = Proposer(replica, SystemClock(), NODE, boot).propose
        self.record = LoopRecord()
        self.runs = 0
        self.leader_id: str | None = NODE

    async def propose_if_leader(self, command: Command) -> CommitResult:
        """Propose a command, or block forever if there is no leader."""
        if self.leader_id is None:
            await trio.sleep_forever()
        return await self.propose(command)

    def unregistered_shards(self) -> set[str]:
        """Return the hashes of the shards that are still in output directories."""
        return {path.stem for path in self.directory.glob("work/*/out/*.shard")}

    @property
    def state(self) -> ClusterState:
        return self.replica.state

    def worker(
        self,
        behavior: str,
        pace_s: float,
        slots: int = 1,
        fetch: Fetch = fetch_without_peers,
        gpus: tuple[str, ...] = (),
    ) -> Worker:
        def run_id(_item: Item | None) -> str:
            self.runs += 1
            return f"{self.boot:016x}{self.runs:016x}"

        def admit():
            row = self.state.members.rows[NODE]
            return decide_admission(
                WORK_KINDS,
                active=row.mode == "active",
                stop_jobs=row.mode != "active",
                tier=None,
                disk_free_bytes=None,
                disk_floor_bytes=0,
            )

        workspace = self.workspace = Workspace(
            node_id=NODE,
            boot=self.boot,
            directory=self.directory / "work",
            command=(sys.executable, str(FAKE_JOB), behavior, str(pace_s)),
            blobs=BlobStore(self.directory / "blobs"),
            run_id=run_id,
            devices=GpuAllocator(gpus),
        )
        return Worker(
            workspace,
            self,  # type: ignore[arg-type]
            self.propose_if_leader,
            admit,
            Slots(slots, 1),
            SETTINGS,
            SystemClock(),
            ThreadRunner(4),
            CircuitBreakers(),
            Wakeup(),
            fetch=fetch,
        )

    async def queue(self, games: int = 8, max_attempts: int = 2) -> int:
        payload = SelfplayWork(
            games=games,
            parallel_games=4,
            games_per_shard=4,
            full_simulations=8,
            full_considered=4,
            cheap_simulations=8,
            cheap_considered=4,
            full_fraction=0.5,
        )
        return await self.add(payload, max_attempts=max_attempts)

    async def add(self, payload: Payload, *, priority: int = 1, max_attempts: int = 2) -> int:
        command = AddWork(
            config="hex8_2p",
            payload=payload,
            priority=priority,
            max_attempts=max_attempts,
            timeout_s=60,
        )
        result = (await self.propose(command)).result
        assert isinstance(result, Queued)
        return result.item

    async def set_selfplay_model(self, model: str) -> None:
        """Register a model that is not stored locally and make it the self-play model."""
        await self.propose(RegisterShard(item=1, claim=1, shard=shard(1)))
        payload = training((sha(1),))
        add = AddWork(config="hex8_2p", payload=payload, priority=1, max_attempts=1, timeout_s=60)
        queued = (await self.propose(add)).result
        claim = ClaimWork(node=NODE, boot=self.boot, kinds=("training",), slots=1)
        claimed = (await self.propose(claim)).result
        assert isinstance(queued, Queued)
        assert isinstance(claimed, Claimed)
        outcome = training_outcome(model)
        done = CompleteWork(item=queued.item, claim=claimed.claim, outcome=outcome)
        await self.propose(done)
        await self.propose(SetGenerator(config="hex8_2p", model=model, reason="new"))

    def item(self, item: int) -> Item:
        return self.state.work.rows[item]

    @asynccontextmanager
    async def run_worker(self, worker: Worker) -> AsyncIterator[None]:
        reporter = LoopReporter(self.record, SystemClock(), lambda: None)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(worker.run, reporter)
            yield
            nursery.cancel_scope.cancel()


@asynccontextmanager
async def open_node(
    directory: Path, disk: MemoryDisk | None = None, boot: int = 1, state_format: int = NEWEST
):
    replica = await open_single_voter(
        disk or MemoryDisk(random.Random(1)),
        SystemClock(),
        run_inline,
        node_id=NODE,
        cluster_id="0" * 32,
    )
    with trio.fail_after(240):
        async with trio.open_nursery() as nursery:
            await nursery.start(replica.run)
            harness = WorkerHarness(replica, boot, directory)
            join = join_command(NODE, boot)
            await harness.propose(join)
            await harness.propose(RaiseFormat(format=state_format, by=NODE))
            await harness.propose(SetConfigMode(config="hex8_2p", mode="active", by="n"))
            yield harness
            nursery.cancel_scope.cancel()
