"""The worker passes GPU assignments to job processes and reacts to GPU failures."""

from pathlib import Path

import pytest

from ringrift.node.worker.kinds.selfplay import SelfplayHandler
from ringrift.node.worker.kinds.training import TrainingHandler
from tests.support.cluster.state.cluster import training
from tests.support.node.worker import harness
from tests.support.node.worker.harness import FAKE_JOB, open_node
from tests.support.waiting import sleep_until

RECORD_GPUS = """
import os, runpy
with open({output!r}, "a") as output:
    print(os.environ.get("CUDA_VISIBLE_DEVICES"), file=output)
runpy.run_path({fake!r})
"""


@pytest.mark.extended
async def test_small_training_job_and_untrained_selfplay_get_no_gpu(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    output, script = tmp_path / "output", tmp_path / "script.py"
    script.write_text(RECORD_GPUS.format(output=str(output), fake=str(FAKE_JOB)))
    monkeypatch.setattr(harness, "FAKE_JOB", script)
    async with open_node(tmp_path) as node:
        worker = node.worker("good", 0.0, slots=8, gpus=("0", "1", "2"))
        async with node.run_worker(worker):
            games = await node.queue()
            await sleep_until(lambda: node.item(games).state == "completed")
            training_item = await node.add(training(tuple(node.state.shards.rows)))
            await sleep_until(lambda: node.item(training_item).state == "completed")
    assert output.read_text().splitlines() == ["", ""]


FAIL_TRAINING = """
import json, os, sys
spec = os.fdopen(0, "rb", 0, closefd=False).readline()
if json.loads(spec)["kind"] == "training":
    failure = {"line": "failed", "reason": "any text", "code": "gpu_unavailable", "gpu": "0"}
    print(json.dumps(failure), flush=True)
    sys.exit(1)
read_fd, write_fd = os.pipe()
os.write(write_fd, spec)
os.dup2(read_fd, 0)
"""


@pytest.mark.extended
async def test_gpu_is_not_assigned_after_cuda_failure(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for handler in (SelfplayHandler, TrainingHandler):
        monkeypatch.setattr(handler, "count_useful_gpus", lambda *_: 1)
    output, script = tmp_path / "output", tmp_path / "script.py"
    script.write_text(FAIL_TRAINING + RECORD_GPUS.format(output=str(output), fake=str(FAKE_JOB)))
    monkeypatch.setattr(harness, "FAKE_JOB", script)
    async with (
        open_node(tmp_path) as node,
        node.run_worker(node.worker("good", 0.0, slots=8, gpus=("0",))),
    ):
        games = await node.queue()
        await sleep_until(lambda: node.item(games).state == "completed")
        training_item = await node.add(training(tuple(node.state.shards.rows)), max_attempts=1)
        await sleep_until(lambda: node.item(training_item).state == "failed")
        games = await node.queue()
        await sleep_until(lambda: node.item(games).state == "completed")
    assert output.read_text().splitlines() == ["0", ""]
