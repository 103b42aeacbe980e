"""A job that fails because its files were removed or corrupted does not use up an attempt."""

import shutil
from pathlib import Path

import msgspec
import psutil
import pytest
from msgspec.structs import replace

from ringrift.cluster.state.commands import RegisterShard
from ringrift.node.data.blobs import BlobStore
from ringrift.node.worker.workspace import PROCESS_FILE, ProcessRecord
from tests.support.cluster.state.cluster import shard, training
from tests.support.node.data.blob_cluster import put_blob, random_content
from tests.support.node.worker.harness import open_node
from tests.support.waiting import sleep_until


@pytest.mark.extended
@pytest.mark.parametrize(
    ("change", "attempts"), [("none", 1), ("work", 0), ("deleted", 0), ("corrupted", 0)]
)
async def test_external_failures_do_not_count_as_job_failures(
    tmp_path: Path, change: str, attempts: int
) -> None:
    async with open_node(tmp_path) as node:
        blobs = BlobStore(tmp_path / "blobs")
        games = put_blob(blobs, random_content(1, 1_000))
        await node.propose(RegisterShard(item=1, claim=1, shard=replace(shard(1), sha256=games)))
        item = await node.add(training((games,)))
        worker = node.worker("good", 60.0)
        async with node.run_worker(worker):
            await sleep_until(lambda: worker.progress() != {})
            crash_job_after(change, tmp_path / "work", blobs.path(games))
            await sleep_until(lambda: node.item(item).state == "pending")
            assert node.item(item).attempts == attempts
        assert blobs.has(games) == (change in ("none", "work"))


def crash_job_after(change: str, work: Path, blob: Path) -> None:
    (record,) = work.glob(f"*/{PROCESS_FILE}")
    job = psutil.Process(msgspec.json.decode(record.read_bytes(), type=ProcessRecord).pid)
    if change == "work":
        shutil.rmtree(work)
    elif change == "deleted":
        blob.unlink()
    elif change == "corrupted":
        blob.write_bytes(b"corrupted")
    job.kill()
