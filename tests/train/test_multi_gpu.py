"""A job with several cards does its fit in as many processes, and is one child to its parent."""

import sys
from collections.abc import Callable
from pathlib import Path

import fake_gpu_job
import psutil
import pytest
import torch
import trio
from replacing import ObjectPatcher

import ringrift.train.training.trainer as fitting
from ringrift.engine.config import Config
from ringrift.node.runtime.clock import SystemClock
from ringrift.node.worker.jobs import checkpoint_of
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.train.base.context import JobContext
from ringrift.train.base.gpus import OUT_OF_MEMORY_MESSAGE, GpuError, format_cuda_unavailable
from ringrift.train.data.batches import Batch
from ringrift.train.data.dataset import load_training_window
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.learner import Learner
from ringrift.train.training.multi_gpu import open_process_group, train_on_gpus
from ringrift.wire.job import (
    Failed,
    Finished,
    Heartbeat,
    JobLine,
    Progress,
    TrainingDone,
    TrainingJob,
    Weights,
)

MakeShard = Callable[..., object]
HEX8 = Config.parse("hex8_2p")
CARDS = ("GPU-a", "GPU-b")
PATIENCE_S = 600
LIMITS = ProcessLimits(silence_s=PATIENCE_S, run_s=PATIENCE_S, grace_s=PATIENCE_S)

SPEAKS = """
import json, os, signal, sys, time
rank, size, parts, folder = os.environ["RINGRIFT_TEAM"].split(" ", 3)
card, spec = os.environ["CUDA_VISIBLE_DEVICES"], json.loads(sys.stdin.readline())
def say(**line): print(json.dumps(line), flush=True)
def finish(**fields): say(line="finished", result=None, partial=True, **fields)
open(os.path.join(spec["out_dir"], rank), "w").write(f"{card} {size} {os.getpid()}")
"""
"""What a stand-in for a process of a team begins with."""


@pytest.fixture
def job(tmp_path: Path) -> TrainingJob:
    return TrainingJob("hex8_2p", "7" * 32, str(tmp_path / "out"), (), new_rows=1)


class Parent:
    """Hears a job, and may ask it to stop."""

    def __init__(self, stops_after: int = 1000) -> None:
        self.heard: list[JobLine] = []
        self._stops_after = stops_after
        self.world = JobContext(lambda: 0.0, self.heard.append, self._stopping)

    def _stopping(self) -> bool:
        return len(self.heard) >= self._stops_after


def end_of(job: TrainingJob, parent: Parent, code: str) -> Finished | Failed:
    """How a fit of two stand-ins ends; none of them is left."""
    end = train_on_gpus(CARDS, job, parent.world, (sys.executable, "-c", SPEAKS + code))
    out = Path(job.out_dir)
    for file in out.iterdir():
        if told := file.read_text():  # one may have been ended before it could write
            card, size, pid = told.split()
            assert (card, size) == (CARDS[int(file.name)], "2")
            assert not psutil.pid_exists(int(pid))
    return end


def test_the_first_process_speaks_for_all(job: TrainingJob) -> None:
    parent = Parent()
    code = "say(line='heartbeat'); say(line='progress', done=int(rank), total=2, unit='r', rate=0)"
    assert end_of(job, parent, f"{code}; finish()") == Finished(None, partial=True)
    assert parent.heard == [Heartbeat(), Progress(0, 2, "r", 0)]


@pytest.mark.parametrize(
    ("dies", "words"),
    [
        ("os.kill(os.getpid(), signal.SIGKILL)", "GPU-b ended without a result (signal 9)"),
        ("sys.exit(3)", "GPU-b ended without a result (exit code 3)"),
        ("say(line='failed', reason='no memory')", "no memory"),
    ],
)
def test_one_that_dies_ends_all_for_its_reason(job: TrainingJob, dies: str, words: str) -> None:
    end = end_of(job, Parent(), f"\nif rank == '1': {dies}\ntime.sleep(600)")
    assert isinstance(end, Failed)
    assert words in end.reason


def test_what_the_death_of_one_does_to_others_is_no_reason(job: TrainingJob) -> None:
    code = """
there = os.path.join(folder, "there")
if rank == "1":
    open(there, "w").close()
    os.kill(os.getpid(), signal.SIGKILL)
while not os.path.exists(there): time.sleep(.01)
time.sleep(.05)
say(line="failed", reason="connection closed by peer")
"""
    end = end_of(job, Parent(), code)
    assert isinstance(end, Failed)
    assert "GPU-b" in end.reason


def test_with_too_little_memory_all_start_again_with_smaller_parts(
    job: TrainingJob, capsys: pytest.CaptureFixture[str]
) -> None:
    code = f"""
if int(parts) == 4: finish()
elif rank == "1": say(line="failed", reason="{OUT_OF_MEMORY_MESSAGE} for it")
else: time.sleep(600)
"""
    assert end_of(job, Parent(), code) == Finished(None, partial=True)
    assert capsys.readouterr().err.splitlines() == [
        f"The GPU's memory is too small: {rows} rows a card at a time." for rows in (16, 8)
    ]


@pytest.mark.parametrize("cards", ["", "0"])
def test_a_fit_that_was_given_a_card_does_not_go_on_without(
    cards: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", cards)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    if not cards:
        with open_process_group() as alone:
            assert (alone.size, alone.device.type) == (1, "cpu")
        return
    with pytest.raises(GpuError, match=format_cuda_unavailable("0")), open_process_group():
        pytest.fail("it went on")


def test_asked_to_stop_all_are_told(job: TrainingJob) -> None:
    code = """
told = []
signal.signal(signal.SIGTERM, lambda *_: told.append(1))
say(line="heartbeat")
while not told: time.sleep(.01)
finish()
"""
    assert end_of(job, Parent(stops_after=1), code) == Finished(None, partial=True)


def test_asked_to_stop_before_they_could_listen_they_hand_in_nothing(job: TrainingJob) -> None:
    end = end_of(job, Parent(stops_after=0), "time.sleep(600)")
    assert end == Finished(None, partial=True)


def test_the_leader_reads_the_games_for_all(
    make_shard: MakeShard, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, instead: ObjectPatcher
) -> None:
    shard = make_shard(tmp_path, games=4)
    here = Weights(shard.sha256, str(shard.path))
    asked = TrainingJob("hex8_2p", "7" * 32, str(tmp_path), (here,), new_rows=1)
    device = torch.device("cpu")
    monkeypatch.setattr(ProcessGroup, "any", lambda _team, flag: flag)
    monkeypatch.setattr(ProcessGroup, "wait", lambda _team: None)

    def window(rank: int):
        team = ProcessGroup(rank, 2, device, tmp_path)
        around = fitting.TrainingContext(lambda _: None, lambda: False, team=team)
        return fitting._window(asked, HEX8, around)

    first = window(0)
    instead(load_training_window, lambda *_, **__: pytest.fail("they were read twice"))
    second = window(1)
    assert first.sha256 == second.sha256
    assert first.dataset.games == second.dataset.games == 4
    assert (first.dataset.states == second.dataset.states).all()


@pytest.mark.parametrize(("parts", "rows"), [(1, [16]), (4, [4] * 4), (64, [1] * 16)])
def test_a_process_of_several_says_what_its_card_is_too_small_for(
    parts: int, rows: list[int], make_shard: MakeShard, tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:  # fmt: skip
    shard = make_shard(tmp_path, games=4)
    here = Weights(shard.sha256, str(shard.path))
    asked = TrainingJob("hex8_2p", "7" * 32, str(tmp_path), (here,), new_rows=80, batch_size=32)
    monkeypatch.setattr(ProcessGroup, "any", lambda _team, flag: flag)
    monkeypatch.setattr(ProcessGroup, "wait", lambda _team: None)

    def look(_learner: Learner, batches: list[Batch], _learning: bool) -> None:
        assert [len(batch.planes) for batch in batches] == rows
        raise torch.OutOfMemoryError("CUDA out of memory.")

    monkeypatch.setattr(Learner, "look", look)
    team = ProcessGroup(0, 2, torch.device("cpu"), tmp_path, parts)
    around = fitting.TrainingContext(lambda _: None, lambda: False, team=team)
    # With one row at a time there is nothing left to halve.
    error, words = (
        (GpuError, OUT_OF_MEMORY_MESSAGE) if parts < 16 else (torch.OutOfMemoryError, "CUDA")
    )
    with pytest.raises(error, match=words):
        fitting.train_model(asked, around)


async def child_of(asked: TrainingJob, directory: Path, *, stops: bool) -> Finished | Failed:
    """How a node's child with two cards ends; it `stops` when it has read the games."""
    directory.mkdir()
    job = (sys.executable, fake_gpu_job.__file__)
    child = JobProcess(job, asked, directory, LIMITS, SystemClock())
    pids: list[int] = []

    async def on_start(pid: int) -> None:
        pids.append(pid)

    async def on_line(line: JobLine) -> None:
        if isinstance(line, Progress) and line.unit == "rows replayed":
            pids.extend(rank.pid for rank in psutil.Process(pids[0]).children())
            if stops:
                child.stop()

    with trio.fail_after(PATIENCE_S):
        end = await child.run(on_start, on_line, "0,1")
    assert len(set(pids)) == 3
    assert not any(map(psutil.pid_exists, pids))
    return end


async def test_a_fit_of_two_processes_goes_on_after_a_stop_and_makes_a_candidate(
    make_shard: MakeShard, tmp_path: Path
) -> None:
    shard = make_shard(tmp_path, games=4)
    network = initial_network(HEX8, seed=1, blocks=1, channels=16)
    info = WeightsInfo(
        config="hex8_2p", architecture=network.architecture, parent=None, run_id="0" * 32
    )
    parent = save_weights(tmp_path, network, info)
    asked = TrainingJob(
        config="hex8_2p",
        run_id="7" * 32,
        out_dir=str(tmp_path / "out"),
        shards=(Weights(shard.sha256, str(shard.path)),),
        parent=Weights(parent.sha256, str(parent.path)),
        new_rows=321,
        max_reuse=1.0,
        batch_size=32,
        checkpoint_dir=str(tmp_path / "kept"),
    )
    assert await child_of(asked, tmp_path / "1", stops=True) == Finished(None, partial=True)
    assert checkpoint_of(asked) is not None
    end = await child_of(asked, tmp_path / "2", stops=False)
    assert isinstance(end, Finished) and isinstance(end.result, TrainingDone)
    assert end.result.parameters_changed
    assert end.result.rows_drawn == 320  # the last step had no row for one of them
    load_weights(Path(end.result.path), HEX8, end.result.sha256)
    suffixes = sorted(path.suffix for path in (tmp_path / "out").iterdir())
    assert suffixes == [".npz", ".safetensors", ".state"]
