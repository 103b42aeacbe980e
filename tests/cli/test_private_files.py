"""What commands and nodes write is private, whatever the umask and the directory's mode."""

import os
import stat
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from ringrift.node.data.backup.folder import FolderStore
from ringrift.settings.directory import NodePaths, make_directory
from tests.support.cli import ringrift


@pytest.fixture(autouse=True)
def permissive_umask():
    previous = os.umask(0)
    yield
    os.umask(previous)


def list_shared(directory: Path) -> list[str]:
    shared = (it for it in directory.rglob("*") if stat.S_IMODE(it.stat().st_mode) & 0o077)
    return sorted(str(path.relative_to(directory)) for path in shared)


def test_command_writes_private_files_into_an_existing_directory():
    with tempfile.TemporaryDirectory(prefix="rr-") as directory:
        Path(directory).chmod(0o755)
        assert ringrift("init", "--data", directory).returncode == 0
        assert list_shared(Path(directory)) == []
    assert os.umask(0) == 0


def test_files_of_an_earlier_release_become_private_but_not_the_users_own(tmp_path):
    for name in ("node.jsonl", "node.jsonl.1", "up.log", "history.sqlite-wal", "notes.txt"):
        (tmp_path / name).touch()
    for name in ("blobs", "log", "job-logs", "replaced-2"):
        (tmp_path / name).mkdir()
    make_directory(NodePaths(tmp_path))
    assert list_shared(tmp_path) == ["notes.txt"]


def test_backup_is_private_even_if_it_began_readable(tmp_path):
    (tmp_path / "snapshots").mkdir()
    FolderStore(tmp_path).write("manifests/a/b.json", [b"{}"], 2)
    assert list_shared(tmp_path) == []


@pytest.mark.extended
def test_file_that_receives_a_token_is_private(tmp_path):
    with (tmp_path / "token").open("w") as file:
        command = [sys.executable, "-m", "ringrift", "token", "create", "--help"]
        subprocess.run(command, stdout=file, check=True)
    assert list_shared(tmp_path) == []
