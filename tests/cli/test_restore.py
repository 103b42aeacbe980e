"""Restore selects explicitly, resumes, and exits 0 only when the data is present."""

import datetime as dt
import errno
import json
import os
import re
import shlex
import shutil
from itertools import count
from pathlib import Path

import pytest
from msgspec.structs import replace

from ringrift.cluster.state import commands as c
from ringrift.cluster.state.formats import NEWEST
from ringrift.node.data.backup.snapshots import count_games
from ringrift.node.data.blobs import BlobStore
from ringrift.node.lifecycle import intent
from ringrift.node.lifecycle.cluster_switch import finish_cluster_switch
from ringrift.node.lifecycle.recovery import inspect_log
from ringrift.node.lifecycle.root_key import find_root_key
from ringrift.node.net import credentials
from ringrift.ops.recovery import choose_root_path
from ringrift.settings.directory import Identity, NodePaths, write_identity
from ringrift.wire import certificates
from tests.support.cli import ringrift
from tests.support.cluster.state.cluster import CONFIG, Ledger, make_boot, sha
from tests.support.node.data.backup_site import Site, cli, damage

NEW = NodePaths(Path("new"))
TARGET = ("--data", "new", "--confirm", "abababab")
SNAPSHOT_RESTORE = ("operator", "snapshot", "restore")


@pytest.fixture(autouse=True)
def site(tmp_path_factory: pytest.TempPathFactory, monkeypatch: pytest.MonkeyPatch) -> Site:
    """A backup in ./nas with snapshots of 32 and 64 games."""
    root = tmp_path_factory.mktemp("r s")
    monkeypatch.chdir(root)
    monkeypatch.setenv("HOME", str(root))
    site = Site(root)
    for step in (site.promote, site.play):
        step()
        site.clock.seconds += 600
        site.back_up()
    return site


def run(code: int, *arguments: object) -> str:
    actual, output = cli(*arguments)
    assert actual == code, output
    return output


def restored_games() -> int:
    finish_cluster_switch(NEW)
    state = inspect_log(NEW).state
    assert not BlobStore(NEW.blobs).scrub(file.sha256 for file in state.needed_files())
    assert {file.holders for file in state.needed_files()} == {state.voters}
    return count_games(state)


def assert_unfinished() -> None:
    assert intent.pending(NEW) == "restore" and not NEW.identity.exists()


def other_cluster(**settings: str) -> Site:
    other = Site(Path("other").absolute(), **settings)
    other.cluster, other.files = "cd" * 16, 100
    other.restart()
    other.play()
    other.back_up()
    return other


def root_key(name: str) -> str:
    root = certificates.create_root(dt.datetime.now(dt.UTC))
    Path(name).write_bytes(
        certificates.encode_certificates(root.certificate) + certificates.encode_key(root.key)
    )
    return certificates.root_fingerprint(root.certificate)


def add_credentials(site: Site) -> None:
    """Back up as a two-member cluster whose root key is in root.pem."""
    rows, boot = (
        site.state.members.rows,
        replace(make_boot(supports=NEWEST), root=root_key("root.pem")),
    )
    rows["n"] = replace(rows["n"], key=sha(1), boot_record=boot)
    site.state.members.admit("m", "m", "node", sha(2))
    site.back_up()


@pytest.mark.extended
@pytest.mark.parametrize(
    "place", ["./nas/", "~/nas", "{url}", "link", "nas/snapshots", "nas/files/", "nas/{name}"]
)
def test_restore_accepts_each_backup_location_format(site: Site, place: str) -> None:
    Path("link").symlink_to("nas")
    Path("disk/lost+found").mkdir(parents=True)
    NEW.data.symlink_to("disk")
    before = {path: path.stat().st_mtime_ns for path in [site.nas, *site.nas.rglob("*")]}
    run(0, "restore", place.format(url=site.nas.as_uri(), name=site.latest.name), *TARGET)
    assert restored_games() == 64 and intent.pending(NEW) is None
    assert before == {path: path.stat().st_mtime_ns for path in before}


@pytest.mark.extended
@pytest.mark.parametrize(
    "arguments",
    [
        [""],
        ["."],
        ["nowhere"],
        ["ftp://x"],
        ["nas", "--snapshot", "999"],
        ["nas", "--snapshot", ""],
        ["nas", "--cluster", "ff"],
        ["nas", "--root", "nas"],
    ],
)
def test_invalid_input_blocks_cluster_creation(arguments: list[str]) -> None:
    run(2, "restore", *arguments, *TARGET)
    assert_unfinished()


@pytest.mark.extended
@pytest.mark.parametrize("manifests", ["intact", "delete", "rot"])
def test_any_listed_snapshot_can_be_restored(site: Site, manifests: str) -> None:
    if manifests != "intact":  # earlier releases wrote none
        for path in site.nas.glob("manifests/*"):
            damage(path, manifests)
    rows = json.loads(run(0, "backup", "list", "--data", "data", "--json"))["snapshots"]
    assert [row["games"] for row in rows] == [32, 64]
    run(0, "restore", "nas", "--snapshot", rows[0]["id"], *TARGET)
    run(2, "restore", "nas", *TARGET)
    assert restored_games() == 32


def test_restore_accepts_a_printed_log_index_and_prints_json(site: Site) -> None:
    rows = json.loads(run(0, "backup", "list", "nas", "--json"))["snapshots"]
    index = int(rows[0]["id"].split("-")[0])
    done = ringrift("restore", "nas", "--snapshot", f"#{index}", *TARGET, "--json")
    result = json.loads(done.stdout)
    assert (len(result["cluster"]), result["missing_files"], restored_games()) == (32, 0, 32)


@pytest.mark.extended
def test_backup_with_several_clusters_requires_a_cluster_id(site: Site) -> None:
    other = other_cluster(to=str(site.nas))
    output = run(2, "restore", "nas", "--data", "new")
    assert str(site.latest) in output and str(other.latest) in output and "--cluster" in output
    run(2, "restore", "nas", "--cluster", "cd", *TARGET)
    run(0, "restore", "nas", *TARGET)
    assert restored_games() == 64


def test_later_snapshot_with_a_lower_index_is_ambiguous(site: Site) -> None:
    site.ledger = Ledger.bootstrap(NEWEST)
    site.clock.seconds += 600
    site.back_up()
    assert "--snapshot" in run(2, "restore", "nas", *TARGET)


@pytest.mark.extended
@pytest.mark.parametrize(("victim", "code"), [("snapshot", 2), ("file", 1)])
def test_older_snapshot_is_suggested_if_the_latest_is_damaged(
    site: Site, victim: str, code: int
) -> None:
    sha256 = site.play()
    site.back_up()
    run(0, "backup", "verify", "nas")
    path = site.stored(sha256) if victim == "file" else site.nas / site.latest.name
    damage(path, "rot")
    assert path.name in run(1, "backup", "verify", "nas", "--json")
    output = run(code, "restore", "nas", *TARGET)
    assert path.name in output
    assert_unfinished()
    run(0, *shlex.split(re.findall("`ringrift (restore .*)`", output)[0]))
    assert restored_games() == 64


def test_snapshot_without_files_warns(site: Site) -> None:
    shutil.copy(site.nas / site.latest.name, "saved")
    assert "Warning" in run(0, *SNAPSHOT_RESTORE, "saved", *TARGET)
    run(0, "restore", "nas", *TARGET)
    assert BlobStore(NEW.blobs).hashes() == site.blobs.hashes()


@pytest.mark.extended
def test_restore_with_missing_files_requires_allow_missing(site: Site) -> None:
    shutil.rmtree(site.nas / "files")
    run(1, "restore", "nas", *TARGET)
    assert_unfinished()
    run(0, "restore", "nas", "--allow-missing", *TARGET)
    run(1, "restore", "nas", *TARGET)


def test_standalone_predecessor_is_revoked_and_its_work_requeued(site: Site) -> None:
    item = site.ledger.add()
    site.ledger.claim()
    site.back_up()
    run(0, "restore", "nas", *TARGET)
    state = inspect_log(NEW).state
    assert tuple(row.id for row in state.members.nodes()) == state.voters
    assert state.work.rows[item].state == "pending"


def test_snapshot_restores_a_node_that_lost_its_log(site: Site) -> None:
    write_identity(site.paths, Identity("n", site.cluster, 1))
    shutil.copy(site.nas / site.latest.name, "saved")
    site.paths.data.rename(NEW.data)
    run(0, *SNAPSHOT_RESTORE, "saved", *TARGET)
    assert restored_games() == 64 and inspect_log(NEW).identity.node_id == "n"


@pytest.mark.extended
def test_repeated_restore_repairs_local_files(site: Site) -> None:
    run(0, *SNAPSHOT_RESTORE, site.nas / site.latest.name, *TARGET)
    damage(next(NEW.blobs.glob("??/*")), "rot")
    run(0, "restore", "nas", *TARGET)
    assert restored_games() == 64


@pytest.mark.extended
def test_node_with_a_later_state_gets_the_files_of_that_state(site: Site) -> None:
    run(0, "restore", "nas", *TARGET)
    finish_cluster_switch(NEW)
    (NEW.data / "restore.json").unlink(missing_ok=True)  # Early releases wrote no journal.
    (site.nas / site.latest.name).unlink()
    shutil.rmtree(NEW.blobs)
    NEW.blobs.mkdir()
    run(0, "restore", "nas", *TARGET)
    assert restored_games() == 64


@pytest.mark.extended
def test_foreign_node_needs_replace_flag_and_keeps_its_data(site: Site) -> None:
    other = other_cluster()
    run(0, "restore", other.nas, "--data", "new", "--confirm", "cdcdcdcd")
    assert "--replace" in run(2, "restore", "nas", *TARGET)
    assert "--replace" in run(2, *SNAPSHOT_RESTORE, site.nas / site.latest.name, *TARGET)
    assert intent.pending(NEW) is None
    run(0, "restore", "nas", "--replace", *TARGET)
    assert restored_games() == 64
    assert count_games(inspect_log(NodePaths(NEW.data / "replaced-1")).state) == 32
    assert BlobStore(NEW.blobs / "replaced-1").hashes() == other.blobs.hashes()


@pytest.mark.extended
@pytest.mark.parametrize("extra", [(), ("--replace",)])
def test_unrelated_directory_is_refused(extra: tuple[str, ...]) -> None:
    Path("new/photos").mkdir(parents=True)
    run(2, "restore", "nas", *TARGET, *extra)


@pytest.mark.extended
def test_restore_rejects_another_clusters_root_key(site: Site) -> None:
    root_key("wrong.pem")
    command = ("restore", "nas", "--at", "127.0.0.1:1", *TARGET)
    run(2, *command, "--root", "wrong.pem")
    add_credentials(site)
    run(2, *command, "--root", "wrong.pem")
    assert_unfinished()
    run(0, *command, "--root=~/root.pem")


@pytest.mark.extended
def test_restore_without_the_root_key_creates_one_and_revokes_all_members(site: Site) -> None:
    site.state.members.admit("op", "op", "operator", sha(3))
    add_credentials(site)
    result = json.loads(ringrift("restore", "nas", *TARGET, "--json").stdout)
    assert (sorted(result["must_join_again"]), result["rejoin"]) == (["m", "n", "op"], None)
    found = inspect_log(NEW)
    active = [row.id for row in found.state.members.rows.values() if row.revoked is None]
    assert active == [found.identity.node_id] and restored_games() == 64
    assert find_root_key(NEW, Path(result["root"])).certificate == credentials.read(NEW.tls).root


@pytest.mark.extended
def test_restore_finds_the_root_key_in_its_default_place(site: Site) -> None:
    add_credentials(site)
    pem = Path("root.pem").read_bytes()
    choose_root_path(pem).write_bytes(pem)
    result = json.loads(ringrift("restore", "nas", "--at", "a:1", *TARGET, "--json").stdout)
    assert result["rejoin"] and "root" not in result


@pytest.mark.extended
def test_restore_resumes_after_every_failed_sync(site: Site, monkeypatch) -> None:
    add_credentials(site)
    command = ("restore", "nas", "--root", "root.pem", "--at", "127.0.0.1:1", *TARGET)
    for failing in count():

        def fsync(_: int, calls=iter(range(failing, -999, -1))) -> None:  # noqa: B008
            if next(calls) == 0:
                raise OSError(errno.EIO, "injected")

        monkeypatch.setattr(os, "fsync", fsync)
        if cli(*command)[0] == 0:
            break
        if NEW.identity.exists():
            assert restored_games() == 64
        output = run(0, *command)
        assert "operator rejoin" in output and "operator revoke" in output
        assert restored_games() == 64 and intent.pending(NEW) is None
        shutil.rmtree(NEW.data)
    assert failing > 20


def delete_from_cluster(site: Site, files: set[str]) -> None:
    for sha256 in files:
        site.blobs.path(sha256).unlink()
    site.ledger.do(c.ReportFiles(node=site.node, has=(), lacks=tuple(sorted(files))))


@pytest.mark.extended
def test_backup_after_rollback_is_complete_without_deleted_spare_files(site: Site) -> None:
    models = [site.promote() for _ in range(5)]
    deleted = site.blobs.hashes() - {file.sha256 for file in site.state.needed_files()}
    site.ledger.do(c.RollBack(config=CONFIG, champion=models[-1], reason="test", by=site.node))
    delete_from_cluster(site, deleted)
    kinds = {file.kind for file in site.state.needed_files() if file.sha256 in deleted}
    assert kinds == {"optimiser"}  # Former champions are still stored, for rating matches.
    site.clock.seconds += 600
    progress = site.back_up()
    assert progress.stored == progress.needed
    run(0, "backup", "verify", "nas")
    run(0, "restore", "nas", *TARGET)


@pytest.mark.extended
def test_backup_is_incomplete_without_a_lost_champion(site: Site) -> None:
    delete_from_cluster(site, {site.promote()})
    site.clock.seconds += 600
    progress = site.back_up()
    assert progress.stored == progress.needed - 1
    run(1, "restore", "nas", *TARGET)


def test_restore_of_one_node_cluster_suggests_revoking_the_former_node(site: Site) -> None:
    rows = site.state.members.rows
    boot = replace(make_boot(supports=NEWEST), root=root_key("root.pem"))
    rows["n"] = replace(rows["n"], key=sha(1), boot_record=boot)
    site.back_up()
    assert "operator revoke" in run(0, "restore", "nas", "--root", "root.pem", *TARGET)
