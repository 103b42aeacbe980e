"""Recovery after a restart stops orphaned jobs, registers their shards and cleans up."""

import errno
import os
import signal
import subprocess
import sys
from pathlib import Path

import msgspec
import psutil
import pytest
import trio

from ringrift.base.clock import SystemClock, ThreadRunner
from ringrift.cluster.state.commands import Command, RegisterShard
from ringrift.cluster.state.results import Refused, ShardKept
from ringrift.node.data.blobs import BlobStore
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.job_log_files import JobLogFiles
from ringrift.node.worker.workspace import (
    OFFLINE_ITEM,
    PROCESS_FILE,
    JobRecovery,
    ProcessRecord,
    claim_directory,
    list_claim_directories,
)
from ringrift.settings.schema import WorkerSettings
from ringrift.train.data.shards import (
    GameRecord,
    PackedGame,
    ShardHeader,
    pack_as,
    read_shard,
    write_packed_shard,
    write_shard,
)
from ringrift.wire.job import GameStats, ShardQuality
from tests.support.paths import FAKE_JOB, create_files
from tests.support.power_loss import PowerLoss
from tests.support.processes import open_process


class FakeWorkspace:
    def __init__(self, directory: Path) -> None:
        self.directory = directory / "work"
        self.job_logs = JobLogFiles(directory / "job-logs")
        self.blobs = BlobStore(directory / "blobs")
        self.proposed: list[RegisterShard] = []
        self.refuse = self.crash = self.is_suspect = False
        self.published: list[str] = []

    async def publish(self, sha256: str) -> None:
        assert self.blobs.has(sha256)
        self.published.append(sha256)

    async def propose(self, command: Command) -> CommitResult:
        assert isinstance(command, RegisterShard)
        if self.crash:
            raise trio.EndOfChannel
        self.proposed.append(command)
        kept = ShardKept(command.shard.sha256, late=True)
        return CommitResult(1, Refused("overlapping games") if self.refuse else kept)

    async def recover_all(self) -> int:
        settings = WorkerSettings(stop_grace_s=0.3)
        with trio.fail_after(180):
            return await JobRecovery(
                self,
                settings,
                SystemClock(),
                ThreadRunner(2),
                self.propose,
            ).recover_all()


def write_test_shard(out: Path, first_game: int, games: int = 3, config: str = "hex8_2p") -> Path:
    header = ShardHeader(
        config=config, run_id="ab" * 16, first_game=first_game, games=games,
        source="untrained", full_simulations=8, full_considered=4, cheap_simulations=8,
        cheap_considered=4, full_fraction=0.5,
    )  # fmt: skip
    numbers = range(first_game, first_game + games)
    records = [GameRecord(n, ("a1", "b2"), 0, (1, 2), (), n, ("untrained",), 0) for n in numbers]
    return write_shard(out, header, records).path


async def test_shards_are_registered_under_original_claim(tmp_path: Path, power: PowerLoss) -> None:
    claim_dir = claim_directory(tmp_path / "work", 7, 12)
    claim_dir.create()
    paths = [write_test_shard(claim_dir.out, 0), write_test_shard(claim_dir.out, 3)]
    workspace = FakeWorkspace(power.copy_durable_state())
    assert await workspace.recover_all() == 6
    facts = sorted((c.item, c.claim, c.shard.first_game, c.shard.games) for c in workspace.proposed)
    assert facts == [(7, 12, 0, 3), (7, 12, 3, 3)]
    assert workspace.proposed[0].shard.steps == 6
    assert all(workspace.blobs.verify(path.stem) for path in paths)
    assert list(list_claim_directories(workspace.directory)) == []


async def test_recovered_shard_has_its_metrics(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    claim_dir = claim_directory(workspace.directory, 7, 12)
    claim_dir.create()
    plain = write_test_shard(tmp_path, 0)
    header, games = read_shard(plain, plain.stem)
    quality = ShardQuality(simulations=8.0, entropy=0.5, repeated=0)
    stats = GameStats(seat_wins=(3, 0), victories=(3,))
    write_packed_shard(
        claim_dir.out, header, [pack_as(PackedGame, game) for game in games], quality, stats
    )
    await workspace.recover_all()
    facts = workspace.proposed[0].shard
    assert (facts.quality, facts.stats) == (quality, stats)


async def test_interrupted_recovery_is_retried_on_next_boot(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    claim_dir = claim_directory(workspace.directory, 7, 12)
    claim_dir.create()
    write_test_shard(claim_dir.out, 0)
    workspace.crash = True
    with pytest.raises(trio.EndOfChannel):
        await workspace.recover_all()
    workspace.crash = False
    assert await workspace.recover_all() == 3
    assert [c.shard.games for c in workspace.proposed] == [3]


async def test_corrupt_and_rejected_shards_are_not_counted(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    claim_dir = claim_directory(workspace.directory, 7, 12)
    claim_dir.create()
    corrupt = write_test_shard(claim_dir.out, 0)
    corrupt.write_bytes(corrupt.read_bytes()[:-1])
    write_test_shard(claim_dir.out, 3, config="chess")
    assert await workspace.recover_all() == 0
    assert workspace.proposed == []
    claim_dir.create()
    write_test_shard(claim_dir.out, 0)
    workspace.refuse = True
    assert await workspace.recover_all() == 0


@pytest.mark.extended
async def test_orphaned_job_is_killed(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    claim_dir = claim_directory(workspace.directory, 7, 12)
    claim_dir.create()
    command = [sys.executable, str(FAKE_JOB), "ignore-sigterm"]
    with open_process(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdin.write(b'{"kind": "selfplay"}\n')
        process.stdin.flush()
        process.stdout.readline()  # The job now ignores SIGTERM.
        claim_dir.record_process(process.pid)
        await workspace.recover_all()
        assert process.wait(60) == -9


@pytest.mark.parametrize("step_s", [-3600, 1, 86_400])
def test_process_record_survives_clock_change(
    step_s: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """psutil reports start times relative to the current wall clock."""
    claim_dir = claim_directory(tmp_path, 7, 12)
    claim_dir.create()
    with open_process(["cat"], stdin=subprocess.PIPE, process_group=0) as process:
        claim_dir.record_process(process.pid)
        booted, started = psutil.boot_time(), psutil.Process.create_time
        monkeypatch.setattr(psutil, "boot_time", lambda: booted + step_s)
        monkeypatch.setattr(psutil.Process, "create_time", lambda self: started(self) + step_s)
        assert claim_dir.signal_process(signal.SIGCONT)
        process.communicate()
    assert not claim_dir.signal_process(signal.SIGCONT)


def test_legacy_process_record_with_timestamp_is_recognized(tmp_path: Path) -> None:
    claim_dir = claim_directory(tmp_path, 7, 12)
    claim_dir.create()
    with open_process(["cat"], stdin=subprocess.PIPE, process_group=0) as process:
        record = ProcessRecord(process.pid, psutil.Process(process.pid).create_time())
        (claim_dir.directory / PROCESS_FILE).write_bytes(msgspec.json.encode(record))
        assert claim_dir.signal_process(signal.SIGCONT)
        process.communicate()


def test_macos_permission_error_means_process_exited(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(group: int, number: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    claim_dir = claim_directory(tmp_path, 7, 12)
    claim_dir.create()
    with open_process(["cat"], stdin=subprocess.PIPE, process_group=0) as process:
        claim_dir.record_process(process.pid)
        monkeypatch.setattr(os, "killpg", refuse)
        assert not claim_dir.signal_process(signal.SIGTERM)
        process.communicate()


async def test_unrelated_process_with_reused_pid_is_not_signaled(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    claim_dir = claim_directory(workspace.directory, 7, 12)
    claim_dir.create()
    # Make it a process group leader, because only process groups are signaled.
    with open_process(
        ["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
    ) as unrelated:
        record = ProcessRecord(pid=unrelated.pid, started=1.0)
        (claim_dir.directory / PROCESS_FILE).write_bytes(msgspec.json.encode(record))
        assert await workspace.recover_all() == 0
        assert unrelated.communicate(b"alive") == (b"alive", None)


async def test_offline_selfplay_directories_are_skipped(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    claim_dir = claim_directory(workspace.directory, OFFLINE_ITEM, 3)
    claim_dir.create()
    file = write_test_shard(claim_dir.out, 0)
    assert await workspace.recover_all() == 0
    assert file.exists()
    assert workspace.proposed == []


async def test_missing_and_unrelated_directories_are_ignored(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    assert await workspace.recover_all() == 0
    (workspace.directory / "notes").mkdir(parents=True)
    assert await workspace.recover_all() == 0
    assert (workspace.directory / "notes").is_dir()


async def test_other_directories_in_work_are_kept(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    files = create_files(workspace.directory, "2025-10/notes 2025-01/out/notes 7-12")
    await workspace.recover_all()
    assert all(path.exists() for path in files)


async def test_wrong_answer_during_an_upload_discards_every_shard(tmp_path: Path) -> None:
    workspace = FakeWorkspace(tmp_path)
    claim_dir = claim_directory(workspace.directory, 7, 12)
    claim_dir.create()
    for first_game in (0, 3):
        write_test_shard(claim_dir.out, first_game)

    async def publish(sha256: str) -> None:
        workspace.published.append(sha256)
        workspace.is_suspect = True

    workspace.publish = publish
    assert await workspace.recover_all() == 0
    assert len(workspace.published) == 1 and not claim_dir.shards()


async def test_shard_that_a_suspect_job_saves_as_it_stops_is_discarded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    workspace = FakeWorkspace(tmp_path)
    workspace.clear_cache = lambda: None
    claim_directory(workspace.directory, 7, 12).create()
    create_files(workspace.directory, "suspect")
    stopped = []

    async def save_on_stop(_recovery, claim_dir):
        if not stopped:
            stopped.append(write_test_shard(claim_dir.out, 0))

    monkeypatch.setattr(JobRecovery, "stop_orphan", save_on_stop)
    assert await workspace.recover_all() == 0
    assert stopped and not workspace.proposed
