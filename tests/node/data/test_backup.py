"""Backups to a directory: verification, repair, lost destinations and recovery."""

import errno
import shutil
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from ringrift.cluster.circuits import CircuitBreakers
from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.data.backup.fallback import LOOP_NAME
from ringrift.node.data.backup.policy import select_expired_snapshots
from ringrift.node.data.backup.receipt import RECEIPT_FILE, DestinationLostError
from ringrift.node.data.backup.repository import Repository
from ringrift.node.data.backup.service import BackupService
from ringrift.node.data.backup.snapshots import SnapshotId
from ringrift.node.data.backup.store import BackupError
from ringrift.node.data.blobs import BlobError, BlobStore
from ringrift.node.data.placement import RetentionPolicy, select_for_deletion
from ringrift.node.runtime.loops import LoopRecord, LoopReporter
from ringrift.node.services.backups import Backups
from ringrift.node.services.transfers import Transfers
from ringrift.node.worker.workspace import BlobLostError
from ringrift.wire.backup import BackupRequest
from ringrift.wire.peer import SoftState
from tests.support.cluster.state.cluster import join_command
from tests.support.node.context import fake_context
from tests.support.node.data.backup_site import FILE_BYTES, Site, damage, is_intact


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path)


def unmount(site: Site) -> Path:
    disk = site.nas.rename(site.nas.with_name("unplugged"))
    site.nas.mkdir()
    return disk


@pytest.mark.extended
@pytest.mark.parametrize("how", ["rot", "truncate", "delete"])
@pytest.mark.parametrize("local", [True, False])
def test_local_and_backup_copies_are_repaired_from_each_other(
    site: Site, how: str, local: bool
) -> None:
    champion = site.promote()
    assert [site.back_up().uploaded for _ in range(2)] == [3, 0]
    damage(site.blobs.path(champion) if local else site.stored(champion), how)
    site.restart()
    assert site.back_up().damaged == (0 if local else 1)
    site.recover()
    assert is_intact(site.stored(champion)) and is_intact(site.blobs.path(champion))


def test_upload_rejects_a_file_that_changed_after_verification(site: Site) -> None:
    sha256 = site.play()
    site.back_up()
    damage(site.blobs.path(sha256), "rot")
    with pytest.raises(BlobError):
        site.open().upload(sha256, site.blobs.path(sha256))
    assert all(map(is_intact, site.stored(sha256).parent.iterdir()))


def test_verification_is_bounded_and_continues_after_restarts(tmp_path: Path) -> None:
    site = Site(tmp_path, verify_bytes=2 * FILE_BYTES)
    files = [site.play() for _ in range(6)]
    site.back_up()
    for sha256 in files:
        damage(site.stored(sha256), "rot")
    for _ in range(3):
        site.restart()
        assert site.back_up().verified == 2
    assert all(is_intact(site.stored(sha256)) for sha256 in files)


def test_unrepairable_file_stays_reported(tmp_path: Path) -> None:
    site = Site(tmp_path, verify_bytes=1)
    lost, *_ = [site.play() for _ in range(4)]
    site.back_up()
    damage(site.stored(lost), "rot")
    damage(site.blobs.path(lost), "rot")
    site.back_up(verify=True)
    site.restart()
    assert [site.back_up().stored for _ in range(3)] == [3, 3, 3]


def test_corrupt_snapshots_are_rewritten_or_removed(site: Site) -> None:
    for _ in range(2):
        site.play()
        site.back_up()
    for path in site.nas.glob("snapshots/*"):
        damage(path, "rot")
    assert site.back_up().damaged == 2
    assert list(site.open().snapshots()) == [site.latest]
    assert site.open().read_snapshot(site.latest).state.digest() == site.state.digest()


@pytest.mark.extended
def test_incomplete_snapshots_never_displace_the_last_complete_one(site: Site) -> None:
    site.back_up()
    complete = site.latest
    for _ in range(8):
        damage(site.blobs.path(site.play()), "rot")
        assert site.back_up().stored == 0
    kept = site.open().snapshots()
    assert complete in kept and len(kept) == 7 and not any(site.nas.glob("files/*/*"))


def test_file_retired_during_backup_does_not_make_it_incomplete(site: Site, monkeypatch) -> None:
    _, retired, upload = site.play(), site.play(), Repository.upload

    def slow_upload(*arguments) -> None:
        site.ledger.do(c.ForgetShards(shards=(retired,)))
        site.blobs.remove([retired])
        upload(*arguments)

    monkeypatch.setattr(Repository, "upload", slow_upload)
    site.back_up()
    assert site.open().read_manifest(site.latest).complete


@pytest.mark.extended
@pytest.mark.parametrize("case", ["empty", "swapped", "corrupt receipt"])
def test_backup_to_lost_destination_requires_accept_destination(
    site: Site, tmp_path: Path, case: str
) -> None:
    sha256 = site.play()
    site.back_up()
    unmount(site)
    if case == "swapped":
        other = Site(tmp_path / "other", to=str(site.nas))
        other.writer.cluster = "cd" * 16
        other.back_up()
    elif case == "corrupt receipt":
        damage(site.paths.data / RECEIPT_FILE, "truncate")
    before = set(site.nas.rglob("*"))
    site.restart()
    with pytest.raises(DestinationLostError):
        site.back_up()
    assert set(site.nas.rglob("*")) == before
    site.back_up(accept_destination=True)
    assert is_intact(site.stored(sha256)) and site.back_up().damaged == 0


def test_unmount_during_a_run_writes_nothing(site: Site) -> None:
    sha256, repository = site.play(), site.open()
    unmount(site)
    with pytest.raises(BackupError):
        repository.upload(sha256, site.blobs.path(sha256))
    assert not any(site.nas.iterdir())


def test_full_destination_is_an_error(site: Site, monkeypatch) -> None:
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1_000))
    with pytest.raises(BackupError):
        site.back_up()


def test_file_is_declared_lost_only_if_the_backup_is_reachable(site: Site) -> None:
    sha256 = site.play()
    site.back_up()
    site.blobs.remove([sha256])
    disk = unmount(site)
    with pytest.raises(BlobError) as caught:
        trio.run(site.fallback.fetch, sha256)
    assert not isinstance(caught.value, BlobLostError)
    assert not site.recover().healthy and site.fallback.pending
    disk.replace(site.nas)
    damage(site.stored(sha256), "rot")
    with pytest.raises(BlobLostError):
        trio.run(site.fallback.fetch, sha256)
    assert site.recover().healthy and not site.fallback.pending


def test_node_recovers_a_file_that_another_node_lost(site: Site) -> None:
    champion = site.promote()
    site.back_up()
    site.blobs.remove([champion])
    site.ledger.do(join_command("m", supports=NEWEST))
    site.ledger.do(c.ReportFiles(node="m", has=(champion,), lacks=()))
    site.ledger.do(c.ReportFiles(node="n", has=(), lacks=(champion,)))
    site.recover()
    assert not site.blobs.has(champion)
    site.unreachable = {"m"}
    site.recover()
    assert champion in site.state.available_models(frozenset({"m"}))
    assert is_intact(site.blobs.path(champion))


def test_leader_without_backup_waits_for_peer_to_recover_file(site: Site) -> None:
    dead, gossip = set(), {"m": SimpleNamespace(state=SoftState(sick_loops=(LOOP_NAME,)))}
    node = fake_context(dead_nodes=lambda: dead, gossip=SimpleNamespace(soft_states=lambda: gossip))
    leader = Backups(node, Transfers())
    assert leader.recovery_is_pending()
    dead.add("m")
    assert not leader.recovery_is_pending()


async def test_service_reports_a_lost_destination_and_resumes(site: Site, autojump_clock) -> None:
    site.clock.now = trio.current_time
    service, record = BackupService(site.writer, 1, str, int, CircuitBreakers()), LoopRecord()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(service.run, LoopReporter(record, site.clock, lambda: None))
        await trio.sleep(1)
        assert record.healthy and record.metrics["index"] == site.state.index
        disk, sha256 = unmount(site), site.play()
        number = service.request(BackupRequest()).requested
        await trio.sleep(1)
        assert (service.view().state, service.view().served) == ("destination_lost", number)
        assert record.problem.kind == "backup_destination_lost"
        disk.replace(site.nas)
        await trio.sleep(30)
        assert record.healthy and is_intact(site.stored(sha256))
        nursery.cancel_scope.cancel()


async def test_circuit_reset_retries_a_failed_backup(site: Site, autojump_clock) -> None:
    site.clock.now = trio.current_time
    circuits, record = CircuitBreakers(), LoopRecord()
    service = BackupService(site.writer, 1, str, int, circuits)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(service.run, LoopReporter(record, site.clock, lambda: None))
        await trio.sleep(1)
        disk = unmount(site)
        service.request(BackupRequest())
        await trio.sleep(35)
        (view,) = circuits.views(site.clock.now())
        assert (view.name, view.state, view.failures) == ("backup", "open", 3)
        disk.replace(site.nas)
        circuits.reset("backup")
        await trio.sleep(2)
        assert record.healthy and circuits.counts(site.clock.now()) == (0, 1)
        nursery.cancel_scope.cancel()


def test_retention_keeps_six_snapshots_and_one_per_day() -> None:
    times = {SnapshotId("c", hour): 3600.0 * hour for hour in range(24 * 40)}
    kept = sorted(times.keys() - set(select_expired_snapshots(times)))
    assert [key.entry % 24 for key in kept] == [23] * 29 + list(range(18, 24))


@pytest.mark.parametrize("code", [errno.EXDEV, errno.EPERM])
def test_blob_store_works_without_hard_links(site: Site, tmp_path: Path, monkeypatch, code) -> None:
    source, store = site.blobs.path(site.add_file()), BlobStore(tmp_path / "other")
    rename = Path.replace

    def no_link(*_) -> None:
        raise OSError(code, "no hard links")

    def rename_within_directory(old: Path, new: Path) -> Path:
        if old.parent != new.parent:
            raise OSError(errno.EXDEV, "cross-device rename")
        return rename(old, new)

    monkeypatch.setattr(Path, "hardlink_to", no_link)
    monkeypatch.setattr(Path, "replace", rename_within_directory)
    damage(store.add(source, source.name, FILE_BYTES), "rot")
    assert is_intact(store.add(source, source.name, FILE_BYTES))
    nothing = RetentionPolicy(set(), set(), 0)
    assert select_for_deletion(store.files(), nothing, 1e12) == []
    source.unlink()
    assert select_for_deletion(store.files(), nothing, 1e12) == [source.name]
