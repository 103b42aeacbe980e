"""The previous release reads the files that fake jobs and short-lived clusters never write."""

import shutil
import sys

import pytest

from ringrift.base.disk import RealDisk
from ringrift.cluster.state.state import ClusterState
from ringrift.engine.config import Config
from ringrift.node.raft.ready import HardState, Ready
from ringrift.node.raft.storage import Storage, bootstrap_empty_storage
from ringrift.train.data import shards
from ringrift.train.network.network import initial_network
from ringrift.train.network.weights import WeightsInfo, save_weights
from ringrift.wire.job import GameStats, ShardQuality
from tests.integration import test_mixed_versions as mixed
from tests.node.worker.test_job_recovery import write_test_shard
from tests.support.cluster.state.cluster import CLUSTER_ID

directory, old = mixed.directory, mixed.old
FIXTURE = mixed.ROOT / f"tests/released/format-{mixed.RELEASE_FORMAT}"

READ_WITH_RELEASE = """
import sys
from pathlib import Path
from ringrift.engine.config import Config
from ringrift.node.raft.storage import Storage
from ringrift.train.data.shards import read_shard
from ringrift.train.network.weights import load_weights
from ringrift.node.runtime.disk import RealDisk

log, cluster_id, digest, shard, model = sys.argv[1:]
_, recovered = Storage.recover(RealDisk(Path(log)), cluster_id, "n")
assert recovered.state.digest() == digest
assert len(read_shard(Path(shard), Path(shard).stem)[1]) == 3
load_weights(Path(model), Config.parse("hex8_2p"))
"""


@pytest.mark.compatibility
def test_release_reads_a_raft_snapshot_a_shard_with_statistics_and_a_model(directory, old):
    disk = RealDisk(directory / "log")
    _, fixture = Storage.recover(
        RealDisk(shutil.copytree(FIXTURE, directory / "in")), CLUSTER_ID, "n"
    )
    state = ClusterState()
    for entry in fixture.entries:
        state.apply(entry)
    assert state.parameters.current.format == mixed.RELEASE_FORMAT
    bootstrap_empty_storage(disk, CLUSTER_ID, "n")
    storage, _ = Storage.recover(disk, CLUSTER_ID, "n")
    storage.write(Ready(1, hard_state=HardState(1, "n"), entries=tuple(fixture.entries)))
    storage.sync()
    chunks = list(state.snapshot(CLUSTER_ID))
    for number, chunk in enumerate(chunks):
        storage.store_chunk(state.index, number, chunk, final=number == len(chunks) - 1)
    storage.seal()

    plain = write_test_shard(directory, 0)
    header, games = shards.read_shard(plain, plain.stem)
    packed = [shards.pack_as(shards.PackedGame, game) for game in games]
    quality = ShardQuality(simulations=8.0, entropy=0.5, repeated=0)
    stats = GameStats(seat_wins=(3, 0), victories=(3,))
    shard = shards.write_packed_shard(directory, header, packed, quality, stats)

    network = initial_network(Config.parse(mixed.CONFIG), seed=1, preset="scout")
    info = WeightsInfo(
        config=mixed.CONFIG, architecture=network.architecture, parent=None, run_id="ab" * 16
    )
    model = save_weights(directory, network, info)

    arguments = [directory / "log", CLUSTER_ID, state.digest(), shard.path, model.path]
    reader = old.spawn([sys.executable, "-c", READ_WITH_RELEASE, *map(str, arguments)])
    assert reader.wait() == 0
