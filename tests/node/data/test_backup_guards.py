"""What a backup trusts, counts and keeps when the store or another writer interferes."""

import os
import shutil
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.node.data.backup import policy
from ringrift.node.data.backup.contents import list_required_files
from ringrift.node.data.backup.folder import FolderStore
from ringrift.node.data.backup.prune import GRACE_S, PruneResult, prune_files
from ringrift.node.data.backup.receipt import read_receipt
from ringrift.node.data.backup.repository import Repository, file_name, parse_file_name
from ringrift.node.data.backup.store import BackupError, ObjectCorruptError, ObjectMissingError
from ringrift.node.data.backup.writer import MAX_CAPTURES, MAX_CONSECUTIVE_FAILURES
from tests.support.cluster.state.cluster import sha
from tests.support.node.data.backup_site import Site, damage, is_intact


@pytest.fixture
def site(tmp_path) -> Site:
    return Site(tmp_path, verify_bytes=1)


def load_receipt(site: Site):
    return read_receipt(site.paths.data, site.open().location, site.cluster)


def write_snapshots(site: Site, count: int, interval_s: float = 0) -> list:
    keys = []
    for _ in range(count):
        site.play()
        site.clock.seconds += interval_s
        site.back_up()
        keys.append(site.latest)
    return keys


def test_only_names_in_the_released_layout_are_files():
    assert file_name(sha(1)) == f"files/00/{sha(1)}"
    assert parse_file_name(f"files/copy/{sha(1)}") is parse_file_name(file_name("z" * 64)) is None


@pytest.mark.parametrize(("budget", "batch"), [(0, ""), (20, "ca"), (21, "cab")])
def test_verification_wraps_around_until_its_budget_is_spent(budget, batch):
    assert policy.select_verification_batch(dict.fromkeys("abc", 10), "b", budget) == list(batch)


def test_lost_spare_files_do_not_make_a_backup_incomplete(site):
    site.promote()
    champion = site.promote()
    needed = {file.sha256 for file in site.state.needed_files()}
    assert list_required_files(site.state) == needed
    site.ledger.do(c.ReportFiles(node="n", lacks=tuple(needed)))
    required = {champion, *site.state.shards.rows}
    site.blobs.remove(needed - required)
    assert list_required_files(site.state) == required
    progress = site.back_up()
    assert progress.stored == progress.needed == len(required)


@pytest.mark.extended
@pytest.mark.parametrize(
    ("age", "condition", "is_reused"),
    [
        (0, "", True),
        (0.49, "", True),
        (0.5, "", False),
        (-0.1, "", False),
        *((0, it, False) for it in ("requested", "incomplete", "no manifest", "restarted")),
    ],
)
def test_scheduled_run_reuses_only_a_recent_complete_snapshot(site, age, condition, is_reused):
    site.back_up()
    writer = site.writer
    site.restart()  # The new writer stands for another node.
    (other,) = write_snapshots(site, 1)
    site.restart()
    if condition != "restarted":
        site.writer = writer
    if condition == "incomplete":
        manifest = replace(site.open().read_manifest(other), complete=False)
        site.open().write_snapshot(other, (site.nas / other.name).read_bytes(), manifest)
    if condition == "no manifest":
        (site.nas / other.manifest_name).unlink()
    site.play()
    site.clock.seconds += age * site.settings.interval_s
    site.back_up(**({"verify": False} if condition == "requested" else {}))
    assert load_receipt(site).complete == (other if is_reused else site.latest)


def test_incomplete_run_explains_itself_and_is_not_a_success(site):
    site.back_up()
    succeeded_at = site.clock.wall_ms() / 1000
    site.clock.seconds += 100
    site.blobs.remove([site.play()])
    assert site.back_up().error
    assert load_receipt(site).complete_at == succeeded_at


def test_each_kind_of_damage_is_counted_once(site):
    rotten, deleted, retired = (site.play() for _ in range(3))
    corrupt, _, latest = write_snapshots(site, 3)
    site.ledger.do(c.ForgetShards(shards=(retired,)))
    site.back_up()
    for path in site.stored(rotten), site.stored(retired), site.nas / corrupt.name:
        damage(path, "rot")
    for path in site.stored(deleted), site.nas / site.latest.name, site.nas / latest.manifest_name:
        path.unlink()
    assert site.back_up(verify=True).damaged == 5
    assert is_intact(site.stored(retired))
    progress = site.back_up(verify=True)
    assert (progress.damaged, progress.verified) == (0, 6 + 3)


def test_snapshot_that_changes_is_verified_out_of_turn(site):
    for _ in range(5):
        site.play()
    first, _ = write_snapshots(site, 2)
    assert site.back_up().verified == 1
    damage(site.nas / first.name, "truncate")
    assert site.back_up().damaged == 1


@pytest.mark.parametrize("was_pruned", [False, True])
def test_unreadable_snapshot_is_a_warning_unless_it_was_pruned(site, monkeypatch, was_pruned):
    def fail(repository, key):
        if was_pruned:
            repository.delete_snapshot(key)
        raise BackupError("unreadable")

    site.back_up()
    monkeypatch.setattr(Repository, "verify_snapshot", fail)
    assert site.back_up(verify=True).warnings == ([] if was_pruned else ["unreadable"])


def test_renamed_or_badly_written_snapshot_is_corrupt(site, monkeypatch):
    first, second = write_snapshots(site, 2)
    shutil.copy(site.nas / first.name, site.nas / second.name)
    with pytest.raises(ObjectCorruptError):
        site.open().verify_snapshot(second)
    monkeypatch.setattr(FolderStore, "write", lambda *_: None)
    with pytest.raises(ObjectCorruptError):
        site.back_up()


@pytest.mark.parametrize("is_down", [False, True])
def test_failed_uploads_end_the_run_only_if_the_store_is_down(site, monkeypatch, bounds, is_down):
    def fail(*_):
        if is_down:
            monkeypatch.setattr(Repository, "snapshots", Mock(side_effect=BackupError("down")))
        raise BackupError("rejected")

    bounds("ringrift.node.data.backup.store", MAX_CONCURRENT_REQUESTS=1)
    files = [site.play() for _ in range(2 * MAX_CONSECUTIVE_FAILURES)]
    monkeypatch.setattr(Repository, "upload", upload := Mock(side_effect=fail))
    if is_down:
        with pytest.raises(BackupError, match="down"):
            site.back_up()
    else:
        assert site.back_up().error == "rejected"
    assert upload.call_count == (MAX_CONSECUTIVE_FAILURES if is_down else len(files))


def test_run_ends_although_files_keep_being_retired(site):
    retired = []

    async def retire_and_replace(sha256):
        retired.append(sha256)
        assert len(retired) <= MAX_CAPTURES
        site.retire(sha256)
        site.blobs.remove([site.play()])

    site.blobs.remove([site.play()])
    site.writer.fetch = retire_and_replace
    site.back_up()
    assert (len(retired), load_receipt(site).complete) == (MAX_CAPTURES, None)


def test_retention_survives_a_restart_and_spares_other_clusters(site, monkeypatch):
    monkeypatch.setattr(policy, "KEEP_LATEST", 1)
    daily = write_snapshots(site, 3, policy.DAY_S)
    foreign = [key._replace(cluster="00" * 16) for key in daily]
    for key in foreign:
        (site.nas / key.name).write_bytes(b"foreign")
    site.restart()
    site.play()
    site.back_up(verify=True)
    assert list(site.open().snapshots()) == [*foreign, *daily[:2], site.latest]


def test_prune_needs_a_snapshot_and_keeps_files_for_the_grace_period(site):
    for path, age_s in zip(site.archive(4), (0, GRACE_S - 1, GRACE_S, 2 * GRACE_S), strict=True):
        path.write_bytes(b"12345")
        os.utime(path, (10_000 - age_s,) * 2)
    with pytest.raises(BackupError):
        prune_files(site.open(), dry_run=False)
    site.back_up()
    os.utime(site.nas / site.latest.name, (10_000,) * 2)
    for dry_run in (True, False):
        assert prune_files(site.open(), dry_run=dry_run) == PruneResult(2, 10, recent_files=2)


def test_prune_skips_a_missing_snapshot_only_once_it_is_unlisted(site):
    first, _ = write_snapshots(site, 2)
    site.archive(1)
    repository = site.open()
    read = repository.read_snapshot
    repository.read_snapshot = Mock(side_effect=ObjectMissingError("listed, but missing"))
    with pytest.raises(ObjectMissingError):
        prune_files(repository, dry_run=False)
    repository.read_snapshot = lambda key: repository.delete_snapshot(first) or read(key)
    assert prune_files(repository, dry_run=False) == PruneResult(1, needed_files=2)
