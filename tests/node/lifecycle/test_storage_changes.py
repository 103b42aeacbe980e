"""Changes to the data directory are repaired, reported, or stop all writes to the Raft log."""

import datetime as dt
import fcntl
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest

from ringrift.base.disk import write_atomically
from ringrift.node.lifecycle.environment.storage import StorageMonitor
from ringrift.node.net import credentials
from ringrift.node.runtime.guarded_disk import GuardedDisk, LogLostError
from ringrift.node.runtime.preflight import find_unusable, require_usable
from ringrift.settings.directory import (
    NodePaths,
    PathError,
    lock_data_directory,
    start_next_boot,
)
from ringrift.wire import certificates
from tests.support.node.virtual_clock import VirtualClock
from tests.support.processes import open_process


@dataclass
class Storage:
    paths: NodePaths
    disk: GuardedDisk
    monitor: StorageMonitor

    async def fault(self) -> str | None:
        fault = await self.monitor.check()
        return None if fault is None else fault.kind.code


@pytest.fixture
def storage(tmp_path: Path) -> Iterator[Storage]:
    paths = NodePaths(tmp_path / "data")
    with lock_data_directory(paths) as lock:
        start_next_boot(paths, "node", lambda digits: "a" * digits)
        disk = GuardedDisk(paths.log)
        write_atomically(disk, "vote", [b"vote"])
        disk.append("1.log", b"entry")
        yield Storage(paths, disk, StorageMonitor(paths, lock, disk, VirtualClock()))
        disk.close()


async def test_deleted_lock_file_still_excludes_other_nodes(storage: Storage) -> None:
    storage.paths.lock.unlink()
    with pytest.raises(PathError), lock_data_directory(storage.paths):
        pass
    assert await storage.fault() is None
    with storage.paths.lock.open() as file, pytest.raises(BlockingIOError):
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # As version 0.1.0 does.


async def test_stolen_lock_stops_all_writes(storage: Storage) -> None:
    storage.paths.lock.unlink()
    with storage.paths.lock.open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        assert await storage.fault() == "lock_lost"
    assert await storage.fault() == "lock_lost"
    with pytest.raises(LogLostError):
        storage.disk.append("1.log", b"more")


def test_older_node_with_deleted_lock_file_is_detected(tmp_path: Path) -> None:
    if not Path("/proc/locks").exists():
        pytest.skip("needs /proc/locks")
    paths = NodePaths(tmp_path)
    hold = "import fcntl, sys; f = open(sys.argv[1], 'w'); fcntl.flock(f, 2); print(); input()"
    command = [sys.executable, "-uS", "-c", hold, paths.lock]
    with open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as holder:
        assert holder.stdout is not None
        holder.stdout.readline()
        paths.lock.unlink()
        with pytest.raises(PathError, match=f"pid {holder.pid}"), lock_data_directory(paths):
            pass
        holder.communicate(b"\n")


@pytest.mark.extended
@pytest.mark.parametrize(
    ("change", "code"),
    [
        ("rm -r data", "directory_lost"),
        ("mv data moved", "directory_lost"),
        ("mv data moved; cp -R moved data", "directory_lost"),
        ("rm -r data/log", "log_lost"),
        ("rm data/log/vote", "log_lost"),
        ("rm data/log/1.log", "log_lost"),
        ("mv data/log moved; cp -R moved data/log", "log_lost"),
    ],
)
async def test_lost_log_is_never_synced_or_recreated(
    storage: Storage, tmp_path: Path, change: str, code: str
) -> None:
    assert await storage.fault() is None
    shell(change, tmp_path)
    before = list(os.walk(tmp_path))
    with pytest.raises(LogLostError):
        storage.disk.fsync("1.log")
    with pytest.raises(LogLostError):
        storage.disk.append("2.log", b"entry")
    assert await storage.fault() == code
    assert list(os.walk(tmp_path)) == before


async def test_log_compaction_is_not_reported_as_data_loss(storage: Storage) -> None:
    storage.disk.remove("1.log")
    write_atomically(storage.disk, "vote", [b"newer"])
    assert await storage.fault() is None


async def test_identity_and_credentials_are_restored(storage: Storage) -> None:
    paths, now = storage.paths, dt.datetime(2026, 1, 1, tzinfo=dt.UTC)
    root = certificates.create_root(now)
    credentials.write(paths.tls, credentials.create_voter_credentials(root, "node-aaaaaa", now))
    original = {file: file.read_bytes() for file in (paths.identity, *paths.tls.iterdir())}
    assert await storage.fault() is None
    paths.identity.write_text("garbage")
    assert await storage.fault() == "file_unusable"
    paths.identity.unlink()
    shutil.rmtree(paths.tls)
    assert await storage.fault() is None
    assert {file: file.read_bytes() for file in original} == original
    assert (paths.tls / credentials.KEY).stat().st_mode & 0o077 == 0


async def test_unwritable_directory_blocks_work_until_fixed(
    storage: Storage, monkeypatch: pytest.MonkeyPatch
) -> None:
    storage.paths.blobs.mkdir()
    with monkeypatch.context() as patch:  # Root ignores permission bits.
        patch.setattr(os, "access", lambda path, _mode: path != storage.paths.blobs)
        fault = await storage.monitor.check()
    assert fault is not None
    assert (fault.blocks_work, fault.is_fatal) == (True, False)
    assert await storage.fault() is None


@pytest.mark.extended
@pytest.mark.parametrize(
    "setup",
    [
        *(f"touch {name}" for name in ("log", "blobs", "work", "tls")),
        *(f"mkdir -p {name}" for name in ("lock", "identity.json", "node.sock", "node.jsonl")),
        *(f"mkdir -p {name}" for name in ("profile", "tls/node.key", "log/vote", "history.sqlite")),
        "mkdir blobs; touch blobs/incoming",
        "mkfifo seeds.json",
    ],
)
def test_wrong_file_type_error_suggests_a_working_fix(tmp_path: Path, setup: str) -> None:
    paths = NodePaths(tmp_path / "it's data")
    paths.data.mkdir()
    shell(setup, paths.data)
    fault = find_unusable(paths, nested=True)
    assert fault is not None
    shell(fault.fix.text.split("`")[1], tmp_path)
    require_usable(paths)


def test_link_to_an_unmounted_disk_is_refused(tmp_path: Path) -> None:
    (tmp_path / "blobs").symlink_to(tmp_path / "disk")
    with pytest.raises(PathError, match="blobs"):
        require_usable(NodePaths(tmp_path))
    (tmp_path / "disk").mkdir()
    require_usable(NodePaths(tmp_path))


def shell(script: str, directory: Path) -> None:
    subprocess.run(["sh", "-ec", script], cwd=directory, check=True)
