"""What a node sees of itself and of the others at one moment: the ground of every picture of it."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Protocol

from ringrift.node.membership.member_state import SoftStateRecord
from ringrift.node.membership.swim import MemberStatus
from ringrift.node.pipeline.allocation import NO_SHARES, Shares
from ringrift.node.state.state import ClusterState
from ringrift.wire.peer import SoftState
from ringrift.wire.views import CircuitView, GpuView, LoopView, ProgressView


class HistorySource(Protocol):
    """What a `Recorder` knows of the past."""

    def games_per_s(self, config: str) -> float | None: ...

    def last_at_ms(self, event: str, config: str | None = None) -> int | None: ...


NO_CONTACT_TIMEOUT_S = 60.0
"""After so long a machine of which nobody has heard counts as away: it may not have come back from
a power cut."""


@dataclass(frozen=True, slots=True)
class Observation:
    """One moment of the node `me`. Ages are taken against `now_ms`, its own wall clock.

    `here` is how this node is itself, `soft` how each of the others saw itself last, `standings`
    what this node believes of them, `linked` those that it has streams to. `alone` says of how many
    needed files a node has the only copy, `drained` which nodes can go, if that is known.
    `progress` maps (item, claim) of a running child to what it said last, `hindered` each kind of
    work that this node may not claim now to why. `shares` are those of selfplay, and
    what feedback does, `cards` the graphics cards of this node.

    `voters` come from the Raft log, so they are known before any entry is committed. `heard_s` is
    the age of the last gossip message from each peer. `joined` is whether the cluster has recorded
    this boot, and `planned_boot` whether it follows a planned restart. `Reachability` sets
    `silent`, `unreachable` and `restarting`.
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
    blocked: dict[str, str] = field(default_factory=dict[str, str])
    linked: frozenset[str] = frozenset()
    standings: Mapping[str, MemberStatus] = field(default_factory=dict[str, MemberStatus])
    soft: Mapping[str, SoftStateRecord] = field(default_factory=dict[str, SoftStateRecord])
    sole_replicas: Mapping[str, int] = field(default_factory=dict[str, int])
    drained: frozenset[str] | None = None
    shares: Shares = NO_SHARES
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
        return False if standing is not None and standing.since_s >= NO_CONTACT_TIMEOUT_S else None

    def get_soft_state(self, node: str) -> SoftState:
        """How a machine saw itself last; nothing is known of one that has said nothing."""
        if node == self.me:
            return self.local
        kept = self.soft.get(node)
        return SoftState() if kept is None else kept.state
