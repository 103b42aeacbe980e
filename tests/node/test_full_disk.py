"""Each file system of the data directory is measured, and a full one does not block commits."""

import os
import shutil
from contextlib import closing
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from ringrift.base.disk import DiskFullError, RealDisk
from ringrift.cluster.state.commands import RaiseFormat
from ringrift.cluster.state.formats import NEWEST
from ringrift.doctor.machine import check_disk
from ringrift.node.data.blobs import BlobStore
from ringrift.node.health.host import HostMonitor
from ringrift.node.raft.proposer import Proposer
from ringrift.node.runtime import log_reserve
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.services import replication
from ringrift.node.services.replica import REFILL_INTERVAL_S, ReplicaRunner
from ringrift.settings import disk_space
from ringrift.settings.directory import NodePaths
from ringrift.settings.disk_space import DiskSpace
from ringrift.settings.schema import NodeSettings, Settings
from tests.support.blocking import run_inline
from tests.support.cluster.state.cluster import Ledger, join_command
from tests.support.node.raft.single_voter import open_single_voter
from tests.support.node.virtual_clock import VirtualClock

GB = 10**9


def create_reporter() -> LoopReporter:
    return LoopReporter(LoopRecord(), VirtualClock(), lambda: None)


def mount_full_disk(mount_point: Path, monkeypatch) -> None:
    def measure(path: Path) -> DiskSpace:
        is_mounted = path.is_relative_to(mount_point)
        return DiskSpace(path, int(is_mounted), 16 if is_mounted else 80 * GB, 100 * GB)

    for module in (disk_space, replication):
        monkeypatch.setattr(module, "measure_disk", measure)


@pytest.mark.parametrize("name", ["blobs", "work"])
async def test_second_disk_is_measured_and_named(name, tmp_path, monkeypatch, autojump_clock):
    mount_full_disk(tmp_path / name, monkeypatch)
    monitor = HostMonitor(NodeSettings(), tmp_path, VirtualClock(), run_inline)
    with trio.move_on_after(1):
        await monitor.run(create_reporter())
    assert monitor.host.disk_free_bytes == 16 and f"{name}/" in monitor.disk_use
    finding = check_disk(tmp_path, GB)
    assert finding.state == "failed" and finding.value.endswith(name)


@pytest.mark.parametrize(("total", "free", "is_full"), [(9999, 3, 1), (9999, 999, 0), (0, 0, 0)])
def test_disk_without_inodes_is_full(total, free, is_full, tmp_path, monkeypatch):
    blocks = (4096, 4096, GB, GB, GB)
    monkeypatch.setattr(
        os, "statvfs", lambda _: os.statvfs_result((*blocks, total, free, free, 0, 255))
    )
    assert (disk_space.get_free_disk_bytes(tmp_path) == 0) == is_full
    assert ("out of inodes" in check_disk(tmp_path, GB).value) == is_full


@pytest.mark.parametrize("full", ["blobs", "work"])
async def test_only_the_full_disk_loses_its_cache(full, tmp_path, monkeypatch, autojump_clock):
    mount_full_disk(tmp_path / full, monkeypatch)
    paths = NodePaths(tmp_path)
    blobs = BlobStore(paths.blobs)
    files = {"blobs": blobs.path("a" * 64), "work": paths.work / "kept/hex8_2p/a.samples"}
    for path in files.values():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(b"x")
        os.utime(path, (0, 0))
    node = Mock(me="n", paths=paths, blobs=blobs, settings=Settings("test"), bulk=run_inline)
    node.clock = VirtualClock()
    node.state.return_value = Ledger.bootstrap().state
    node.divergence.reason = ""
    service = replication.ReplicationService(node, Mock(), Mock())
    service.scanner.needed = {"b" * 64}
    with trio.move_on_after(1):
        await service.loops[1].body(create_reporter())
    assert [name for name, path in files.items() if not path.exists()] == [full]


class CrowdedDisk(RealDisk):
    """A disk that is full while the reserve has at least `full_at` files."""

    full_at = log_reserve.FILES + 1

    def count_reserve(self) -> int:
        return len(list(self._root.parent.glob("reserve/*")))

    def append(self, name: str, data: bytes) -> None:
        if self.count_reserve() >= self.full_at:
            raise DiskFullError
        super().append(name, data)


async def test_voter_commits_and_stops_on_a_full_disk(tmp_path, autojump_clock):
    paths = NodePaths(tmp_path)
    clock = VirtualClock()
    with closing(CrowdedDisk(paths.log)) as disk, trio.fail_after(2 * REFILL_INTERVAL_S):
        voter = await open_single_voter(disk, clock, run_inline, node_id="n", cluster_id="0" * 32)
        runner = ReplicaRunner(Mock(replica=voter, clock=clock, paths=paths, blocking=run_inline))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(runner.loops[0].body, create_reporter())
            await trio.sleep(1)
            propose = Proposer(voter, clock, "n", 1).propose
            for command in (join_command("n"), RaiseFormat(format=NEWEST, by="n")):
                disk.full_at = disk.count_reserve()
                await propose(command)
            assert disk.count_reserve() == log_reserve.FILES - 2
            await trio.sleep(REFILL_INTERVAL_S)
            assert disk.count_reserve() == log_reserve.FILES
            disk.full_at = 0
            nursery.cancel_scope.cancel()


def test_startup_takes_part_of_the_reserve_only_on_a_full_disk(tmp_path, monkeypatch):
    reserve = log_reserve.LogReserve(tmp_path)
    reserve.refill()
    reserve.release_for_startup()
    assert len(list(tmp_path.iterdir())) == log_reserve.FILES
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=0, total=GB))
    reserve.release_for_startup()
    reserve.refill()
    assert 0 < len(list(tmp_path.iterdir())) < log_reserve.FILES
