"""Sole copies are uploaded when peers do not fetch them or the node stops, or are reported."""

import json
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.members import Reach
from ringrift.node.data.blobs import BlobStore
from ringrift.node.data.evacuation import Evacuation
from ringrift.node.data.push import rank_upload_targets
from ringrift.node.data.receipts import UploadReceipts
from ringrift.node.data.replication import Replication
from ringrift.node.data.stranded import StrandedData, StrandedReporter, read_report
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.runtime.loops import LoopRecord, LoopReporter, Wakeup
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import sha, shard
from tests.support.node.data.blob_cluster import put_blob
from tests.support.node.data.replication import Fleet, confirm_all
from tests.support.node.virtual_clock import VirtualClock

GRACE_S = 30.0


class Worker:
    """Node "w", which has the only copy of a shard, and a fake pusher that uploads to voter "n"."""

    last_error = ""

    def __init__(self, data: Path) -> None:
        self.fleet, self.data, self.store = Fleet(["w"]), data, BlobStore(data / "blobs")
        self.state, self.clock = lambda: self.fleet.ledger.state, VirtualClock()
        self.running, self.upload_s, self.record = {"n"}, 1.0, LoopRecord()
        self.receipts = UploadReceipts("n", self.state, self.propose, self.clock)
        self.backed_up = set[str]()
        self.confirm = confirm_all
        self.shard = self.add_shard(b"games")

    def add_shard(self, data: bytes) -> str:
        sha256 = put_blob(self.store, data)
        facts = replace(shard(len(data)), sha256=sha256)
        self.fleet.ledger.submit(0, 0, c.OpenSession(owner="w", boot=1))
        self.fleet.ledger.submit(
            self.state().index, 1, c.RegisterShard(item=9, claim=1, shard=facts)
        )
        return sha256

    def voter_has_everything(self) -> bool:
        return all("n" in file.holders for file in self.state().needed_files())

    async def propose(self, command: c.Command) -> object:
        return self.fleet.ledger.apply(command)

    def targets(self) -> list[tuple[str, None]]:
        return [(node, None) for node in self.running]

    async def try_push(self, sha256: str) -> bool:
        await trio.sleep(self.upload_s)
        self.receipts.add(sha256)
        return True

    async def stop(
        self, stop_jobs=trio.lowlevel.checkpoint, *, may_vanish=True, voter_stopped=False
    ) -> StrandedData:
        return await Evacuation(
            me="w",
            state=self.state,
            pusher=self,
            propose=self.propose,
            may_vanish=may_vanish,
            running=lambda: self.running,
            full=frozenset,
            backed_up=lambda: self.backed_up,
            confirm=self.confirm,
            voter_stopped=lambda: voter_stopped,
            has_leader=lambda: True,
            unregistered=lambda: tuple(self.data.glob("*.shard")),
            report=StrandedReporter(self.store, self.data).report,
            clock=self.clock,
            blocking=run_inline,
        ).run(stop_jobs, GRACE_S)

    async def replicate(self, seconds: float, statuses=dict) -> Replication:
        replication = Replication(
            "w",
            self.state,
            self.store,
            frozenset,
            frozenset,
            None,
            self.try_push,
            self.propose,
            self.clock,
            run_inline,
            1e9,
            Wakeup(),
            confirm_all,
            statuses,
        )
        with trio.move_on_after(seconds):
            await replication.run(LoopReporter(self.record, self.clock, lambda: None))
        return replication

    def reported(self) -> list[str]:
        report = self.data / "stranded.json"
        files = json.loads(report.read_text())["files"] if report.exists() else []
        return [file["sha256"] for file in files]


@pytest.fixture
async def worker(tmp_path: Path, nursery: trio.Nursery) -> Worker:
    worker = Worker(tmp_path)
    nursery.start_soon(worker.receipts.run, LoopReporter(LoopRecord(), worker.clock, lambda: None))
    return worker


async def test_old_and_last_minute_files_are_uploaded_and_recorded(
    worker: Worker, autojump_clock: MockClock
) -> None:
    async def stop_jobs() -> None:
        await trio.sleep(3)
        assert worker.voter_has_everything()
        worker.add_shard(b"last games")

    assert not await worker.stop(stop_jobs)
    assert worker.voter_has_everything() and trio.current_time() < 5


@pytest.mark.parametrize("holder", ["ephemeral", "firewalled", "stopping", "draining"])
async def test_unsafe_replicas_do_not_prevent_an_upload(
    worker: Worker, autojump_clock: MockClock, holder: str
) -> None:
    worker.fleet.join(
        holder, ephemeral=holder == "ephemeral", reach=Reach(inbound=holder != "firewalled")
    )
    worker.running |= {holder} - {"stopping"}
    worker.fleet.drain(*{holder} & {"draining"})
    await worker.propose(c.ReportFiles(node=holder, has=(worker.shard,)))
    targets = rank_upload_targets(worker.state(), "w", worker.running, lambda node: [(node, 1)])
    assert targets[0] == ("n", ("n", 1)) and len(targets) == 1 + (holder == "draining")
    assert not await worker.stop()
    assert worker.voter_has_everything()


async def test_replicated_files_do_not_delay_shutdown(
    worker: Worker, autojump_clock: MockClock
) -> None:
    await worker.propose(c.ReportFiles(node="n", has=(worker.shard,)))
    assert not await worker.stop()
    assert trio.current_time() == 0


@pytest.mark.parametrize("doubt", ["stopped", "draining", "unconfirmed"])
async def test_replica_on_a_node_that_may_not_stay_is_stranded_unless_backed_up(
    worker: Worker, autojump_clock: MockClock, doubt: str
) -> None:
    async def confirm_none(node, keepers) -> set[str]:
        return set()

    await worker.propose(c.ReportFiles(node="n", has=(worker.shard,)))
    if doubt == "stopped":
        worker.running.clear()
    elif doubt == "draining":
        worker.fleet.drain("n")
    else:
        worker.confirm = confirm_none
    assert await worker.stop(may_vanish=False)
    assert worker.reported() == [worker.shard]
    worker.backed_up = {worker.shard}
    assert not await worker.stop(may_vanish=False)
    assert read_report(worker.data) is None


@pytest.mark.parametrize("options", [{"voter_stopped": True}, {"may_vanish": False}])
async def test_cluster_shutdown_reports_stranded_files_without_waiting(
    worker: Worker, autojump_clock: MockClock, options: dict, capsys: pytest.CaptureFixture[str]
) -> None:
    worker.running.clear()
    (worker.data / "unsent.shard").touch()
    assert await worker.stop(**options)
    assert trio.current_time() == 0
    assert worker.reported() == [worker.shard, "unsent"]
    assert worker.shard in capsys.readouterr().err


async def test_slow_upload_ends_with_the_grace_period(
    worker: Worker, autojump_clock: MockClock
) -> None:
    worker.upload_s = 1000
    assert await worker.stop()
    assert trio.current_time() == GRACE_S and worker.reported() == [worker.shard]


async def test_failed_uploads_are_reported_early_and_retried(
    worker: Worker, autojump_clock: MockClock
) -> None:
    worker.running.clear()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(worker.stop)
        await trio.sleep(9)
        assert worker.reported() == [worker.shard]
        worker.running.add("n")
    assert worker.voter_has_everything() and worker.reported() == []


async def test_file_that_no_peer_fetches_is_uploaded(
    worker: Worker, autojump_clock: MockClock
) -> None:
    await worker.replicate(15)
    assert not worker.voter_has_everything()
    await worker.replicate(30)
    assert worker.voter_has_everything()


async def test_replica_on_a_node_without_contact_is_not_counted(
    worker: Worker, autojump_clock: MockClock
) -> None:
    await worker.propose(c.ReportFiles(node="n", has=(worker.shard,)))
    await worker.replicate(1, lambda: {"n": MemberStatus("unknown", 1.0, boot=1)})
    assert "unknown" in worker.record.reason
    assert (
        await worker.replicate(1, lambda: {"n": MemberStatus("unknown", 60.0, boot=1)})
    ).count_files_at_risk() == 1


def test_departed_holders_do_not_hide_a_new_replica() -> None:
    fleet = Fleet(list("abcde"))
    fleet.add_shard("a", 1)
    for node in "abcde":
        fleet.ledger.do(c.ReportFiles(node=node, has=(sha(1),)))
        fleet.ledger.do(c.RevokeMember(member=node, by="n"))
    fleet.disks["n"].add(sha(1))
    assert fleet.scan("n").has == [sha(1)]
