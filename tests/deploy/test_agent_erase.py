"""Erasing a host deletes all of ringrift's files and none of the user's."""

import sys
from pathlib import Path

import pytest

from ringrift.deploy.agent import node, systemd
from ringrift.deploy.agent.erase import erase
from ringrift.deploy.agent.layout import Layout
from ringrift.deploy.agent.ownership import require_free_names
from ringrift.deploy.agent.system import AgentError
from ringrift.settings.directory import NodePaths
from tests.support.paths import create_files

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="fleet hosts run Linux")

HASH = "ab" * 32
NODE_FILES = f"""
    identity.json tls/node.key tls.pending/signer.key log/vote log.draft/{1:020}.log up.log.1
    blobs/ab/{HASH} blobs/incoming/{HASH}-1-2 work/7-12/out/a.shard work/kept/hex8_2p/a.carry
    job-logs/7.jsonl cache/ringrift/a history.sqlite-wal replaced-1/identity.json backup.json
    work/7-12/child.json work/suspect reserve/0.reserve
"""
USER_FILES = f"""
    old-games.db backup/files/ab/{HASH} snapshots/{1:016}-{HASH[:32]}.snap work/2025-10/out/a
    tls/site.pem log/app.log blobs/photo.png cache/pip/a replaced-1/notes ringrift-root.pem
    releases/v1/app tools/run.sh canary/notes rebuilt/notes previous/notes
"""


@pytest.fixture(params=["data", "opt"])
def layout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, request) -> Layout:
    monkeypatch.setattr(systemd, "RUNTIME_DIRECTORY", tmp_path / "no-systemd")
    monkeypatch.setenv("HOME", str(tmp_path / "home"))
    return Layout(
        {"name": "a", "service": "user", "port_offset": 0, "profile": None, "env": {}}
        | {"install_env": {}, "install_dir": tmp_path / request.param, "data": tmp_path / "data"}
    )


def deploy(layout: Layout) -> None:
    create_files(layout.data, NODE_FILES)
    create_files(layout.root, "releases/0.3.0+a-abcdef/complete snapshots/20260101T000000Z.snap")
    create_files(layout.root, "node.env service.json")
    for path in vars(NodePaths(layout.data)).values():  # A new path needs an ownership rule.
        path.touch()


def test_directories_without_other_files_are_deleted(layout: Layout, tmp_path: Path) -> None:
    deploy(layout)
    create_files(layout.tools, "pyvenv.cfg lib/python3.9/site-packages/uv-1.dist-info/RECORD")
    assert erase(layout, keep_data=False) == []
    assert list(tmp_path.iterdir()) == []


def test_other_files_and_backups_are_kept_and_listed(layout: Layout, tmp_path: Path) -> None:
    deploy(layout)
    files = {*create_files(layout.data, USER_FILES), *create_files(layout.root, USER_FILES)}
    listed = erase(layout, keep_data=False)
    assert set(filter(Path.is_file, tmp_path.rglob("*"))) == files
    assert all(any(map(path.is_relative_to, listed)) for path in files)
    assert erase(layout, keep_data=False) == listed


def test_host_that_was_never_deployed_loses_nothing(layout: Layout) -> None:
    files = create_files(layout.root, "current lock node.env service.json tools/pyvenv.cfg")
    files += create_files(layout.tools, "lib/python3.9/site-packages/black-1.dist-info/RECORD")
    files += create_files(layout.data, "models.json tls/node.key")
    erase(layout, keep_data=False)
    assert all(path.exists() for path in files)


def test_linked_directory_loses_only_the_nodes_files(layout: Layout, tmp_path: Path) -> None:
    deploy(layout)
    disk = (layout.data / "blobs").rename(tmp_path / "disk")
    (layout.data / "blobs").symlink_to(disk)
    files = create_files(disk, "notes")
    assert erase(layout, keep_data=False) == [str(layout.data / "blobs")]
    assert list(disk.iterdir()) == files


def test_pruning_keeps_other_snapshots(layout: Layout, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(node, "request", lambda *_: b"state")
    monkeypatch.setattr(node, "MAX_SNAPSHOTS", 1)
    manual, _ = create_files(layout.snapshots, "1-manual.snap 20200101T000000Z.snap")
    newest = Path(node.save_snapshot(layout))
    assert set(layout.snapshots.iterdir()) == {manual, newest}


@pytest.mark.parametrize("is_own", [True, False])
def test_shortcut_is_deleted_only_if_it_points_to_this_installation(layout, tmp_path, is_own):
    deploy(layout)
    layout.shortcut.parent.mkdir(parents=True)
    layout.shortcut.symlink_to(layout.executable if is_own else tmp_path / "other")
    layout.lock.write_text("")
    (layout.data / "lost+found").mkdir()
    assert erase(layout, keep_data=False) == []
    assert layout.shortcut.is_symlink() != is_own


def test_names_that_match_with_another_type_or_content_are_kept(layout, tmp_path):
    files = create_files(tmp_path, "elsewhere/notes data/profile/notes data/job-logs")
    files += create_files(layout.tools, "pyvenv.cfg notes")
    create_files(layout.data, "identity.json cache/other")
    (layout.data / "cache/ringrift").symlink_to(tmp_path / "elsewhere")
    erase(layout, keep_data=False)
    assert all(path.exists() for path in (*files, layout.data / "cache/ringrift"))


def test_deployment_is_recognized_after_its_releases_were_deleted(layout):
    create_files(layout.root, "node.env")
    with pytest.raises(AgentError):
        require_free_names(layout)
    layout.current.symlink_to(layout.releases / "0.3.0+a-abcdef")
    require_free_names(layout)
    assert erase(layout, keep_data=False) == []
