"""Check that the state can be saved, loaded and displayed, and compute the cluster's health."""

from typing import Final

import msgspec

from ringrift.base.format import format_size
from ringrift.cluster.pipeline.models.ratings import build_models_view, snapshot_registry
from ringrift.cluster.pipeline.selfplay.game_stats import GameStatsCache
from ringrift.cluster.pipeline.shared import effective_settings
from ringrift.cluster.state.snapshot import Loader, SnapshotError
from ringrift.cluster.state.state import MAX_STATE_BYTES, ClusterState
from ringrift.node.api.views import ProcessInfo, build_status_view
from ringrift.node.health.observed import Observation
from ringrift.node.health.problems import ProblemTracker
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.membership.swim import MemberStatus
from ringrift.sim.machine import CLUSTER_ID
from ringrift.sim.pipeline.cluster import Cluster, Node
from ringrift.sim.pipeline.leader import Leader
from ringrift.wire.decoding import json_decoder
from ringrift.wire.views import ProblemView

STATE_BUDGET_BYTES: Final = MAX_STATE_BYTES // 2


class _NoHistory:
    def last_at_ms(self, event: str, config: str | None = None) -> int | None:
        return None


class Inspector:
    """Reads the state as a voter's snapshots, dashboard and health checks do."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._problems = ProblemTracker()
        self._game_stats = GameStatsCache()

    def check_size(self) -> None:
        cluster = self._cluster
        size = cluster.state.size_bytes
        cluster.counts.peak_state_bytes = max(cluster.counts.peak_state_bytes, size)
        if size > STATE_BUDGET_BYTES:
            tables = sorted(cluster.state.tables().items(), key=lambda it: -it[1].bytes)
            largest = ", ".join(f"{name} {it.bytes / 2**20:.1f}" for name, it in tables[:4])
            text = f"the state holds {format_size(size)} ({largest})."
            raise cluster.log.build_violation("the state stays below half of its limit", text)

    def reload_state(self) -> ClusterState:
        """Return a copy of the state that was loaded from its snapshot."""
        log = self._cluster.log
        loader = Loader(CLUSTER_ID)
        try:
            for chunk in log.state.snapshot(CLUSTER_ID):
                loader.feed(chunk)
            reloaded = ClusterState.from_snapshot(loader)
        except SnapshotError as error:
            raise log.build_violation("snapshots reload", str(error)) from error
        if reloaded.digest() != log.state.digest():
            raise log.build_violation("snapshots reload", "the reloaded state has another digest.")
        return reloaded

    def build_views(self, leader: Leader) -> tuple[ProblemView, ...]:
        """Refresh the leader's ratings, decode the views as a client, and return the problems."""
        cluster = self._cluster
        state = cluster.state
        leader.models = build_models_view(snapshot_registry(state, {}), cluster.log.now_ms)
        self._check_decodes(leader.models)
        observed = self._observe(leader)
        problems = self._problems.update(state, observed, cluster.now)
        process = ProcessInfo(CLUSTER_ID, observed.me, observed.me, "simulated", "simulated", 1)
        self._check_decodes(build_status_view(state, leader.models, process, observed, problems))
        return problems

    def _check_decodes[V: msgspec.Struct](self, view: V) -> V:
        try:
            return json_decoder(type(view)).decode(msgspec.json.encode(view))
        except (msgspec.DecodeError, OverflowError) as error:
            text = f"{type(view).__name__}: {error}"
            raise self._cluster.log.build_violation("views decode", text) from error

    def _observe(self, leader: Leader) -> Observation:
        cluster = self._cluster
        state = cluster.state
        peers = [node for node in cluster.nodes.values() if node is not cluster.leader]
        running = [node for node in peers if node.is_running]
        return Observation(
            me=cluster.log.leader,
            now_ms=cluster.log.now_ms,
            uptime_s=cluster.now,
            leader_id=cluster.log.leader,
            term=cluster.log.term,
            commit_index=state.index,
            applied_index=state.index,
            applied_age_s=0.0,
            loops=(),
            local=cluster.leader.build_soft_state(),
            progress={},
            history=_NoHistory(),
            linked=frozenset(node.name for node in running),
            standings={node.name: self._describe_standing(node) for node in peers},
            soft={
                node.name: SoftStateRecord(
                    node.proposer.boot, 1, cluster.now, node.build_soft_state()
                )
                for node in running
            },
            shares=leader.compute_shares(),
            game_stats=self._game_stats.summarize(state),
            settings=effective_settings(state, cluster.settings),
        )

    def _describe_standing(self, node: Node) -> MemberStatus:
        now = self._cluster.now
        if node.stopped_at is None:
            return MemberStatus("alive", now, node.proposer.boot)
        return MemberStatus("dead", now - node.stopped_at, node.proposer.boot)
