"""A backup's growing archive: the cost of a run, pruning, and restoring from it."""

import errno
import json
import os
import shutil
import threading
from pathlib import Path
from types import SimpleNamespace

import pytest

from ringrift.base.clock import ThreadRunner
from ringrift.cluster.state.commands import ReportFiles
from ringrift.node.data.backup import catalog, folder, inventory, prune
from ringrift.node.data.backup.folder import FolderStore
from ringrift.node.data.backup.prune import prune_files
from ringrift.node.data.backup.repository import Repository
from ringrift.node.data.backup.store import BackupError
from ringrift.node.data.blobs import BlobError
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.settings.directory import NodePaths
from tests.support.node.data.backup_site import MeteredStore, Site, cli, damage, is_intact
from tests.support.node.data.blob_cluster import put_blob


@pytest.fixture
def site(tmp_path: Path) -> Site:
    return Site(tmp_path, verify_bytes=1)


def restore(site: Site, *options: str) -> tuple[int, str]:
    target = ("--data", site.nas.parent / "new", "--confirm", site.cluster[:8])
    return cli("restore", site.nas, *target, *options)


def store_long_ago(site: Site, sha256: str) -> str:
    site.open().upload(sha256, site.blobs.path(sha256))
    os.utime(site.stored(sha256), (0, 0))
    return sha256


@pytest.mark.extended
def test_requests_depend_on_neither_the_archive_nor_unchanged_files(tmp_path, monkeypatch) -> None:
    monkeypatch.setattr(inventory, "MAX_VERIFIED_OBJECTS", 2)

    def count_requests(files: int) -> int:
        site = Site(tmp_path / str(files), verify_bytes=1)
        site.archive(files)
        store = MeteredStore(site.open().store, page_size=5)
        site.writer.open = lambda: Repository(store)
        for new in (files, 1, 1):
            for _ in range(new):
                site.play()
            store.requests.clear()
            assert site.back_up().uploaded == new
        return len(store.requests)

    assert count_requests(4) == count_requests(40)


def test_one_vanished_file_makes_a_run_look_up_all(site: Site, monkeypatch) -> None:
    monkeypatch.setattr(inventory, "MAX_VERIFIED_OBJECTS", 1)
    files = [site.play() for _ in range(5)]
    site.back_up()
    site.back_up()
    shutil.rmtree(site.nas / "files")
    assert site.back_up().uploaded == len(files)


def test_backup_verification_and_restore_are_concurrent(site: Site, monkeypatch) -> None:
    barrier = threading.Barrier(len([site.play() for _ in range(4)]), timeout=30)
    for name in ("upload", "verify_file", "download"):
        original = getattr(Repository, name)
        monkeypatch.setattr(Repository, name, lambda *a, f=original: (barrier.wait(), f(*a)))
    site.writer.blocking = ThreadRunner(4)
    assert site.back_up().uploaded == 4
    assert site.back_up(verify=True).damaged == 0
    assert (cli("backup", "verify", site.nas)[0], restore(site)[0]) == (0, 0)


def test_prune_deletes_only_old_files_that_no_snapshot_needs(site: Site, tmp_path: Path) -> None:
    retired = store_long_ago(site, site.play())
    site.back_up()
    site.retire(retired)
    site.back_up()
    other = Site(tmp_path / "other", to=str(site.nas))
    other.nas = site.nas
    other.writer.cluster = "cd" * 16
    store_long_ago(other, other.play(size=77))
    other.back_up()
    recent, foreign, partial, *unneeded = site.archive(6)
    recent.touch()
    foreign.rename(foreign.with_name("notes.txt"))
    unneeded.append(partial.rename(partial.with_name(f".ringrift-{'0' * 16}.partial")))
    before = set(site.nas.rglob("*"))

    assert "Would delete 4 files" in cli("backup", "prune", site.nas, "--dry-run")[1]
    assert set(site.nas.rglob("*")) == before
    result = json.loads(cli("backup", "prune", site.nas, "--json")[1])
    assert (result["files"], result["needed_files"], result["recent_files"]) == (4, 2, 1)
    assert before - set(site.nas.rglob("*")) == set(unneeded)
    assert cli("backup", "verify", site.nas)[0] == 0


def test_prune_refuses_a_corrupt_or_single_snapshot(site: Site) -> None:
    sha256 = store_long_ago(site, site.play())
    site.back_up()
    assert cli("backup", "prune", site.nas / site.latest.name)[0] == 2
    damage(site.nas / site.latest.name, "truncate")
    assert cli("backup", "prune", site.nas)[0] == 1
    assert is_intact(site.stored(sha256))


def test_prune_works_on_a_nearly_full_disk(site: Site, monkeypatch) -> None:
    site.back_up()
    site.archive(1)
    monkeypatch.setattr(shutil, "disk_usage", lambda _: SimpleNamespace(free=1_000))
    assert prune_files(site.open(), dry_run=False).files == 1


@pytest.mark.parametrize("stays_full", [False, True])
def test_prune_needs_no_free_space(site: Site, monkeypatch, stays_full: bool) -> None:
    site.back_up()
    unneeded = site.archive(3)
    write = folder.atomic_write

    def write_if_space(path: Path, **options):
        if stays_full or any(map(Path.exists, unneeded)):
            raise OSError(errno.ENOSPC, "No space left on device")
        return write(path, **options)

    monkeypatch.setattr(prune, "BATCH_FILES", 1)
    monkeypatch.setattr(folder, "atomic_write", write_if_space)
    code, output = cli("backup", "prune", site.nas)
    assert not any(map(Path.exists, unneeded))
    assert code == stays_full == ("still full" in output)
    assert stays_full or site.open().read_prune_marker()


def test_prune_reports_a_backup_that_it_left_incomplete(site: Site) -> None:
    site.back_up()
    store_long_ago(site, site.play())
    repository = site.open()
    delete = repository.store.delete

    def back_up_and_delete(name: str) -> None:
        site.back_up()
        delete(name)

    repository.store.delete = back_up_and_delete
    with pytest.raises(BackupError, match=r"needs 1 file .* `ringrift backup now`"):
        prune_files(repository, dry_run=False)
    site.back_up()
    assert cli("backup", "verify", site.nas)[0] == 0


def test_prune_just_before_the_snapshot_leaves_it_complete(site: Site, monkeypatch) -> None:
    site.back_up()
    site.play()
    store_long_ago(site, site.play())
    write = Repository.write_snapshot

    def prune_and_write(*arguments) -> None:
        assert prune_files(site.open(), dry_run=False).files == 1
        write(*arguments)

    monkeypatch.setattr(Repository, "write_snapshot", prune_and_write)
    site.back_up()
    assert cli("backup", "verify", site.nas)[0] == 0


def test_prune_respects_a_snapshot_written_meanwhile(site: Site, monkeypatch) -> None:
    monkeypatch.setattr(prune, "BATCH_FILES", 1)
    site.back_up()
    for _ in range(3):
        store_long_ago(site, site.play())
    assert prune_files(site.open(), dry_run=False, on_progress=lambda _: site.back_up()).files == 1
    assert cli("backup", "verify", site.nas)[0] == 0


def test_unreadable_file_is_not_lost(site: Site, monkeypatch) -> None:
    site.play()
    site.back_up()
    read = FolderStore.read

    def fail_for_files(store: FolderStore, name: str):
        if name.startswith("files/"):
            raise BackupError("SlowDown")
        return read(store, name)

    monkeypatch.setattr(FolderStore, "read", fail_for_files)
    progress = site.back_up(verify=True)
    assert (progress.damaged, progress.warnings) == (0, ["SlowDown"])
    code, output = restore(site, "--allow-missing")
    assert code == 1 and "SlowDown" in output
    monkeypatch.setattr(FolderStore, "read", read)
    assert "1 of 1 files" in restore(site)[1]


@pytest.mark.extended
@pytest.mark.parametrize("max_listed", [1, 1_000])
def test_restore_marks_models_without_weights(site: Site, monkeypatch, max_listed: int) -> None:
    monkeypatch.setattr(catalog, "MAX_LISTED_FILES", max_listed)
    archived = store_long_ago(site, site.promote())
    never_held, former, *_, champion = [site.promote() for _ in range(11)]
    site.blobs.remove([never_held])  # It was thinned before the first backup.
    site.ledger.do(ReportFiles(node=site.node, lacks=(never_held,)))
    site.back_up()
    code, output = restore(site)
    assert code == 0 and never_held[:8] in output and archived[:8] not in output
    models = inspect_log(NodePaths(site.nas.parent / "new")).state.models.rows
    assert models[champion].holders and models[former].holders and not models[never_held].holders


def test_prune_keeps_a_former_champion_that_the_nodes_have_thinned(site: Site) -> None:
    thinned = store_long_ago(site, site.promote())
    for _ in range(10):
        site.promote()
    site.blobs.remove([thinned])
    site.ledger.do(ReportFiles(node=site.node, lacks=(thinned,)))
    site.back_up()
    assert cli("backup", "prune", site.nas)[0] == 0
    assert list(site.nas.glob(f"files/*/{thinned}"))


def test_older_champion_is_fetched_for_the_backup_but_not_required(site: Site) -> None:
    remote, deleted, *_ = (site.promote() for _ in range(12))
    content = site.blobs.path(remote).read_bytes()
    site.blobs.remove([remote, deleted])

    async def fetch(sha256: str) -> None:
        if sha256 != remote:
            raise BlobError("no replica")
        put_blob(site.blobs, content)

    site.writer.fetch = fetch
    progress = site.back_up()
    assert progress.stored == progress.needed and site.stored(remote).exists()
