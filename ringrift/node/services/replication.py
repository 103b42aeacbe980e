"""Keep the replicas that this node should store, and delete the files that it should not."""

import dataclasses
from collections.abc import Mapping
from functools import partial
from pathlib import Path

from ringrift.node.context import NodeContext
from ringrift.node.data.blobs import BlobError
from ringrift.node.data.disk_budget import DiskBudget, describe_disk_use
from ringrift.node.data.keeper import KEEP_TOPIC, Keeper, KeeperClient
from ringrift.node.data.placement import RetentionPolicy
from ringrift.node.data.replication import MAX_SCAN_INTERVAL_S, Replication, Retention
from ringrift.node.health.observed import Observation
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
from ringrift.settings.disk_space import measure_disk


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
            bytes_per_s=node.settings.peers.replication_bytes_per_s,
            wakeup=node.activity.watch(),
            confirm=KeeperClient(node.queries, node.state, node.clock).confirm_drain,
            statuses=lambda: node.gossip.member_statuses(),
            backed_up=backups.list_offsite_files,
        )
        is_stopping = node.exit.requested.is_set
        keeper = Keeper(node.me, node.state, node.blobs, is_stopping, node.clock, node.bulk)
        node.queries.register(KEEP_TOPIC, keeper.serve)
        interval_s = node.settings.node.eviction_interval_s
        self._download_budget: DiskBudget | None = None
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
            files_at_risk=self.scanner.files_at_risk,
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

        def scan() -> SampleCaches:
            now_s = node.clock.wall_ms() / 1000
            return SampleCaches(list(scan_sample_caches(root)), training, now_s)

        def evict() -> int:
            caches = scan()
            if evicted := caches.select_evictions(self._update_budgets(root, caches)):
                delete_samples(root, evicted)
                self._update_budgets(root, scan())
            return len(evicted)

        return await node.bulk(evict)

    def _update_budgets(self, root: Path, caches: SampleCaches) -> DiskBudget:
        """Budget each file system for the data on it, and return the samples' budget. Blocks."""
        node = self._node
        samples = measure_disk(root)
        blobs = measure_disk(node.paths.blobs)
        budgets: dict[int, DiskBudget] = {}
        uses: dict[int, str] = {}
        for disk in (samples, blobs):
            has_blobs = disk.device == blobs.device
            sizes: Mapping[str, int] = caches.sizes if disk.device == samples.device else {}
            downloads = self._retention.unneeded_bytes if has_blobs else 0
            floor_bytes = node.settings.node.disk_floor_bytes
            budgets[disk.device] = DiskBudget(disk.free_bytes, floor_bytes, sizes, downloads)
            if (stored_bytes := self._retention.stored_bytes if has_blobs else 0) is not None:
                used_bytes = disk.total_bytes - disk.free_bytes
                uses[disk.device] = describe_disk_use(used_bytes, stored_bytes, sum(sizes.values()))
        node.host.use_by_device = uses
        self._download_budget = budgets[blobs.device]
        return budgets[samples.device]

    def _select_retained_files(self) -> RetentionPolicy | None:
        """Return the files to keep, or None while the state is incomplete or has diverged."""
        node = self._node
        state = node.state()
        if node.me not in state.members.rows or node.divergence.reason or not self.scanner.needed:
            return None
        # Running jobs may read files that have since been retired.
        claimed = state.work.claimed_by(node.me)
        in_use = [file for item in claimed for file in list_input_files(item)]
        return self.scanner.retention_policy(
            in_use, node.settings.node.max_unused_bytes, self._download_budget
        )
