"""What an earlier life left: children are ended, finished games registered, the rest cleared."""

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
from power_loss import PowerLoss

from ringrift.node.data.blobs import BlobStore
from ringrift.node.raft.replica import CommitResult
from ringrift.node.runtime.clock import SystemClock, ThreadRunner
from ringrift.node.runtime.settings import WorkerSettings
from ringrift.node.state.commands import Command, RegisterShard
from ringrift.node.state.results import Refused, ShardKept
from ringrift.node.worker.workspace import (
    OFFLINE_ITEM,
    PROCESS_FILE,
    JobRecovery,
    ProcessRecord,
    claim_directory,
    list_claim_directories,
)
from ringrift.train.data.shards import GameRecord, ShardHeader, write_shard

FAKE = Path(__file__).parents[1] / "fake_child.py"


class Home:
    def __init__(self, directory: Path) -> None:
        self.directory = directory / "work"
        self.blobs = BlobStore(directory / "blobs")
        self.proposed: list[RegisterShard] = []
        self.refuse = self.dies = False
        self.published: list[str] = []

    async def publish(self, sha256: str) -> None:
        assert self.blobs.has(sha256)
        self.published.append(sha256)

    async def propose(self, command: Command) -> CommitResult:
        assert isinstance(command, RegisterShard)
        if self.dies:
            raise trio.EndOfChannel
        self.proposed.append(command)
        kept = ShardKept(command.shard.sha256, late=True)
        return CommitResult(1, Refused("it overlaps") if self.refuse else kept)

    async def clear(self) -> int:
        settings = WorkerSettings(stop_grace_s=0.3)
        with trio.fail_after(180):
            return await JobRecovery(
                self, settings, SystemClock(), ThreadRunner(2), self.propose
            ).recover_all()


def left_shard(out: Path, first_game: int, games: int = 3, config: str = "hex8_2p") -> Path:
    header = ShardHeader(
        config=config, run_id="ab" * 16, first_game=first_game, games=games,
        source="untrained", full_simulations=8, full_considered=4, cheap_simulations=8,
        cheap_considered=4, full_fraction=0.5,
    )  # fmt: skip
    numbers = range(first_game, first_game + games)
    records = [GameRecord(n, ("a1", "b2"), 0, (1, 2), (), n, ("untrained",), 0) for n in numbers]
    return write_shard(out, header, records).path


async def test_finished_games_are_registered_for_the_claim_they_were_made_under(
    tmp_path: Path, power: PowerLoss
) -> None:
    place = claim_directory(tmp_path / "work", 7, 12)
    place.create()
    left = [left_shard(place.out, 0), left_shard(place.out, 3)]
    home = Home(power.copy_durable_state())
    assert await home.clear() == 6
    facts = sorted((c.item, c.claim, c.shard.first_game, c.shard.games) for c in home.proposed)
    assert facts == [(7, 12, 0, 3), (7, 12, 3, 3)]
    assert home.proposed[0].shard.steps == 6
    assert all(home.blobs.verify(path.stem) for path in left)
    assert list(list_claim_directories(home.directory)) == []


async def test_games_that_the_log_has_not_taken_are_found_by_the_next_life(tmp_path: Path) -> None:
    home = Home(tmp_path)
    place = claim_directory(home.directory, 7, 12)
    place.create()
    left_shard(place.out, 0)
    home.dies = True
    with pytest.raises(trio.EndOfChannel):
        await home.clear()
    home.dies = False
    assert await home.clear() == 3
    assert [c.shard.games for c in home.proposed] == [3]


async def test_damaged_and_refused_games_are_not_counted(tmp_path: Path) -> None:
    home = Home(tmp_path)
    place = claim_directory(home.directory, 7, 12)
    place.create()
    damaged = left_shard(place.out, 0)
    damaged.write_bytes(damaged.read_bytes()[:-1])
    left_shard(place.out, 3, config="chess")
    assert await home.clear() == 0
    assert home.proposed == []
    place.create()
    left_shard(place.out, 0)
    home.refuse = True
    assert await home.clear() == 0


async def test_a_child_that_outlived_its_node_is_ended(tmp_path: Path) -> None:
    home = Home(tmp_path)
    place = claim_directory(home.directory, 7, 12)
    place.create()
    command = [sys.executable, str(FAKE), "deaf"]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
    ) as child:
        assert child.stdin is not None
        assert child.stdout is not None
        child.stdin.write(b'{"kind": "selfplay"}\n')
        child.stdin.flush()
        child.stdout.readline()  # deaf from here on
        place.record_process(child.pid)
        await home.clear()
        assert child.wait(60) == -9


@pytest.mark.parametrize("step_s", [-3600, 1, 86_400])
def test_a_child_is_known_whatever_is_done_to_the_clock(
    step_s: float, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """psutil and Linux tell when a process started by the time of day, as it is now."""
    place = claim_directory(tmp_path, 7, 12)
    place.create()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=0) as child:
        place.record_process(child.pid)
        booted, started = psutil.boot_time(), psutil.Process.create_time
        monkeypatch.setattr(psutil, "boot_time", lambda: booted + step_s)
        monkeypatch.setattr(psutil.Process, "create_time", lambda self: started(self) + step_s)
        assert place.signal_process(signal.SIGCONT)
        child.communicate()
    assert not place.signal_process(signal.SIGCONT)


def test_a_child_of_an_earlier_version_is_known_by_its_time_of_day(tmp_path: Path) -> None:
    place = claim_directory(tmp_path, 7, 12)
    place.create()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=0) as child:
        record = ProcessRecord(child.pid, psutil.Process(child.pid).create_time())
        (place.directory / PROCESS_FILE).write_bytes(msgspec.json.encode(record))
        assert place.signal_process(signal.SIGCONT)
        child.communicate()


def test_what_macos_says_of_a_child_that_has_ended_is_no_error(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def refuse(group: int, number: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    place = claim_directory(tmp_path, 7, 12)
    place.create()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE, process_group=0) as child:
        place.record_process(child.pid)
        monkeypatch.setattr(os, "killpg", refuse)
        assert not place.signal_process(signal.SIGTERM)
        child.communicate()


async def test_a_stranger_with_the_childs_old_pid_is_left_alone(tmp_path: Path) -> None:
    home = Home(tmp_path)
    place = claim_directory(home.directory, 7, 12)
    place.create()
    # Like a child, it leads a process group: only that can be signalled.
    with subprocess.Popen(
        ["cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE, process_group=0
    ) as stranger:
        record = ProcessRecord(pid=stranger.pid, started=1.0)
        (place.directory / PROCESS_FILE).write_bytes(msgspec.json.encode(record))
        assert await home.clear() == 0
        assert stranger.communicate(b"still here") == (b"still here", None)


async def test_what_was_played_without_a_leader_is_left_to_who_plays_it(tmp_path: Path) -> None:
    home = Home(tmp_path)
    place = claim_directory(home.directory, OFFLINE_ITEM, 3)
    place.create()
    file = left_shard(place.out, 0)
    assert await home.clear() == 0
    assert file.exists()
    assert home.proposed == []


async def test_an_empty_and_a_foreign_directory_are_no_leftovers(tmp_path: Path) -> None:
    home = Home(tmp_path)
    assert await home.clear() == 0
    (home.directory / "notes").mkdir(parents=True)
    assert await home.clear() == 0
    assert (home.directory / "notes").is_dir()
