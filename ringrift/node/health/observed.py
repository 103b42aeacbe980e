"""A node's local observations, from which all status and health views are built."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol

from ringrift.cluster.pipeline.selfplay.allocation import NO_SHARES, Shares
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item
from ringrift.node.health.reports import ReceivedReport
from ringrift.node.membership.liveness import HEALTH_TIMEOUT_S, is_down
from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.membership.tailnet_machine import TailnetMachine
from ringrift.settings.schema import Settings
from ringrift.wire.peer import SoftState
from ringrift.wire.views import (
    CircuitView,
    FilesAtRiskView,
    GpuView,
    LoopView,
    ProblemView,
    ProgressView,
    ReplicasView,
)
from ringrift.wire.views.configs import GameStatsView


class HistorySource(Protocol):
    """The event history that health reports need."""

    def last_at_ms(self, event: str, config: str | None = None) -> int | None: ...


@dataclass(frozen=True, slots=True)
class Observation:
    """A node's view of itself and its peers at one point in time.

    `Reachability` sets `silent`, `unreachable` and `restarting`.
    `ViewCache` sets `game_stats`.

    Attributes:
        me: This node's ID.
        now_ms: This node's wall-clock time, from which ages are measured.
        local: This node's soft state.
        progress: The latest progress of each job on this node, by (item ID, claim index).
        reports: The latest report of each node, including this one.
        last_nodes: The node that ran each recent item's latest attempt.
        replicas: The replica counts of required files, or None if unknown.
        linked: The connected peers.
        stopped: The peers that announced their shutdown and have not reconnected since.
        expired: The peers that cannot connect because their certificate has expired.
        standings: Each peer's liveness according to gossip.
        soft: The latest soft state received from each peer.
        files_at_risk: The needed files that would be lost with each node's disk.
        drained: The nodes that may go.
        shares: The self-play allocation and the effects of the feedback loops.
        over_budget: The candidates that wait for the evaluation budget, by hash, and the Unix time
            in milliseconds at which each wait ends at the latest.
        game_stats: How each configuration's recent games ended, where that is known.
        gpus: This node's GPUs.
        voters: The voters in the Raft log, which are known before any entry is committed.
        heard_s: The age of the last gossip message from each peer.
        joined: Whether the cluster has recorded this boot.
        planned_boot: Whether this boot follows a planned restart.
        settings: The effective settings, if known.
        tailnet: The machines that the local Tailscale client knows, by IP address.
    """

    me: str
    now_ms: int
    uptime_s: float
    leader_id: str | None
    term: int
    commit_index: int
    applied_index: int
    applied_age_s: float | None
    loops: tuple[LoopView, ...]
    local: SoftState
    progress: dict[tuple[int, int], ProgressView]
    history: HistorySource
    circuits: tuple[CircuitView, ...] = ()
    reports: Mapping[str, ReceivedReport] = field(default_factory=dict[str, ReceivedReport])
    last_nodes: Mapping[int, str] = field(default_factory=dict[int, str])
    replicas: ReplicasView | None = None
    linked: frozenset[str] = frozenset()
    stopped: frozenset[str] = frozenset()
    expired: frozenset[str] = frozenset()
    standings: Mapping[str, MemberStatus] = field(default_factory=dict[str, MemberStatus])
    soft: Mapping[str, SoftStateRecord] = field(default_factory=dict[str, SoftStateRecord])
    files_at_risk: Mapping[str, FilesAtRiskView] = field(default_factory=dict[str, FilesAtRiskView])
    drained: frozenset[str] = frozenset()
    shares: Shares = NO_SHARES
    over_budget: Mapping[str, float] = field(default_factory=dict[str, float])
    game_stats: Mapping[str, GameStatsView] = field(default_factory=dict[str, GameStatsView])
    gpus: tuple[GpuView, ...] = ()
    voters: tuple[str, ...] = ()
    heard_s: Mapping[str, float] = field(default_factory=dict[str, float])
    joined: bool = True
    planned_boot: bool = False
    stopping: bool = False
    diverged: bool = False
    silent: frozenset[str] = frozenset()
    unreachable: frozenset[str] = frozenset()
    restarting: frozenset[str] = frozenset()
    settings: Settings | None = None
    tailnet: Mapping[str, TailnetMachine] = field(default_factory=dict[str, TailnetMachine])

    def current_voters(self, state: ClusterState) -> tuple[str, ...]:
        """Return the current voters, even if `state` has not caught up with the Raft log."""
        return self.voters or state.voters

    def age_s(self, at_ms: int | None) -> float | None:
        """Return how long ago a wall-clock time was; never negative."""
        return None if at_ms is None else max(0.0, (self.now_ms - at_ms) / 1000)

    def is_alive(self, node: str) -> bool | None:
        """Return whether a node is alive, or None if unknown or down for a planned restart."""
        alive = self._is_alive(node)
        return None if not alive and node in self.restarting else alive

    def is_down(self, node: str) -> bool:
        """Return whether a node is known to be down, planned or not."""
        return self._is_alive(node) is False

    def _is_alive(self, node: str) -> bool | None:
        # Gossip takes precedence, because a connection to a hung process stays open for a while.
        if node in self.unreachable:
            return False
        standing = self.standings.get(node)
        if node == self.me:
            return True
        if standing is not None and standing.status != "unknown":
            return standing.status != "dead"
        if node in self.linked:
            return True
        return False if standing is not None and is_down(standing, HEALTH_TIMEOUT_S) else None

    def get_soft_state(self, node: str) -> SoftState:
        """Return a node's latest soft state, or an empty one if it has not reported any."""
        if node == self.me:
            return self.local
        received = self.soft.get(node)
        return SoftState() if received is None else received.state

    def get_report(self, node: str) -> ReceivedReport | None:
        """Return a node's report, unless it is stale or the node is down."""
        received = self.reports.get(node)
        return None if received is None or received.is_stale or self.is_down(node) else received

    def list_own_problems(self) -> tuple[ProblemView, ...]:
        """Return the problems that this node reports about itself."""
        own = self.reports.get(self.me)
        return () if own is None else own.list_problems()

    def get_progress(self, item: Item) -> ProgressView | None:
        """Return a running item's progress, as reported by the holder of its current claim."""
        claim = item.claim
        if claim is None or item.state != "claimed":
            return None
        if claim.node == self.me:
            return self.progress.get((item.id, claim.index))
        received = self.get_report(claim.node)
        return None if received is None else received.get_progress((item.id, claim.index))

    def list_jobs_in_unit(self, unit: str) -> list[int]:
        """Return the IDs of the items whose reported progress counts `unit`, without validation."""
        items = [item for (item, _), job in self.progress.items() if job.unit == unit]
        for received in self.reports.values():
            items += [job.item for job in received.report.jobs if job.unit == unit]
        return items
