"""Keep a worker's sample caches within the disk budget. A later job rebuilds what it needs."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from ringrift.cluster.state.shards import ShardFacts
from ringrift.cluster.state.state import ClusterState
from ringrift.node.data.disk_budget import DiskBudget, cut_window, estimate_sample_bytes

MIN_AGE_S = 5.0
"""A newer file may belong to a job that started after the running jobs were listed."""
ACTIVE_S = 3 * 3600.0
"""A configuration keeps its share of the budget for this long after its last training job."""
MAX_REPLAYED_PER_THREAD = 1_200_000
"""Takes up to five minutes. A larger window that is not cached builds up over several jobs."""


class CachedSamples(NamedTuple):
    """One shard's file in the sample cache."""

    config: str
    shard: str
    size: int
    written_at: float


class WindowPlan(NamedTuple):
    """The shards that a job trains on, their size limit, and the files to evict first."""

    shards: list[ShardFacts]
    max_bytes: int
    evictions: list[CachedSamples]


class SampleCaches:
    """The decisions about a node's cached samples at the time `now_s`.

    Args:
        files: Every cached file.
        training: The configurations with a running job. Deleting their mapped files frees nothing.
    """

    def __init__(
        self, files: Sequence[CachedSamples], training: Collection[str], now_s: float
    ) -> None:
        self.sizes = Counter[str]()
        self._files = sorted(files, key=lambda file: file.written_at)
        self._training = training
        self._now_s = now_s
        self._trained_at = {file.config: file.written_at for file in self._files}
        for file in files:
            self.sizes[file.config] += file.size

    def select_evictions(self, budget: DiskBudget) -> list[CachedSamples]:
        """Return the files that exceed the budget, from the least recently trained cache on."""
        return self._select_files(budget, {}, 0)

    def plan_window(
        self,
        config: str,
        shards: Sequence[ShardFacts],
        budget: DiskBudget,
        memory_bytes: int,
        threads: int,
    ) -> WindowPlan:
        """Fit a job's window into its share of the disk, and into half of `memory_bytes`."""
        recent = (name for name, at in self._trained_at.items() if self._now_s - at < ACTIVE_S)
        active = {*recent, *self._training}
        share = budget.compute_window_limit(config, active)
        max_bytes = max(1, min(share, memory_bytes // 2))
        cached = {file.shard: file.size for file in self._files if file.config == config}
        kept = cut_window(shards, cached, max_bytes, threads * MAX_REPLAYED_PER_THREAD)
        size = sum(cached.get(it.sha256) or estimate_sample_bytes(it) for it in kept)
        spared = dict.fromkeys(active, share) | {config: self.sizes[config]}
        evictions = self._select_files(budget, spared, size - self.sizes[config])
        return WindowPlan(kept, max_bytes, evictions)

    def _select_files(
        self, budget: DiskBudget, spared_bytes: Mapping[str, int], incoming_bytes: int
    ) -> list[CachedSamples]:
        idle = (config for config in self._trained_at if config not in self._training)
        order = sorted(idle, key=self._trained_at.__getitem__)
        excess = Counter(dict(budget.plan_evictions(order, spared_bytes, incoming_bytes)))
        selected: list[CachedSamples] = []
        for file in self._files:
            if excess[file.config] > 0 and abs(self._now_s - file.written_at) >= MIN_AGE_S:
                excess[file.config] -= file.size
                selected.append(file)
        return selected


def list_training_configs(state: ClusterState, node: str) -> set[str]:
    """Return the configurations that a node is training."""
    return {item.config for item in state.work.claimed_by(node) if item.kind == "training"}


def scan_sample_caches(root: Path) -> Iterator[CachedSamples]:
    """Yield the cached files of all configurations. This blocks."""
    for path in root.glob("*/*.samples"):
        with suppress(FileNotFoundError):  # A running job prunes its own cache.
            stat = path.stat()
            yield CachedSamples(path.parent.name, path.stem, stat.st_size, stat.st_mtime)


def delete_samples(root: Path, files: Sequence[CachedSamples]) -> None:
    """Delete cached files. This blocks."""
    for file in files:
        (root / file.config / f"{file.shard}.samples").unlink(missing_ok=True)
