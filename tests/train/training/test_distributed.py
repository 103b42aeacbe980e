"""Distributed training matches single-process training."""

import os
import socket
import subprocess
import sys
from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

import msgspec
import pytest
import torch
from safetensors.torch import load_file

from ringrift.engine.config import Config
from ringrift.train.data.shards import ShardFile
from ringrift.train.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.train.together import main
from ringrift.train.training import trainer
from ringrift.train.training.distributed import (
    GroupBatchNorm,
    ProcessGroup,
    local_group,
    synchronize_batch_norms,
)
from ringrift.wire.job import Failed, Finished, JobLine, TrainingDone, TrainingJob, Weights
from tests.support.train import double_precision

MakeShard = Callable[..., ShardFile]
HEX8 = Config.parse("hex8_2p")


def free_port() -> int:
    with socket.socket() as held:
        held.bind(("127.0.0.1", 0))
        return held.getsockname()[1]


def run_ranks(program: list[str], file: Path, size: int) -> list[list[JobLine]]:
    """Start `size` ranks as torchrun would, and return each rank's output lines."""
    port = free_port()
    started = [
        subprocess.Popen(
            [sys.executable, *program, str(file)],
            env=os.environ
            | {
                "RANK": str(rank),
                "LOCAL_RANK": str(rank),
                "WORLD_SIZE": str(size),
                "MASTER_ADDR": "127.0.0.1",
                "MASTER_PORT": str(port),
                "CUDA_VISIBLE_DEVICES": "",
            },
            stdout=subprocess.PIPE,
            stderr=subprocess.DEVNULL,
        )
        for rank in range(size)
    ]
    output = [process.communicate(timeout=240)[0] for process in started]
    return [
        [msgspec.json.decode(text, type=JobLine) for text in out.splitlines()] for out in output
    ]


@pytest.fixture
def job(make_shard: MakeShard, tmp_path: Path) -> TrainingJob:
    """Return a 20-step training job for a small model."""
    shard = make_shard(tmp_path, games=20)
    network = initial_network(HEX8, seed=1, blocks=1, channels=16)
    info = WeightsInfo(
        config="hex8_2p", architecture=network.architecture, parent=None, run_id="0" * 32
    )
    parent = save_weights(tmp_path, network, info)
    return TrainingJob(
        config="hex8_2p",
        run_id="7" * 32,
        out_dir=str(tmp_path / "together"),
        shards=(Weights(shard.sha256, str(shard.path)),),
        new_rows=160,
        batch_size=32,
        parent=Weights(parent.sha256, str(parent.path)),
        export_dir=str(tmp_path / "exports"),
    )


@pytest.mark.extended
@pytest.mark.parametrize("fine_tune", [False, pytest.param(True, marks=pytest.mark.slow)])
def test_two_rank_training_matches_single_process_after_twenty_steps(
    job: TrainingJob, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, fine_tune: bool
):
    job = msgspec.structs.replace(job, fine_tune=fine_tune)
    file = tmp_path / "2.json"
    file.write_bytes(msgspec.json.encode(msgspec.structs.replace(job, out_dir=str(tmp_path / "2"))))
    program = str(Path(double_precision.__file__))
    leader, other = run_ranks([program], file, 2)
    assert other == []
    assert isinstance(leader[-1], Finished)
    two = leader[-1].result
    assert isinstance(two, TrainingDone)
    monkeypatch.setattr(trainer, "load_weights", double_precision.load_double)
    monkeypatch.setattr(trainer, "check_model", double_precision.skip_model_check)
    single = ProcessGroup(0, 1, torch.device("cpu"))
    context = trainer.TrainingContext(lambda _: None, lambda: False, group=single)
    one = trainer.train_model(msgspec.structs.replace(job, out_dir=str(tmp_path / "1")), context)
    assert one is not None
    assert one.steps == two.steps == 20
    assert one.rows_drawn == two.rows_drawn
    assert two.policy_loss == pytest.approx(one.policy_loss, abs=1e-5)
    first, second = (load_file(done.path) for done in (one, two))
    for name, tensor in first.items():
        torch.testing.assert_close(tensor, second[name], rtol=0, atol=1e-5, msg=name)
        if "running_mean" in name:
            assert second[name].any() != fine_tune


@pytest.mark.extended
def test_group_batch_norm_matches_local_in_bfloat16(tmp_path: Path):
    rows = 3 + torch.randn(64, 4, 5, 5, generator=torch.Generator().manual_seed(1))
    single, shared = torch.nn.BatchNorm2d(4), torch.nn.BatchNorm2d(4)
    with local_group(tmp_path, rank=0, size=1) as group:
        synchronize_batch_norms(torch.nn.Sequential(shared), replace(group, size=2))
        actual, expected = shared(rows.bfloat16()), single(rows.bfloat16())
    assert type(shared) is GroupBatchNorm
    assert actual.dtype == expected.dtype == torch.bfloat16
    torch.testing.assert_close(actual, expected)
    torch.testing.assert_close(shared.running_var, single.running_var)


def test_invalid_job_file_is_reported(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    file = tmp_path / "job.json"
    file.write_text("{}")
    monkeypatch.setattr(sys, "argv", ["together.py", str(file)])
    assert main() == 2
    line = msgspec.json.decode(capsys.readouterr().out, type=JobLine)
    assert isinstance(line, Failed)
    assert line.reason.startswith(f"{file} is not a valid training job (")
