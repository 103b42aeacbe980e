"""Keep the replicas that this node should store, and delete the files that it should not."""

import dataclasses
import sys
from functools import partial

from ringrift.node.context import NodeContext
from ringrift.node.data.blobs import BlobError
from ringrift.node.data.disk_budget import DiskBudget, describe_disk_use
from ringrift.node.data.placement import RetentionPolicy
from ringrift.node.data.replication import MAX_SCAN_INTERVAL_S, Replication, Retention
from ringrift.node.health.observed import Observation
from ringrift.node.runtime.hardware import get_free_disk_bytes
from ringrift.node.runtime.loops import Loop
from ringrift.node.service import Service
from ringrift.node.services.backups import Backups
from ringrift.node.services.transfers import Transfers
from ringrift.node.worker.kinds import list_input_files
from ringrift.node.worker.sample_cache import (
    SampleCaches,
    delete_samples,
    list_training_configs,
    scan_sample_caches,
)
from ringrift.node.worker.workspace import CACHE_DIRECTORY


class ReplicationService(Service):
    """The replication and retention loops. `scanner` has the results of the latest scan."""

    def __init__(self, node: NodeContext, transfers: Transfers, backups: Backups) -> None:
        self._node = node
        self._fetch = backups.fetch
        self.scanner = Replication(
            me=node.me,
            state=node.state,
            store=node.blobs,
            unreachable=node.dead_nodes,
            full=node.find_full_disks,
            fetch=backups.fetch,
            publish=transfers.upload,
            propose=node.propose,
            clock=node.clock,
            blocking=node.bulk,
            bytes_per_s=node.settings.peers.copy_bytes_per_s,
            wakeup=node.activity.watch(),
            statuses=lambda: node.gossip.member_statuses(),
        )
        interval_s = node.settings.node.eviction_interval_s
        self._budget: DiskBudget | None = None
        self._retention = Retention(
            store=node.blobs,
            policy=self._select_retained_files,
            interval_s=interval_s,
            clock=node.clock,
            blocking=node.bulk,
            evict_caches=self._evict_samples,
        )
        super().__init__(
            [
                Loop("copies", "file replication", self.scanner.run, MAX_SCAN_INTERVAL_S),
                Loop("retention", "file cleanup", self._retention.run, interval_s),
            ]
        )

    def add_to_status(self, observed: Observation) -> Observation:
        return dataclasses.replace(
            observed,
            sole_replicas=self.scanner.sole_copies,
            drained=self.scanner.drained,
            replicas=self.scanner.replicas,
        )

    async def obtain_file(self, sha256: str) -> int | None:
        """Verify or fetch a file. Return its size, or None if no intact copy is available."""
        node = self._node
        try:
            if await node.bulk(partial(node.blobs.scrub, [sha256])):
                await self._fetch(sha256)
        except BlobError:
            return None
        return await node.blocking(partial(node.blobs.size, sha256))

    async def _evict_samples(self) -> int:
        node = self._node
        training = list_training_configs(node.state(), node.me)
        root = node.paths.work / CACHE_DIRECTORY

        def measure() -> tuple[SampleCaches, DiskBudget]:
            now_s = node.clock.wall_ms() / 1000
            caches = SampleCaches(list(scan_sample_caches(root)), training, now_s)
            floor_bytes = node.settings.node.disk_floor_bytes
            downloads = self._retention.unneeded_bytes
            return caches, DiskBudget(
                get_free_disk_bytes(root), floor_bytes, caches.sizes, downloads
            )

        def evict() -> int:
            caches, self._budget = measure()
            if evicted := caches.select_evictions(self._budget):
                delete_samples(root, evicted)
                _, self._budget = measure()
            return len(evicted)

        evicted = await node.bulk(evict)
        size, stored_bytes = node.host.disk_bytes, self._retention.stored_bytes
        if self._budget is not None and size is not None and stored_bytes is not None:
            samples = sum(self._budget.sample_bytes.values())
            node.host.disk_use = describe_disk_use(
                size - self._budget.free_bytes, stored_bytes, samples
            )
        return evicted

    def _select_retained_files(self) -> RetentionPolicy | None:
        """Return the files to keep, or None while the state is incomplete or has diverged."""
        node = self._node
        state = node.state()
        if node.me not in state.members.rows or node.divergence.reason or not self.scanner.needed:
            return None
        # Running jobs may read files that have since been retired.
        claimed = state.work.claimed_by(node.me)
        in_use = [file for item in claimed for file in list_input_files(item)]
        if not state.features.replica_tracking:  # In these formats any model can be selected again.
            return self.scanner.retention_policy(in_use, sys.maxsize)
        return self.scanner.retention_policy(
            in_use, node.settings.node.spare_file_bytes, self._budget
        )
