"""Assemble a node's backup loops and routes."""

import os
from collections.abc import Callable
from collections.abc import Set as AbstractSet
from functools import partial

import trio
from msgspec.structs import replace

from ringrift.node.context import NodeContext
from ringrift.node.data.backup import fallback
from ringrift.node.data.backup.location import open_destination
from ringrift.node.data.backup.service import BackupService, build_request_route, build_status_route
from ringrift.node.data.backup.store import MAX_CONCURRENT_REQUESTS
from ringrift.node.data.backup.writer import BackupWriter
from ringrift.node.runtime.loops import Loop
from ringrift.node.service import Service
from ringrift.node.services.transfers import Transfers
from ringrift.node.worker.workspace import Fetch
from ringrift.wire.proxy import parse_proxy
from ringrift.wire.reports import BackupReport, NodeReport

MAX_THREADS = MAX_CONCURRENT_REQUESTS + 4
"""Leaves threads for the recovery of lost files during a backup."""


class Backups(Service):
    """A node's backup components. `fetch` downloads from peers, falling back to the backup."""

    def __init__(self, node: NodeContext, transfers: Transfers) -> None:
        super().__init__()
        self._node = node
        self._threads = trio.CapacityLimiter(MAX_THREADS)
        self._fallback: fallback.BackupFallback | None = None
        self.fetch: Fetch = transfers.fetch
        is_enabled = node.settings.backup.to and not node.options.embedded
        self._service = self._enable() if is_enabled else None
        self.routes = [build_status_route(self._service), build_request_route(self._service)]

    def add_to_report(self, report: NodeReport) -> NodeReport:
        if self._service is None:
            return report
        at = self._service.view().last_success_at
        age_s = None if at is None else max(0.0, self._node.clock.wall_ms() / 1000 - at)
        return replace(report, backup=BackupReport(age_s, self._node.settings.backup.interval_s))

    def list_offsite_files(self) -> AbstractSet[str]:
        """Return the files in this node's backup, if that outlives the machine."""
        return frozenset() if self._service is None else self._service.list_offsite_files()

    def recovery_is_pending(self) -> bool:
        """Return whether any live node may still recover a lost file from its backup."""
        if self._fallback is not None and self._fallback.pending:
            return True
        dead = self._node.dead_nodes()
        return any(
            peer not in dead and fallback.LOOP_NAME in (kept.state.sick_loops or ())
            for peer, kept in self._node.gossip.soft_states().items()
        )

    def _enable(self) -> BackupService:
        node = self._node
        settings = node.settings.backup
        proxy = parse_proxy(node.settings.peers.proxy)
        open_repository = partial(open_destination, settings, os.environ, proxy)
        recovery = self._fallback = fallback.BackupFallback(
            open=open_repository,
            data=node.paths.data,
            cluster=node.identity.incarnation,
            node=node.me,
            state=node.state,
            blobs=node.blobs,
            fetch_from_peers=self.fetch,
            unreachable=node.dead_nodes,
            disk_is_full=lambda: node.me in node.find_full_disks(),
            propose=node.propose,
            clock=node.clock,
            blocking=self._run_in_thread,
        )
        writer = BackupWriter(
            open=open_repository,
            settings=settings,
            data=node.paths.data,
            cluster=node.identity.incarnation,
            state=node.state,
            blobs=node.blobs,
            fetch=recovery.fetch,
            clock=node.clock,
            blocking=self._run_in_thread,
        )
        service = BackupService(
            writer,
            node.identity.boot,
            lambda: node.divergence.reason,
            lambda: recovery.recovered,
            node.circuits,
        )
        self.fetch = recovery.fetch
        self.loops = [
            Loop(fallback.LOOP_NAME, "file recovery from backup", recovery.run),
            Loop("backup", "backup", service.run, settings.interval_s),
        ]
        return service

    async def _run_in_thread[T](self, function: Callable[[], T], /) -> T:
        # A slow or hung destination must not delay shutdown or peer transfers. All writes are
        # atomic, so abandoning the thread is safe.
        return await trio.to_thread.run_sync(
            function, limiter=self._threads, abandon_on_cancel=True
        )
