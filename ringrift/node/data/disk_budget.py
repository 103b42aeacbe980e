"""Divide a node's spare disk space among its sample caches and downloads. Performs no I/O.

Everything that the node can rebuild or fetch again shares one budget: half of the space above the
disk floor that would be free without it. The other half is left for replicas and new games.
"""

from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Final

from ringrift.base.format import format_size
from ringrift.cluster.state.shards import ShardFacts

SAMPLE_BYTES_PER_SHARD_BYTE: Final = 6.5
"""The size of a shard's cached samples. It is 4.6 on the small boards, and 6.5 on the large."""
_SAMPLE_FRACTION: Final = SAMPLE_BYTES_PER_SHARD_BYTE / (1 + SAMPLE_BYTES_PER_SHARD_BYTE)
"""The samples' part of the budget. The rest holds the shards from which they are built."""
SELFPLAY_FLOOR_FACTOR: Final = 1.1
"""Self-play stops this far above the floor, so that training can still use the games that exist."""


@dataclass(frozen=True, slots=True)
class DiskBudget:
    """A node's disk at one moment.

    Attributes:
        sample_bytes: The size of each configuration's sample cache.
        download_bytes: The size of the stored files that the cluster does not need on this node.
    """

    free_bytes: int
    floor_bytes: int
    sample_bytes: Mapping[str, int]
    download_bytes: int = 0

    @property
    def total_bytes(self) -> int:
        reclaimable = sum(self.sample_bytes.values()) + self.download_bytes
        return max(0, self.free_bytes + reclaimable - self.floor_bytes) // 2

    @property
    def shortfall_bytes(self) -> int:
        """The space that self-play lacks, once the caches have shrunk to their budget."""
        reclaimable = sum(self.sample_bytes.values()) + self.download_bytes
        # The budget takes half of the space above the floor.
        needed = self.floor_bytes * (2 * SELFPLAY_FLOOR_FACTOR - 1)
        return max(0, round(needed) - self.free_bytes - reclaimable)

    @property
    def sample_limit(self) -> int:
        """The limit on all sample caches together."""
        return int(_SAMPLE_FRACTION * self.total_bytes)

    @property
    def download_limit(self) -> int:
        """The limit on unneeded files, which may use what the sample caches leave."""
        return self.total_bytes - min(self.sample_limit, sum(self.sample_bytes.values()))

    def compute_window_limit(self, config: str, active: Collection[str]) -> int:
        """Return a configuration's max-min fair share of `sample_limit`.

        Evicting whole caches in turn would make every job replay its window. The caches of
        configurations that are not `active` on this node claim no share.
        """
        others = sorted(self.sample_bytes.get(it, 0) for it in active if it != config)
        remaining = self.sample_limit
        while others and others[0] <= remaining // (len(others) + 1):
            remaining -= others.pop(0)
        return remaining // (len(others) + 1)

    def plan_evictions(
        self, order: Sequence[str], spared_bytes: Mapping[str, int], incoming_bytes: int = 0
    ) -> Iterator[tuple[str, int]]:
        """Yield configurations and the bytes to delete from each, until the caches fit.

        Args:
            order: The configurations that may be evicted, least recently trained first.
            spared_bytes: The size below which a configuration's cache is not reduced.
            incoming_bytes: The samples that a job is about to add.
        """
        excess = sum(self.sample_bytes.values()) + incoming_bytes - self.sample_limit
        for config in order:
            evicted = min(excess, self.sample_bytes[config] - spared_bytes.get(config, 0))
            if evicted > 0:
                excess -= evicted
                yield config, evicted


def estimate_sample_bytes(shard: ShardFacts) -> int:
    """Return an upper estimate of the space that a shard's samples take in the cache."""
    return round(SAMPLE_BYTES_PER_SHARD_BYTE * shard.bytes)


def cut_window(
    shards: Sequence[ShardFacts], cached: Mapping[str, int], max_bytes: int, max_replayed: int
) -> list[ShardFacts]:
    """Return the newest shards that a job can afford, oldest first, and always at least one.

    Args:
        shards: The planned window, oldest first.
        cached: The size of the cached samples, by shard hash.
        max_bytes: The limit on the window's samples.
        max_replayed: The limit on the samples that are not cached yet.
    """
    size = replayed = kept = 0
    for shard in reversed(shards):
        if shard.sha256 in cached:
            size += cached[shard.sha256]
        else:
            size += estimate_sample_bytes(shard)
            replayed += shard.full_rows
        if kept and (size > max_bytes or replayed > max_replayed):
            break
        kept += 1
    return list(shards[len(shards) - kept :])


def describe_disk_use(used_bytes: int, stored_bytes: int, sample_bytes: int) -> str:
    """Name the two largest users of a file system that has `used_bytes` in use."""
    uses = {
        "games and models": stored_bytes,
        "the sample cache": sample_bytes,
        "other files": used_bytes - stored_bytes - sample_bytes,
    }
    largest = sorted(uses, key=uses.__getitem__, reverse=True)[:2]
    return ", ".join(f"{format_size(uses[name])} in {name}" for name in largest if uses[name] > 0)
