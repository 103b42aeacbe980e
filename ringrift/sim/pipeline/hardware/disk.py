"""A node's files and sample caches, under the production rules for its disk budget."""

from collections.abc import Collection, Sequence
from collections.abc import Set as AbstractSet

from ringrift.cluster.state.shards import ShardFacts
from ringrift.node.data.disk_budget import DiskBudget
from ringrift.node.data.placement import RetentionPolicy, StoredFile, select_for_deletion
from ringrift.node.worker.sample_cache import CachedSamples, SampleCaches
from ringrift.settings.schema import NodeSettings
from ringrift.sim.pipeline.hardware.costs import GAME_COSTS

INSTALLATION_BYTES = 10 * 10**9
"""The operating system, and ringrift with a CUDA build of PyTorch."""


class Disk:
    """A file system of `size` bytes."""

    def __init__(self, size: int, settings: NodeSettings) -> None:
        self.size = size
        self.settings = settings
        self.files: dict[str, StoredFile] = {}
        self.free_bytes = size - INSTALLATION_BYTES
        self._samples: dict[str, CachedSamples] = {}

    @property
    def sample_bytes(self) -> int:
        return sum(file.size for file in self._samples.values())

    def store(self, sha256: str, size: int, now: float) -> bool:
        """Store a file, and return whether it was new."""
        if sha256 in self.files:
            return False
        self.files[sha256] = StoredFile(sha256, size, now)
        self.free_bytes -= size
        return True

    def open_window(
        self,
        config: str,
        planned: Sequence[ShardFacts],
        training: Collection[str],
        memory_bytes: int,
        threads: int,
        now: float,
    ) -> tuple[list[ShardFacts], int]:
        """Cache a job's window. Return its shards, and the number of samples to replay."""
        caches = SampleCaches(list(self._samples.values()), training, now)
        budget = DiskBudget(self.free_bytes, self.settings.disk_floor_bytes, caches.sizes)
        plan = caches.plan_window(config, planned, budget, memory_bytes, threads)
        self._evict(plan.evictions)
        kept = {shard.sha256 for shard in plan.shards}
        self._evict(
            [it for it in self._samples.values() if it.config == config and it.shard not in kept]
        )
        missing = [shard for shard in plan.shards if shard.sha256 not in self._samples]
        for shard in missing:
            size = shard.full_rows * GAME_COSTS[config].cache_bytes
            self._samples[shard.sha256] = CachedSamples(config, shard.sha256, size, now)
            self.free_bytes -= size
        return plan.shards, sum(shard.full_rows for shard in missing)

    def clean(
        self,
        needed: AbstractSet[str],
        obsolete: AbstractSet[str],
        training: Collection[str],
        now: float,
    ) -> None:
        """Do one pass of the retention loop."""
        caches = SampleCaches(list(self._samples.values()), training, now)
        unneeded = sum(file.bytes for file in self.files.values() if file.sha256 not in needed)
        budget = DiskBudget(self.free_bytes, self.settings.disk_floor_bytes, caches.sizes, unneeded)
        self._evict(caches.select_evictions(budget))
        policy = RetentionPolicy(needed, obsolete, self.settings.max_unused_bytes, budget)
        for sha256 in select_for_deletion(self.files.values(), policy, now):
            self.free_bytes += self.files.pop(sha256).bytes

    def _evict(self, files: Sequence[CachedSamples]) -> None:
        for file in files:
            self.free_bytes += self._samples.pop(file.shard).size
