"""Train all twelve game configurations on a disk that cannot hold their sample caches."""

import shutil
import subprocess
from collections import Counter

from ringrift.node.worker.sample_cache import scan_sample_caches
from tests.support.integration.cluster import StandaloneNode, data_directory
from tests.support.integration.hosts import Network, wait_for

DISK_BYTES, FLOOR_BYTES = 400_000_000, 50_000_000
TIMEOUT_S = 3600.0
SETTINGS = {"INITIAL_CONFIGS": "all", "FULL_SIMULATIONS": 2, "FULL_ROOT_MOVES": 2, "MAX_REUSE": 1}
"""A shallow search fills the caches sooner."""


def test_node_keeps_working_within_its_disk(network: Network) -> None:
    host = network.add_host("node")
    subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={DISK_BYTES},mode=700", "tmpfs", host.home],
        check=True,
    )
    network.stack.callback(subprocess.run, ["umount", "--lazy", host.home], check=True)
    host.env |= {f"RINGRIFT_PIPELINE_{name}": str(value) for name, value in SETTINGS.items()}
    host.env["RINGRIFT_NODE_DISK_FLOOR_BYTES"] = str(FLOOR_BYTES)
    host.env["RINGRIFT_WORKER_KINDS"] = "selfplay,training"
    node = StandaloneNode(host, "cpu")
    written: dict[str, int] = {}
    largest_cache = Counter[str]()

    def has_outgrown_the_disk() -> bool:
        assert shutil.disk_usage(host.home).free > FLOOR_BYTES
        files = list(scan_sample_caches(data_directory(host) / "work" / "kept"))
        written.update({file.shard: file.size for file in files})
        largest_cache["bytes"] = max(largest_cache["bytes"], sum(file.size for file in files))
        state = node.state()
        assert not [item for item in state.work.rows.values() if item.state == "failed"]
        trained = {model.config for model in state.models.rows.values() if model.training}
        return len(trained) == 12 and sum(written.values()) > DISK_BYTES - FLOOR_BYTES

    wait_for("all configurations are trained", has_outgrown_the_disk, TIMEOUT_S)
    print(
        f"{sum(written.values()):,} bytes were cached, at most {largest_cache['bytes']:,} at once"
    )
