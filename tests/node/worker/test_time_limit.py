"""A match that approaches its timeout is stopped, so that it can submit a partial result."""

import hashlib
from pathlib import Path

import pytest

from ringrift.cluster.state.work import EvaluationWork
from ringrift.node.data.blobs import BlobStore
from tests.support.node.worker.harness import open_node
from tests.support.replacing import ConstantPatcher
from tests.support.waiting import sleep_until

MODEL = hashlib.sha256(b"weights").hexdigest()


@pytest.mark.extended
@pytest.mark.parametrize("has_result", [True, False])
async def test_match_at_its_time_limit_submits_a_result_or_fails(
    tmp_path: Path, bounds: ConstantPatcher, has_result: bool
) -> None:
    path = BlobStore(tmp_path / "blobs").path(MODEL)
    path.parent.mkdir(parents=True)
    path.write_bytes(b"weights")
    async with open_node(tmp_path) as node:
        await node.set_selfplay_model(MODEL)
        item = await node.add(EvaluationWork(MODEL, "random-1", 40, 8), max_attempts=1)
        worker = node.worker("partial" if has_result else "good", 600)
        async with node.run_worker(worker):
            await sleep_until(worker.progress if has_result else worker.claims)
            bounds("ringrift.node.worker.worker", SOFT_TIMEOUT_FRACTION=0.0)
            if has_result:
                await sleep_until(lambda: node.state.models.rows[MODEL].matches)
                assert node.item(item).live
            else:
                await sleep_until(lambda: node.item(item).state == "failed")
                assert "timed out" in str(node.item(item).error)
