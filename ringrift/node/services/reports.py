"""Report this node's activity to its peers, and collect their reports."""

from typing import Protocol

from msgspec.structs import replace

from ringrift.node.api.cache import ViewCache
from ringrift.node.api.fleet import FleetInbox
from ringrift.node.api.node_settings import list_changed_settings
from ringrift.node.data.replication import Replication
from ringrift.node.health.machine import HostMonitor
from ringrift.node.health.reports import (
    ReceivedReport,
    build_job_reports,
    select_circuits,
    summarize_loop,
)
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.format_hold import FormatHold
from ringrift.node.net.report_collector import ReportCollector
from ringrift.node.runtime.loops import Supervisor
from ringrift.node.services.backups import Backups
from ringrift.node.services.peers import ClusterServices, StandaloneServices
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.worker import Worker
from ringrift.wire import reports as r
from ringrift.wire.details import PeerLinkView
from ringrift.wire.views import LoopView

MIN_DISK_SCAN_INTERVAL_S = 30.0


class Components(Protocol):
    """The parts of a `Node` that `NodeReports` reads."""

    base: Bootstrap
    cluster: StandaloneServices | ClusterServices
    backups: Backups
    devices: GpuAllocator
    host: HostMonitor
    worker: Worker
    replication: Replication
    supervisor: Supervisor
    views: ViewCache
    format_hold: FormatHold


class NodeReports:
    """Responds to report queries. `collector` polls other nodes; `fleet` has fleet reports."""

    def __init__(self, node: Components) -> None:
        self._node, self._base = node, node.base
        self._me, cluster = node.base.identity.node_id, node.cluster
        self.collector = ReportCollector(
            cluster.queries,
            self._list_other_nodes,
            cluster.dead_nodes,
            cluster.connected_peers,
            node.base.clock,
        )
        self.fleet = FleetInbox(node.base.clock)
        self._stored_files: tuple[int, int] | None = None
        self._next_disk_scan_at = 0.0
        cluster.queries.register(r.REPORT_TOPIC, self._serve_report)
        cluster.queries.register(r.DETAILS_TOPIC, self._serve_details)

    def list_reports(self) -> dict[str, ReceivedReport]:
        """Return the latest report of every node. One from an earlier boot is marked as stale."""
        reports = self.collector.list_reports()
        for row in self._base.replica.state.members.nodes():
            received = reports.get(row.id)
            if received is not None and received.report.boot < row.boot:
                reports[row.id] = ReceivedReport(
                    received.report, age_s=received.age_s, is_stale=True
                )
        return {**reports, self._me: ReceivedReport(self._build_report())}

    def _list_other_nodes(self) -> list[str]:
        if self._base.peers is None:
            return []  # A restored state may still list other nodes.
        rows = self._base.replica.state.members.nodes()
        return [row.id for row in rows if row.id != self._me and row.life is not None]

    def _build_report(self) -> r.NodeReport:
        """Build this node's report, without job progress."""
        node, base = self._node, self._base
        circuits, loops = base.circuits.views(base.clock.now()), node.supervisor.views()
        open_circuits = [each for each in circuits if each.state != "closed"]
        failing = [loop for loop in loops if loop.healthy is False]
        status, machine = node.views.status, base.settings.node
        return r.NodeReport(
            boot=base.identity.boot,
            at_ms=base.clock.wall_ms(),
            slots_busy=node.worker.slots.busy,
            selfplay_rates=node.worker.measure_selfplay_rates(),
            gates=self._describe_gates(loops),
            gpus=node.devices.views()[: r.MAX_GPUS],
            circuits=select_circuits(open_circuits, r.MAX_FAULTS),
            open_circuit_count=len(open_circuits),
            circuit_count=len(circuits),
            failing_loops=tuple(map(summarize_loop, failing[: r.MAX_FAULTS])),
            loop_count=len(loops),
            disk_bytes=node.host.disk_bytes,
            certificate_expires_s=node.cluster.get_certificate_lifetime_s(),
            backup=node.backups.build_report(),
            readiness="starting" if status is None else status.readiness,
            format_hold=node.format_hold.build_report(),
            provider=machine.provider or None,
            cost_per_hour=machine.cost_per_hour if machine.cost_per_hour >= 0 else None,
            fleet=self.fleet.list_reports(),
        )

    def _describe_gates(self, loops: tuple[LoopView, ...]) -> dict[str, r.ClaimGate]:
        for loop in loops:
            if loop.name == "worker" and loop.state in ("backing-off", "crash-looping"):
                gate = r.ClaimGate(admission=r.shorten(f"the worker loop failed: {loop.reason}"))
                return dict.fromkeys(self._base.settings.worker.kinds, gate)
        return self._node.worker.describe_gates()

    async def _serve_report(self, body: bytes) -> bytes:
        progress = self._node.worker.progress(preemptible=body == r.ALL_JOBS)
        return r.encode_report(replace(self._build_report(), jobs=build_job_reports(progress)))

    async def _serve_details(self, body: bytes) -> bytes:
        node, base = self._node, self._base
        files, file_bytes = await self._measure_stored_files() or (None, None)
        reports = self.collector.list_reports()
        is_counted = node.replication.replicas is not None
        details = r.NodeDetails(
            profile=base.settings.profile,
            loops=tuple(
                replace(loop, reason=r.shorten(loop.reason), advice=None)
                for loop in node.supervisor.views()
            ),
            circuits=select_circuits(base.circuits.views(base.clock.now()), r.MAX_DETAIL_ROWS),
            peers=tuple(
                PeerLinkView(peer, reports[peer].rtt_ms if peer in reports else None)
                for peer in sorted(node.cluster.connected_peers())[: r.MAX_DETAIL_ROWS]
            ),
            files=files,
            file_bytes=file_bytes,
            sole_files=node.replication.sole_copies.get(self._me, 0) if is_counted else None,
            settings=list_changed_settings(base.settings),
        )
        return r.encode_report(details)

    async def _measure_stored_files(self) -> tuple[int, int] | None:
        """Return the number and total size of the required files on this node, if known."""
        replication, now = self._node.replication, self._base.clock.now()
        if replication.replicas is not None and now >= self._next_disk_scan_at:
            self._next_disk_scan_at, needed = now + MIN_DISK_SCAN_INTERVAL_S, replication.needed

            def measure() -> tuple[int, int]:
                sizes = [file.bytes for file in self._base.blobs.files() if file.sha256 in needed]
                return len(sizes), sum(sizes)

            self._stored_files = await self._base.bulk(measure)
        return self._stored_files
