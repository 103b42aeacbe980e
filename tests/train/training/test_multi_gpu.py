"""Multi-GPU training with one rank per GPU, using fake GPUs."""

import sys
from collections.abc import Callable
from pathlib import Path

import psutil
import pytest
import torch
import trio

from ringrift.base.clock import SystemClock
from ringrift.engine.config import Config
from ringrift.node.worker.kinds.training import TrainingHandler
from ringrift.node.worker.process import JobProcess, ProcessLimits
from ringrift.train import job as job_process
from ringrift.train.base.context import JobContext
from ringrift.train.base.gpus import (
    OUT_OF_MEMORY_MESSAGE,
    GpuError,
    assigned_gpus,
    format_cuda_unavailable,
)
from ringrift.train.data.batches import Batch
from ringrift.train.data.sample_cache import export_shard
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, load_weights, save_weights
from ringrift.train.training import trainer
from ringrift.train.training.distributed import ProcessGroup
from ringrift.train.training.learner import Learner
from ringrift.train.training.multi_gpu import open_process_group, train_on_gpus
from ringrift.wire.job import (
    Failed,
    Finished,
    GpuFallback,
    Heartbeat,
    JobLine,
    Progress,
    TrainingDone,
    TrainingJob,
    Weights,
)
from tests.support.jobs import fake_gpu_job
from tests.support.replacing import ObjectPatcher

MakeShard = Callable[..., object]
HEX8 = Config.parse("hex8_2p")
GPUS = ("GPU-a", "GPU-b")
TIMEOUT_S = 600
LIMITS = ProcessLimits(silence_s=TIMEOUT_S, run_s=TIMEOUT_S, grace_s=TIMEOUT_S)

FAKE_RANK = """
import json, os, signal, sys, time
rank, size, parts, folder = os.environ["RINGRIFT_PROCESS_GROUP"].split(" ", 3)
gpu, spec = os.environ["CUDA_VISIBLE_DEVICES"], json.loads(sys.stdin.readline())
def emit(**line): print(json.dumps(line), flush=True)
def finish(**fields): emit(line="finished", result=None, partial=True, **fields)
open(os.path.join(spec["out_dir"], rank), "w").write(f"{gpu} {size} {os.getpid()}")
"""
"""Preamble of the scripts that act as ranks."""


@pytest.fixture
def job(tmp_path: Path) -> TrainingJob:
    return TrainingJob("hex8_2p", "7" * 32, str(tmp_path / "out"), (), new_rows=1)


class Parent:
    """A fake parent that records messages and requests a stop after `stops_after` of them."""

    def __init__(self, stops_after: int = 1000) -> None:
        self.lines: list[JobLine] = []
        self._stops_after = stops_after
        self.context = JobContext(lambda: 0.0, self.lines.append, self._stopping)

    def _stopping(self) -> bool:
        return len(self.lines) >= self._stops_after


def run_fake_ranks(job: TrainingJob, parent: Parent, code: str) -> Finished | Failed:
    """Run `code` as two ranks, check that both exited, and return the result."""
    end = train_on_gpus(GPUS, job, parent.context, (sys.executable, "-c", FAKE_RANK + code))
    out = Path(job.out_dir)
    for file in out.iterdir():
        if received := file.read_text():  # a rank may be killed before it writes
            gpu, size, pid = received.split()
            assert (gpu, size) == (GPUS[int(file.name)], "2")
            assert not psutil.pid_exists(int(pid))
    return end


def test_only_rank_zero_output_is_forwarded(job: TrainingJob) -> None:
    parent = Parent()
    code = (
        "emit(line='heartbeat'); emit(line='progress', done=int(rank), total=2, unit='r', rate=0)"
    )
    assert run_fake_ranks(job, parent, f"{code}; finish()") == Finished(None, partial=True)
    assert parent.lines == [Heartbeat(), Progress(0, 2, "r", 0)]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("dies", "message"),
    [
        ("os.kill(os.getpid(), signal.SIGKILL)", "GPU-b exited without a result (signal 9)"),
        ("sys.exit(3)", "GPU-b exited without a result (exit code 3)"),
        ("emit(line='failed', reason='no memory')", "no memory"),
    ],
)
def test_rank_failure_stops_all_ranks(job: TrainingJob, dies: str, message: str) -> None:
    end = run_fake_ranks(job, Parent(), f"\nif rank == '1': {dies}\ntime.sleep(600)")
    assert isinstance(end, Failed)
    assert message in end.reason


def test_killed_rank_is_reported_as_root_cause(job: TrainingJob) -> None:
    code = """
there = os.path.join(folder, "there")
if rank == "1":
    open(there, "w").close()
    os.kill(os.getpid(), signal.SIGKILL)
while not os.path.exists(there): time.sleep(.01)
time.sleep(.05)
emit(line="failed", reason="connection closed by peer")
"""
    end = run_fake_ranks(job, Parent(), code)
    assert isinstance(end, Failed)
    assert "GPU-b" in end.reason


@pytest.mark.extended
def test_out_of_memory_restarts_with_smaller_micro_batches(
    job: TrainingJob, capsys: pytest.CaptureFixture[str]
) -> None:
    code = """
if int(parts) == 4: finish()
elif rank == "1": emit(line="failed", reason="any text", code="gpu_out_of_memory")
else: time.sleep(600)
"""
    assert run_fake_ranks(job, Parent(), code) == Finished(None, partial=True)
    assert capsys.readouterr().err.splitlines() == [
        f"GPU out of memory; retrying with micro-batches of {rows} per GPU." for rows in (16, 8)
    ]


@pytest.mark.parametrize("gpus", ["", "0"])
def test_unusable_gpu_does_not_fall_back_to_cpu(gpus: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", gpus)
    monkeypatch.setattr(torch.cuda, "is_available", lambda: False)
    if not gpus:
        with open_process_group() as alone:
            assert (alone.size, alone.device.type) == (1, "cpu")
        return
    with pytest.raises(GpuError, match=format_cuda_unavailable("0")), open_process_group():
        pytest.fail("fell back to the CPU")


@pytest.mark.parametrize("single_gpu_works", [True, False])
def test_failed_multi_gpu_job_is_retried_on_one_gpu(
    job: TrainingJob, monkeypatch: pytest.MonkeyPatch, single_gpu_works: bool
) -> None:
    def run_alone(_job: TrainingJob, _context: JobContext) -> Finished:
        assert assigned_gpus() == GPUS[:1]
        return Finished(None, partial=not single_gpu_works)

    monkeypatch.setenv("CUDA_VISIBLE_DEVICES", ",".join(GPUS))
    monkeypatch.setattr(job_process, "train_on_gpus", lambda *_: Failed("NCCL error"))
    monkeypatch.setattr(job_process, "run_job", run_alone)
    monkeypatch.setattr("ringrift.train.runner.precompile.compile_kernels", lambda *_: None)
    parent = Parent()
    assert isinstance(job_process._dispatch(job, parent.context), Finished)
    assert parent.lines == [GpuFallback("multi_gpu", "NCCL error")] * single_gpu_works


def test_stop_is_forwarded_to_all_ranks(job: TrainingJob) -> None:
    code = """
received = []
signal.signal(signal.SIGTERM, lambda *_: received.append(1))
emit(line="heartbeat")
while not received: time.sleep(.01)
finish()
"""
    assert run_fake_ranks(job, Parent(stops_after=1), code) == Finished(None, partial=True)


def test_stop_during_startup_returns_partial_result(job: TrainingJob) -> None:
    end = run_fake_ranks(job, Parent(stops_after=0), "time.sleep(600)")
    assert end == Finished(None, partial=True)


@pytest.mark.extended
def test_local_ranks_share_the_sample_cache(
    make_shard: MakeShard, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, instead: ObjectPatcher
) -> None:
    shard = make_shard(tmp_path, games=4)
    local_shard = Weights(shard.sha256, str(shard.path))
    spec = TrainingJob("hex8_2p", "7" * 32, str(tmp_path), (local_shard,), new_rows=1)
    device = torch.device("cpu")
    monkeypatch.setattr(ProcessGroup, "any", lambda _group, flag: flag)
    monkeypatch.setattr(ProcessGroup, "broadcast", lambda _group, value: value)

    def window(rank: int):
        group = ProcessGroup(rank, 2, device, tmp_path)
        context = trainer.TrainingContext(lambda _: None, lambda: False, group=group)
        return trainer._load_window(spec, HEX8, context)

    first = window(0)
    instead(export_shard, lambda *_: pytest.fail("the shard was replayed twice"))
    second = window(1)
    assert first.sha256 == second.sha256
    assert first.read().games == second.read().games == 4


@pytest.mark.extended
@pytest.mark.parametrize(("parts", "rows"), [(1, [16]), (4, [4] * 4), (64, [1] * 16)])
def test_rank_reports_out_of_memory(
    parts: int, rows: list[int], make_shard: MakeShard, tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
) -> None:  # fmt: skip
    shard = make_shard(tmp_path, games=4)
    local_shard = Weights(shard.sha256, str(shard.path))
    spec = TrainingJob(
        "hex8_2p", "7" * 32, str(tmp_path), (local_shard,), new_rows=80, batch_size=32
    )
    monkeypatch.setattr(ProcessGroup, "any", lambda _group, flag: flag)
    monkeypatch.setattr(ProcessGroup, "broadcast", lambda _group, value: value)

    def raise_out_of_memory(_learner: Learner, batches: list[Batch], _learning: bool) -> None:
        assert [len(batch.planes) for batch in batches] == rows
        raise torch.OutOfMemoryError("CUDA out of memory.")

    monkeypatch.setattr(Learner, "forward_backward", raise_out_of_memory)
    group = ProcessGroup(0, 2, torch.device("cpu"), tmp_path, parts)
    context = trainer.TrainingContext(lambda _: None, lambda: False, group=group)
    # A micro-batch of one sample cannot be split further.
    error, message = (
        (GpuError, OUT_OF_MEMORY_MESSAGE) if parts < 16 else (torch.OutOfMemoryError, "CUDA")
    )
    with pytest.raises(error, match=message):
        trainer.train_model(spec, context)


async def run_job_process(spec: TrainingJob, directory: Path, *, stops: bool) -> Finished | Failed:
    """Run a two-GPU job process. If `stops` is set, stop it after its first report."""
    directory.mkdir()
    job = (sys.executable, fake_gpu_job.__file__)
    process = JobProcess(job, spec, directory, LIMITS, SystemClock())
    pids: list[int] = []

    async def on_start(pid: int) -> None:
        pids.append(pid)

    async def on_line(line: JobLine) -> None:
        if isinstance(line, Progress) and line.unit == "rows":
            pids.extend(rank.pid for rank in psutil.Process(pids[0]).children())
            if stops:
                process.stop()

    with trio.fail_after(TIMEOUT_S):
        end = await process.run(on_start, on_line, "0,1")
    assert len(set(pids)) == 3
    assert not any(map(psutil.pid_exists, pids))
    return end


@pytest.mark.slow
async def test_two_rank_job_resumes_from_checkpoint(make_shard: MakeShard, tmp_path: Path) -> None:
    shard = make_shard(tmp_path, games=4)
    network = initial_network(HEX8, seed=1, blocks=1, channels=16)
    info = WeightsInfo(
        config="hex8_2p", architecture=network.architecture, parent=None, run_id="0" * 32
    )
    parent = save_weights(tmp_path, network, info)
    spec = TrainingJob(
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
    assert await run_job_process(spec, tmp_path / "1", stops=True) == Finished(None, partial=True)
    assert TrainingHandler().find_checkpoint(spec) is not None
    end = await run_job_process(spec, tmp_path / "2", stops=False)
    assert isinstance(end, Finished) and isinstance(end.result, TrainingDone)
    assert end.result.parameters_changed
    assert end.result.rows_drawn == 320  # the last batch had fewer samples than ranks
    load_weights(Path(end.result.path), HEX8, end.result.sha256)
    suffixes = sorted(path.suffix for path in (tmp_path / "out").iterdir())
    assert suffixes == [".safetensors", ".samples", ".state"]
