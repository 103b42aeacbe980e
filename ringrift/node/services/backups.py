"""Assemble a node's backup loops and routes."""

import os
from collections.abc import Callable
from functools import partial
from typing import TypeVar

import trio

from ringrift.node.data.backup import fallback
from ringrift.node.data.backup.location import open_destination
from ringrift.node.data.backup.service import BackupService, build_request_route, build_status_route
from ringrift.node.data.backup.writer import BackupWriter
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.runtime.loops import Loop
from ringrift.node.services.peers import ClusterServices, StandaloneServices
from ringrift.node.worker.worker import Propose
from ringrift.node.worker.workspace import Fetch
from ringrift.wire.proxy import parse_proxy
from ringrift.wire.reports import BackupReport

MAX_THREADS = 4

T = TypeVar("T")


class Backups:
    """A node's backup components. `fetch` downloads from peers, falling back to the backup."""

    def __init__(
        self,
        base: Bootstrap,
        cluster: StandaloneServices | ClusterServices,
        propose: Propose,
        full_disks: Callable[[], set[str]],
    ) -> None:
        self._cluster, self._clock = cluster, base.clock
        self._interval_s = base.settings.backup.interval_s
        self._threads = trio.CapacityLimiter(MAX_THREADS)
        self._fallback: fallback.BackupFallback | None = None
        self.fetch: Fetch = cluster.fetch
        self.loops: list[Loop] = []
        enabled = base.settings.backup.to and not base.options.embedded
        service = self._service = self._enable(base, propose, full_disks) if enabled else None
        self.status_route, self.request_route = (
            build_status_route(service),
            build_request_route(service),
        )

    def build_report(self) -> BackupReport | None:
        """Return the age of the last complete backup, or None if backups are not configured."""
        if self._service is None:
            return None
        at = self._service.view().last_success_at
        age_s = None if at is None else max(0.0, self._clock.wall_ms() / 1000 - at)
        return BackupReport(age_s, self._interval_s)

    def recovery_is_pending(self) -> bool:
        """Return whether any live node may still recover a lost file from its backup."""
        if self._fallback is not None and self._fallback.pending:
            return True
        dead = self._cluster.dead_nodes()
        return any(
            node not in dead and fallback.LOOP_NAME in (kept.state.sick_loops or ())
            for node, kept in self._cluster.soft_states().items()
        )

    def _enable(
        self, base: Bootstrap, propose: Propose, full_disks: Callable[[], set[str]]
    ) -> BackupService:
        settings, identity, cluster = base.settings.backup, base.identity, self._cluster
        proxy = parse_proxy(base.settings.peers.proxy)
        open_repository = partial(open_destination, settings, os.environ, proxy)
        recovery = self._fallback = fallback.BackupFallback(
            open=open_repository,
            data=base.paths.data,
            cluster=identity.incarnation,
            node=identity.node_id,
            state=lambda: base.replica.state,
            blobs=base.blobs,
            fetch_from_peers=cluster.fetch,
            unreachable=cluster.dead_nodes,
            disk_is_full=lambda: identity.node_id in full_disks(),
            propose=propose,
            clock=base.clock,
            blocking=self._run_in_thread,
        )
        writer = BackupWriter(
            open=open_repository,
            settings=settings,
            data=base.paths.data,
            cluster=identity.incarnation,
            state=lambda: base.replica.state,
            blobs=base.blobs,
            fetch=recovery.fetch,
            clock=base.clock,
            blocking=self._run_in_thread,
        )
        service = BackupService(
            writer,
            identity.boot,
            lambda: cluster.divergence,
            lambda: recovery.recovered,
            base.circuits,
        )
        self.fetch = recovery.fetch
        self.loops = [
            Loop(fallback.LOOP_NAME, recovery.run),
            Loop("backup", service.run, settings.interval_s),
        ]
        return service

    async def _run_in_thread(self, function: Callable[[], T], /) -> T:
        # A slow or hung destination must not delay shutdown or peer transfers. All writes are
        # atomic, so abandoning the thread is safe.
        return await trio.to_thread.run_sync(
            function, limiter=self._threads, abandon_on_cancel=True
        )
