"""Report this node's activity to its peers, and collect their reports."""

import dataclasses

from msgspec.structs import replace

from ringrift.node.api.fleet import FleetInbox
from ringrift.node.api.node_settings import list_changed_settings
from ringrift.node.context import NodeContext
from ringrift.node.health.observed import Observation
from ringrift.node.health.reports import (
    ReceivedReport,
    build_job_reports,
    select_circuits,
    summarize_loop,
)
from ringrift.node.net.report_collector import ReportCollector
from ringrift.node.runtime.loops import Loop
from ringrift.node.service import Service
from ringrift.node.services.replication import ReplicationService
from ringrift.node.worker.worker import Worker
from ringrift.wire import reports as r
from ringrift.wire.details import PeerLinkView
from ringrift.wire.views import LoopView

MIN_DISK_SCAN_INTERVAL_S = 30.0


class ReportService(Service):
    """Responds to report queries, and receives fleet reports. `collector` polls other nodes."""

    def __init__(self, node: NodeContext, worker: Worker, replication: ReplicationService) -> None:
        self._node = node
        self._worker = worker
        self._replication = replication.scanner
        self.collector = ReportCollector(
            node.queries, self._list_other_nodes, node.dead_nodes, node.connected_peers, node.clock
        )
        self._fleet = FleetInbox(node.clock)
        self._stored_files: tuple[int, int] | None = None
        self._next_disk_scan_at = 0.0
        node.queries.register(r.REPORT_TOPIC, self._serve_report)
        node.queries.register(r.DETAILS_TOPIC, self._serve_details)
        loop = Loop("reports", "node report polling", self.collector.run)
        super().__init__([] if node.peers is None else [loop], [self._fleet.build_route()])

    def add_to_status(self, observed: Observation) -> Observation:
        """Add the latest report of every node. One from an earlier boot is marked as stale."""
        reports = self.collector.list_reports()
        for row in self._node.state().members.nodes():
            received = reports.get(row.id)
            if received is not None and received.report.boot < row.boot:
                reports[row.id] = ReceivedReport(
                    received.report, age_s=received.age_s, is_stale=True
                )
        own = ReceivedReport(self._build_report(observed.loops))
        return dataclasses.replace(observed, reports={**reports, self._node.me: own})

    def _list_other_nodes(self) -> list[str]:
        if self._node.peers is None:
            return []  # A restored state may still list other nodes.
        rows = self._node.state().members.nodes()
        return [row.id for row in rows if row.id != self._node.me and row.boot_record is not None]

    def _build_report(self, loops: tuple[LoopView, ...]) -> r.NodeReport:
        """Build this node's report, without job progress."""
        node = self._node
        circuits = node.circuits.views(node.clock.now())
        open_circuits = [each for each in circuits if each.state != "closed"]
        failing = [loop for loop in loops if loop.healthy is False]
        machine = node.settings.node
        report = r.NodeReport(
            boot=node.identity.boot,
            at_ms=node.clock.wall_ms(),
            gates=self._describe_gates(loops),
            gpus=node.devices.views()[: r.MAX_GPUS],
            circuits=select_circuits(open_circuits, r.MAX_FAULTS),
            open_circuit_count=len(open_circuits),
            circuit_count=len(circuits),
            failing_loops=tuple(map(summarize_loop, failing[: r.MAX_FAULTS])),
            loop_count=len(loops),
            disk_bytes=node.host.disk_bytes,
            provider=machine.provider or None,
            cost_per_hour=machine.cost_per_hour if machine.cost_per_hour >= 0 else None,
            fleet=self._fleet.list_reports(),
            problems=node.supervisor.list_problems(failing)[: r.MAX_PROBLEMS],
        )
        for service in node.services:
            report = service.add_to_report(report)
        return report

    def _describe_gates(self, loops: tuple[LoopView, ...]) -> dict[str, r.ClaimGate]:
        for loop in loops:
            if loop.name == "worker" and loop.state in ("backing-off", "crash-looping"):
                gate = r.ClaimGate(admission=r.shorten(f"the worker loop failed: {loop.reason}"))
                return dict.fromkeys(self._node.settings.worker.kinds, gate)
        return self._worker.describe_gates()

    async def _serve_report(self, body: bytes) -> bytes:
        progress = self._worker.progress(preemptible=body == r.ALL_JOBS)
        report = self._build_report(self._node.supervisor.views())
        return r.encode_report(replace(report, jobs=build_job_reports(progress)))

    async def _serve_details(self, body: bytes) -> bytes:
        node = self._node
        files, file_bytes = await self._measure_stored_files() or (None, None)
        reports = self.collector.list_reports()
        is_counted = self._replication.replicas is not None
        details = r.NodeDetails(
            profile=node.settings.profile,
            loops=tuple(
                replace(loop, reason=r.shorten(loop.reason), advice=None)
                for loop in node.supervisor.views()
            ),
            circuits=select_circuits(node.circuits.views(node.clock.now()), r.MAX_DETAIL_ROWS),
            peers=tuple(
                PeerLinkView(peer, reports[peer].rtt_ms if peer in reports else None)
                for peer in sorted(node.connected_peers())[: r.MAX_DETAIL_ROWS]
            ),
            files=files,
            file_bytes=file_bytes,
            sole_files=self._replication.count_files_at_risk() if is_counted else None,
            settings=list_changed_settings(node.settings),
        )
        return r.encode_report(details)

    async def _measure_stored_files(self) -> tuple[int, int] | None:
        """Return the number and total size of the required files on this node, if known."""
        replication = self._replication
        now = self._node.clock.now()
        if replication.replicas is not None and now >= self._next_disk_scan_at:
            self._next_disk_scan_at = now + MIN_DISK_SCAN_INTERVAL_S
            needed = replication.needed

            def measure() -> tuple[int, int]:
                sizes = [file.bytes for file in self._node.blobs.files() if file.sha256 in needed]
                return len(sizes), sum(sizes)

            self._stored_files = await self._node.bulk(measure)
        return self._stored_files
