"""Without a leader, a node runs a limited amount of self-play and submits it later."""

import hashlib
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import get_args

import msgspec
import pytest
import trio

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Kind
from ringrift.node.data.blobs import BlobStore
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.worker.admission import Admission, Slots
from ringrift.node.worker.offline import OfflineSelfplay, find_blocker, plan_offline_work
from ringrift.node.worker.workspace import JobRecovery, Workspace
from ringrift.settings.schema import PipelineSettings, WorkerSettings
from tests.support.cluster.state.cluster import CONFIG, Ledger, join_command, sha
from tests.support.paths import FAKE_JOB, create_files
from tests.support.waiting import sleep_until

SETTINGS = WorkerSettings(offline_selfplay_after_s=0.2, stop_grace_s=10.0, heartbeat_timeout_s=20.0)
ALL = Admission(get_args(Kind))


@pytest.mark.parametrize(
    ("leaderless_s", "admitted", "pending", "message"),
    [
        (0.0, ALL, 0, "has a leader"),
        (59.0, ALL, 0, "no leader for 59 s"),
        (61.0, ALL, 0, None),
        (61.0, Admission((), "draining"), 0, "draining"),
        (61.0, Admission(("training",)), 0, "worker.kinds"),
        (61.0, ALL, (10 << 30) - 1, None),
        (61.0, ALL, 10 << 30, "size limit"),
        # The 24-hour limit starts with offline self-play, one minute after the leader is lost.
        (86_460.0, ALL, 0, None),
        (86_461.0, ALL, 0, "1 d"),
    ],
)
def test_offline_selfplay_respects_time_and_size_limits(
    leaderless_s: float, admitted: Admission, pending: int, message: str | None
) -> None:
    blocker = find_blocker(leaderless_s, admitted, pending, WorkerSettings())
    assert (blocker is None) == (message is None)
    assert message is None or message in str(blocker)


def test_active_configs_use_last_known_selfplay_model() -> None:
    ledger = Ledger.bootstrap()
    ledger.do(c.SetConfigMode(config="square8_2p", mode="paused", by="n"))
    assert list_planned_work(ledger) == [(CONFIG, None)]
    ledger.do(c.SetGenerator(config=CONFIG, model=ledger.publish(5), reason="new"))
    assert list_planned_work(ledger) == [(CONFIG, sha(5))]


def list_planned_work(ledger: Ledger) -> list[tuple[str, str | None]]:
    plan = plan_offline_work(ledger.state, "n", PipelineSettings())
    assert not isinstance(plan, str), plan
    return [(config, work.weights) for config, work in plan]


def test_plan_explains_why_no_work_can_run() -> None:
    ledger, settings = Ledger.bootstrap(), PipelineSettings()
    assert "cluster state" in plan_offline_work(ClusterState(), "n", settings)
    assert "cluster state" in plan_offline_work(ledger.state, "stranger", settings)
    ledger.do(c.SetNodeMode(node="n", mode="draining", by="n"))
    assert plan_offline_work(ledger.state, "n", settings) == "draining"
    ledger.do(c.SetNodeMode(node="n", mode="active", by="n"))
    ledger.do(join_command("m"))
    ledger.do(c.RevokeMember(member="m", by="n"))
    assert plan_offline_work(ledger.state, "m", settings) == "this node is not eligible for work"
    ledger.do(c.SetConfigMode(config=CONFIG, mode="paused", by="n"))
    assert plan_offline_work(ledger.state, "n", settings) == "no configuration is active"


class FakeReplica:
    """A replica with a settable leader, whose state is available only from its uncommitted log."""

    def __init__(self, state: ClusterState) -> None:
        self.state = self.log = state
        self.applied_index = 0
        self.leader_id: str | None = None

    async def speculative_state(self) -> ClusterState:
        return self.log


class OfflineNode:
    """A node that runs only the offline self-play loop."""

    def __init__(self, directory: Path) -> None:
        self.ledger, self.directory = Ledger.bootstrap(), directory
        self.replica, self.slots = FakeReplica(self.ledger.state), Slots(2, 1)
        self.blobs, self.record = BlobStore(directory / "blobs"), LoopRecord()
        self.commits = True

    async def propose(self, command: c.Command) -> CommitResult:
        while self.replica.leader_id is None or not self.commits:
            await trio.sleep(0.01)
        return CommitResult(self.ledger.state.index + 1, self.ledger.do(command))

    def pending_shards(self) -> list[Path]:
        """Return the shards that have not been registered yet."""
        return list(self.directory.glob("work/0-*/out/*.shard"))

    async def wait_for_status(self, message: str) -> None:
        await sleep_until(lambda: message in self.record.reason)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[None]:
        clock, blocking, runs = SystemClock(), ThreadRunner(4), iter(range(1, 1_000))
        workspace = Workspace(
            node_id="n",
            boot=1,
            directory=self.directory / "work",
            command=(sys.executable, str(FAKE_JOB), "good", "0.01"),
            blobs=self.blobs,
            run_id=lambda _item: f"{next(runs):032x}",
        )
        pipeline = msgspec.structs.replace(
            PipelineSettings(), selfplay_games_per_item=8, games_per_shard=4
        )
        selfplay = OfflineSelfplay(
            workspace,
            self.replica,  # type: ignore[arg-type]
            lambda: ALL,
            self.slots,
            JobRecovery(workspace, SETTINGS, clock, blocking, self.propose),
            SETTINGS,
            pipeline,
            clock,
            blocking,
            CircuitBreakers(),
        )
        with trio.fail_after(360):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(selfplay.run, LoopReporter(self.record, clock, lambda: None))
                yield
                nursery.cancel_scope.cancel()


@pytest.mark.extended
async def test_shards_are_registered_when_leader_returns(tmp_path: Path) -> None:
    node = OfflineNode(tmp_path)
    shards = node.ledger.state.shards
    async with node.running():
        await sleep_until(lambda: len(node.pending_shards()) >= 3)
        assert node.slots.busy <= 2
        assert node.record.reason == f"no leader; running offline self-play ({CONFIG})"
        assert shards.totals_for(CONFIG).games == 0
        node.replica.leader_id = "n"
        await sleep_until(lambda: shards.totals_for(CONFIG).shards >= 3)
        await sleep_until(lambda: node.slots.busy == 0 and not list(tmp_path.glob("work/*")))
        await sleep_until(
            lambda: node.record.metrics["recovered"] == shards.totals_for(CONFIG).games
        )
    assert all(row.late and row.item == 0 for row in shards.rows.values())
    assert all(node.blobs.verify(row.facts.sha256) for row in shards.rows.values())


@pytest.mark.extended
async def test_selfplay_resumes_if_leader_is_lost_during_submission(tmp_path: Path) -> None:
    node = OfflineNode(tmp_path)
    async with node.running():
        await sleep_until(lambda: node.pending_shards() != [])
        node.commits, node.replica.leader_id = False, "n"
        await sleep_until(lambda: node.slots.busy == 0)
        await node.wait_for_status("has a leader")
        pending = set(node.pending_shards())
        node.replica.leader_id = None
        await sleep_until(lambda: len(set(node.pending_shards()) - pending) >= 3)
        node.commits, node.replica.leader_id = True, "n"
        await sleep_until(lambda: node.slots.busy == 0 and not list(tmp_path.glob("work/*")))
        await sleep_until(
            lambda: (
                node.record.metrics["recovered"]
                == node.ledger.state.shards.totals_for(CONFIG).games
            )
        )


@pytest.mark.extended
async def test_selfplay_waits_for_local_model(tmp_path: Path) -> None:
    node = OfflineNode(tmp_path)
    model = node.ledger.publish(int(hashlib.sha256(b"weights").hexdigest(), 16))
    node.ledger.do(c.SetGenerator(config=CONFIG, model=model, reason="new"))
    async with node.running():
        await node.wait_for_status("no model is stored locally")
        assert node.slots.busy == 0
        node.blobs.path(model).parent.mkdir(parents=True)
        node.blobs.path(model).write_bytes(b"weights")
        await sleep_until(lambda: node.pending_shards() != [])
        await node.wait_for_status("running offline self-play")


@pytest.mark.extended
async def test_selfplay_waits_for_cluster_state(
    tmp_path: Path,
) -> None:
    node = OfflineNode(tmp_path)
    node.replica.log = ClusterState()
    async with node.running():
        await node.wait_for_status("cluster state")
        assert node.slots.busy == 0
        node.replica.log, node.replica.applied_index = node.ledger.state, 3
        await sleep_until(lambda: node.pending_shards() != [])


async def test_suspect_games_are_not_resumed_after_a_restart(tmp_path: Path) -> None:
    node = OfflineNode(tmp_path)
    node.slots.busy = node.slots.total
    create_files(tmp_path / "work", "suspect kept/hex8_2p/a.carry")
    async with node.running():
        await sleep_until(lambda: node.record.runs > 0)
    assert not list(tmp_path.rglob("*.carry"))
