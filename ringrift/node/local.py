"""Derive a node's local status and decisions from its components."""

import os
import sys
from functools import partial
from pathlib import Path
from typing import Protocol

from msgspec.structs import replace

from ringrift import __version__
from ringrift.node.api.rating_tracker import RatingTracker
from ringrift.node.api.views import ProcessInfo
from ringrift.node.controllers import ControlContext
from ringrift.node.data.blobs import BlobError
from ringrift.node.data.history import Recorder
from ringrift.node.data.placement import RetentionPolicy
from ringrift.node.data.replication import Replication
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.health.machine import HostMonitor, build_soft_state
from ringrift.node.health.observed import Observation
from ringrift.node.lifecycle.bootstrap import Bootstrap
from ringrift.node.lifecycle.exit_request import ExitRequest
from ringrift.node.lifecycle.member import Membership, node_name
from ringrift.node.lifecycle.restarts import is_planned_restart
from ringrift.node.net.access import RequestError
from ringrift.node.pipeline.selfplay.allocation import ShareAllocator, Shares
from ringrift.node.pipeline.selfplay.containment import count_blocked_slots
from ringrift.node.pipeline.shared import effective_settings
from ringrift.node.raft.observer import Observer
from ringrift.node.raft.voter import Voter
from ringrift.node.runtime.clock import AwakeClock, Clock
from ringrift.node.runtime.loops import (
    LagWatchdog,
    Supervisor,
)
from ringrift.node.services.backstop import WorkerActivity
from ringrift.node.services.backups import Backups
from ringrift.node.services.duplicates import has_joined
from ringrift.node.services.environment import EnvironmentMonitor
from ringrift.node.services.peers import ClusterServices, StandaloneServices
from ringrift.node.services.replica import ReplicaRunner
from ringrift.node.services.reports import NodeReports
from ringrift.node.state.formats import (
    GOSSIPED_BLOCKERS,
    GOSSIPED_CIRCUITS,
    LEARNING_CONTROLS,
    REPLICA_TRACKING,
)
from ringrift.node.worker.admission import Admission, decide_admission, find_blocked_kinds
from ringrift.node.worker.devices import GpuAllocator
from ringrift.node.worker.kinds import list_input_files
from ringrift.node.worker.worker import Worker
from ringrift.train.base import header
from ringrift.wire.peer import SoftState
from ringrift.wire.work_kinds import Kind


class Components(Protocol):
    """The parts of a `Node` that `LocalNode` reads."""

    base: Bootstrap
    replica: Voter | Observer
    clock: Clock
    awake_clock: AwakeClock
    exit: ExitRequest
    runner: ReplicaRunner
    cluster: StandaloneServices | ClusterServices
    backups: Backups
    recorder: Recorder
    ratings: RatingTracker
    devices: GpuAllocator
    host: HostMonitor
    watchdog: LagWatchdog
    environment: EnvironmentMonitor
    membership: Membership
    worker: Worker
    replication: Replication
    supervisor: Supervisor
    reports: NodeReports


class LocalNode:
    """Queries that combine the state of several node components.

    Components receive these methods as callbacks, and may call them once the node is running.
    """

    def __init__(self, node: Components) -> None:
        self._node = node
        self._started_at = node.clock.now()
        self._allocation = ShareAllocator()

    def build_control_context(self) -> ControlContext:
        """Return the inputs for one controller run."""
        node = self._node
        return ControlContext(
            state=node.replica.state,
            profile=node.base.settings,
            term=node.replica.term,
            now=node.awake_clock.now(),
            now_ms=node.clock.wall_ms(),
            unreachable=node.cluster.dead_nodes,
            blocked_nodes=self._find_blocked_nodes,
            blocked_slots=lambda: count_blocked_slots(
                node.replica.state, self._list_soft_states(), node.cluster.dead_nodes()
            ),
            shares=self.compute_shares,
            models=node.ratings.models,
            is_recovering_files=node.backups.recovery_is_pending,
        )

    def _list_soft_states(self) -> dict[str, SoftState]:
        reports = {node: entry.state for node, entry in self._node.cluster.soft_states().items()}
        reports[self._node.base.identity.node_id] = self.build_soft_state()
        return reports

    def _find_blocked_nodes(self, kind: Kind) -> frozenset[str]:
        reports = self._list_soft_states()
        return frozenset(
            node for node, report in reports.items() if kind in dict(report.hindered or ())
        )

    def compute_shares(self) -> Shares:
        """Return each configuration's share of self-play."""
        profile, models = self._node.base.settings.pipeline, self._node.ratings.models
        return self._allocation.compute(
            self._node.replica.state, profile, models, self._node.clock.wall_ms()
        )

    def is_leader(self) -> bool:
        return self._node.replica.leader_id == self._node.base.identity.node_id

    def select_retained_files(self) -> RetentionPolicy | None:
        """Return the files to keep, or None while the state is incomplete or has diverged."""
        state, me, node = (
            self._node.replica.state,
            self._node.base.identity.node_id,
            self._node.base.settings.node,
        )
        if (
            me not in state.members.rows
            or self._node.cluster.divergence
            or not self._node.replication.needed
        ):
            return None
        # Running jobs may read files that have since been retired.
        in_use = [file for item in state.work.claimed_by(me) for file in list_input_files(item)]
        spare = 0 if me in self.find_full_disks() else node.spare_file_bytes
        if state.charter.current.format < REPLICA_TRACKING:
            spare = sys.maxsize  # In these formats any model can be selected again.
        return self._node.replication.retention_policy(in_use, spare)

    async def obtain_file(self, sha256: str) -> int | None:
        """Verify or fetch a file. Return its size, or None if no intact copy is available."""
        try:
            if await self._node.base.bulk(partial(self._node.base.blobs.scrub, [sha256])):
                await self._node.backups.fetch(sha256)
        except BlobError:
            return None
        return await self._node.base.blocking(partial(self._node.base.blobs.size, sha256))

    async def store_file(self, path: Path, sha256: str) -> None:
        """Copy a local file into the blob store. Raises `RequestError`."""
        base = self._node.base
        try:
            await base.blocking(partial(base.blobs.copy, path, sha256))
        except (BlobError, OSError) as error:
            raise RequestError(503, f"Cannot copy {path} to the data directory: {error}") from error

    async def read_architecture(self, sha256: str) -> str | None:
        """Describe a local model's architecture, or return None if its header has none."""
        base = self._node.base
        return await base.blocking(lambda: header.read_architecture(base.blobs.path(sha256)))

    def find_full_disks(self) -> set[str]:
        """Return the nodes whose remaining disk space is reserved for new work."""
        min_free_bytes = 2 * self._node.base.settings.node.disk_floor_bytes
        free = {
            node: record.state.disk_free_bytes
            for node, record in self._node.cluster.soft_states().items()
        }
        free[self._node.base.identity.node_id] = self._node.host.host.disk_free_bytes
        return {
            node for node, bytes_ in free.items() if bytes_ is not None and bytes_ < min_free_bytes
        }

    def check_admission(self, *, by_leader: bool = True) -> Admission:
        """Return the work that may run now. Offline self-play passes `by_leader=False`."""
        if self._node.exit.requested.is_set():
            return Admission((), self._node.exit.reason, draining=True)
        if (blocker := self._node.environment.work_blocker) is not None:
            return Admission((), blocker, draining=True)
        if self._node.devices.awaits_self_test:
            return Admission((), BlockReason(BlockCode.SELF_TEST, "testing the GPUs").encode())
        settings, host = self._node.base.settings, self._node.host
        return decide_admission(
            settings.worker.kinds,
            quarantine=self._node.cluster.divergence,
            active=not by_leader or self._node.membership.is_active,
            stop_jobs=self._node.membership.must_stop_jobs,
            tier=host.tier,
            disk_free_bytes=host.host.disk_free_bytes,
            disk_floor_bytes=settings.node.disk_floor_bytes,
        )

    def describe_activity(self) -> WorkerActivity:
        node, identity = self._node, self._node.base.identity
        row = node.replica.state.members.rows.get(identity.node_id)
        is_ephemeral = node.base.settings.node.ephemeral or (row is not None and row.ephemeral)
        return WorkerActivity(
            is_ephemeral=is_ephemeral and not identity.votes,
            has_leader=node.replica.leader_id is not None,
            has_jobs=bool(node.worker.claims()),
            has_sole_replicas=bool(node.replication.sole_copies.get(identity.node_id)),
        )

    def describe_process(self) -> ProcessInfo:
        identity, settings = self._node.base.identity, self._node.base.settings
        return ProcessInfo(
            cluster=identity.incarnation,
            node_id=identity.node_id,
            name=node_name(settings, identity.node_id),
            version=__version__,
            profile=settings.profile,
            pid=os.getpid(),
            build=self._node.base.boot.version,
            ephemeral=settings.node.ephemeral,
            instance_id=settings.node.instance_id or None,
            data=str(self._node.base.paths.data),
            port_offset=self._node.base.options.port_offset,
        )

    def reset_circuits(self, circuit: str | None) -> None:
        """Reset the named circuit breaker.

        If `circuit` is None, reset all breakers and restart background loops that are backing off.
        """
        self._node.base.circuits.reset(circuit)
        if circuit is None:
            self._node.supervisor.retry()

    def build_soft_state(self) -> SoftState:
        """Return the status that this node gossips to its peers."""
        slots = self._node.worker.slots
        unhealthy = self._node.supervisor.list_unhealthy()
        marks, lag_ms = self._node.replica.state.marks, self._node.watchdog.lag_ms
        blocked = find_blocked_kinds(self._node.base.settings.worker.kinds, self.check_admission())
        supported = self._node.replica.state.all_nodes_support
        soft = build_soft_state(
            self._node.host.host, unhealthy, lag_ms, slots.total, slots.busy, marks,
            blocked if supported(GOSSIPED_BLOCKERS) else None,
        )  # fmt: skip
        if not supported(GOSSIPED_CIRCUITS):
            return soft
        skipped = self._node.worker.list_skipped_work() if supported(LEARNING_CONTROLS) else ()
        return replace(
            soft,
            circuits=self._node.base.circuits.counts(self._node.clock.now()),
            skipped_configs=tuple(config for kind, config in skipped if kind == "selfplay"),
        )

    def observe(self) -> Observation:
        now, replica, cluster, worker = (
            self._node.clock.now(),
            self._node.replica,
            self._node.cluster,
            self._node.worker,
        )
        return Observation(
            me=self._node.base.identity.node_id,
            linked=cluster.connected_peers(),
            standings=cluster.member_statuses(),
            soft=cluster.soft_states(),
            now_ms=self._node.clock.wall_ms(),
            uptime_s=now - self._started_at,
            leader_id=replica.leader_id,
            term=replica.term,
            commit_index=replica.commit_index,
            applied_index=replica.applied_index,
            applied_age_s=None
            if self._node.runner.applied_at is None
            else now - self._node.runner.applied_at,
            loops=self._node.supervisor.views(),
            circuits=self._node.base.circuits.views(now),
            local=self.build_soft_state(),
            gpus=self._node.devices.views(),
            progress=worker.progress(),
            history=self._node.recorder,
            sole_replicas=self._node.replication.sole_copies,
            drained=self._node.replication.drained,
            reports=self._node.reports.list_reports(),
            last_nodes=self._node.recorder.last_nodes,
            replicas=self._node.replication.replicas,
            shares=self.compute_shares(),
            settings=effective_settings(replica.state, self._node.base.settings),
            voters=replica.voters,
            heard_s=cluster.last_contact_ages(),
            joined=has_joined(
                replica.state, self._node.base.identity.node_id, self._node.base.boot
            ),
            planned_boot=is_planned_restart(self._node.base.options.previous_exit),
            stopping=self._node.exit.requested.is_set(),
            diverged=bool(cluster.divergence),
            tailnet=cluster.list_tailnet(),
        )
