"""Combine the status of all services into the views that clients read."""

import os
from functools import partial

from msgspec.structs import replace

from ringrift import __version__
from ringrift.cluster.pipeline.selfplay.allocation import ShareAllocator, Shares
from ringrift.cluster.pipeline.shared import effective_settings
from ringrift.node.api.cache import MAX_IDLE_INTERVAL_S, ViewCache
from ringrift.node.api.details import build_detail_routes
from ringrift.node.api.probes import build_probe_routes
from ringrift.node.api.rating_tracker import RatingTracker
from ringrift.node.api.routes import build_monitoring_routes
from ringrift.node.api.views import ProcessInfo
from ringrift.node.context import NodeContext
from ringrift.node.health.candidates import BudgetTracker
from ringrift.node.health.observed import Observation
from ringrift.node.lifecycle.member import node_name
from ringrift.node.lifecycle.restarts import is_planned_restart
from ringrift.node.model_list import save_model_list
from ringrift.node.runtime.loops import Loop
from ringrift.node.service import Service
from ringrift.node.services.duplicates import has_joined
from ringrift.node.services.reports import ReportService
from ringrift.wire.reports import NodeReport


class ViewService(Service):
    """The loops that keep `cache` current, and the routes that serve it."""

    def __init__(self, node: NodeContext, reports: ReportService) -> None:
        self._node = node
        self._started_at = node.clock.now()
        self._allocation = ShareAllocator()
        self._budget = BudgetTracker()
        interval_s = node.settings.node.view_interval_s
        ratings = RatingTracker(
            replica=node.replica,
            promotion_times=lambda: node.recorder.promoted,
            clock=node.clock,
            blocking=node.blocking,
            interval_s=interval_s,
            is_leader=node.is_leader,
            save=None if node.identity.votes else partial(save_model_list, node.paths),
            wakeup=node.activity.create_timer(),
        )
        self.cache = ViewCache(
            replica=node.replica,
            process=_describe_process(node),
            observe=self._observe,
            clock=node.clock,
            interval_s=interval_s,
            ratings=ratings,
            publish=node.events.publish,
            watch_peers=reports.collector.watch,
            activity=node.activity,
        )
        loops = [
            Loop("ratings", "model ratings", ratings.run),
            Loop("views", "status updates", self.cache.run, max(interval_s, MAX_IDLE_INTERVAL_S)),
        ]
        routes = [
            *build_monitoring_routes(self.cache, node.recorder.recorded, node.recorder.recent),
            *build_detail_routes(self.cache, node.queries, node.recorder.list_attempts),
            *build_probe_routes(self.cache),
        ]
        super().__init__(loops, routes)

    def add_to_report(self, report: NodeReport) -> NodeReport:
        status = self.cache.status
        return replace(report, readiness="starting" if status is None else status.readiness)

    def compute_shares(self) -> Shares:
        """Return each configuration's share of self-play."""
        node = self._node
        return self._allocation.compute(
            node.state(), node.settings.pipeline, self.cache.models, node.clock.wall_ms()
        )

    def _observe(self) -> Observation:
        node = self._node
        replica = node.replica
        now = node.clock.now()
        now_ms = node.clock.wall_ms()
        settings = effective_settings(replica.state, node.settings)
        observed = Observation(
            me=node.me,
            linked=node.connected_peers(),
            standings=node.gossip.member_statuses(),
            soft=node.gossip.soft_states(),
            heard_s=node.gossip.last_contact_ages(),
            now_ms=now_ms,
            uptime_s=now - self._started_at,
            leader_id=replica.leader_id,
            term=replica.term,
            commit_index=replica.commit_index,
            applied_index=replica.applied_index,
            applied_age_s=None,
            voters=replica.voters,
            loops=node.supervisor.views(),
            circuits=node.circuits.views(now),
            local=node.build_soft_state(),
            gpus=node.devices.views(),
            progress={},
            history=node.recorder,
            last_nodes=node.recorder.last_nodes,
            shares=self.compute_shares(),
            over_budget=self._budget.update(
                replica.state, settings.pipeline, node.dead_nodes(), now, now_ms
            ),
            settings=settings,
            joined=has_joined(replica.state, node.me, node.boot),
            planned_boot=is_planned_restart(node.options.previous_exit),
            stopping=node.exit.requested.is_set(),
            diverged=bool(node.divergence.reason),
        )
        for service in node.services:
            observed = service.add_to_status(observed)
        return observed


def _describe_process(node: NodeContext) -> ProcessInfo:
    return ProcessInfo(
        cluster=node.identity.incarnation,
        node_id=node.me,
        name=node_name(node.settings, node.me),
        version=__version__,
        profile=node.settings.profile,
        pid=os.getpid(),
        build=node.boot.version,
        ephemeral=node.settings.node.ephemeral,
        instance_id=node.settings.node.instance_id or None,
        data=str(node.paths.data),
        port_offset=node.options.port_offset,
    )
