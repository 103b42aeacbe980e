"""Expire claims, sessions and join tokens, evict finished work, and replace lost champions.

A node renews all its claims with one message that bypasses the Raft log. Lease timers therefore
exist only in the leader's memory, and every new term grants each claim a full lease. Expiry is a
command that applies only if the claim is still current.
"""

from collections import deque
from collections.abc import Callable, Iterable, Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import Literal

from ringrift.cluster.pipeline.cluster.costs import has_capable_node
from ringrift.cluster.pipeline.cluster.devices import has_gpu_node, is_gpu_only
from ringrift.cluster.state.commands import (
    CancelWork,
    Command,
    EvictWork,
    ExpireClaim,
    ExpireSession,
    ExpireToken,
    ReapClaim,
    ReleaseWork,
    SetChampion,
)
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.titles import CPU_CHAMPION, get_title
from ringrift.cluster.state.work import GPU_TRACK, Item, Kind, TrainingWork, training_track
from ringrift.wire.work_kinds import WORK_KINDS

Board = Literal["hex8", "square8", "square19", "hexagonal"]

WORK_TIMEOUTS_S: dict[Kind, dict[Board, int]] = {
    "selfplay": {"hex8": 7_200, "square8": 7_200, "square19": 7_200, "hexagonal": 7_200},
    "training": {"hex8": 7_200, "square8": 7_200, "square19": 14_400, "hexagonal": 18_000},
    "evaluation": {"hex8": 3_600, "square8": 7_200, "square19": 10_800, "hexagonal": 14_400},
}
"""Item timeouts by kind and board. Jobs on square19 and hexagonal can take hours."""


def compute_work_timeout_s(kind: Kind, config: str, factor: float) -> int:
    """Return an item's timeout, scaled by `factor` and capped at seven days."""
    base_s = next(s for board, s in WORK_TIMEOUTS_S[kind].items() if config.startswith(f"{board}_"))
    return max(1, min(int(base_s * factor), 7 * 86_400))


LOST_CHAMPION_TIMEOUT_S = 600.0
"""How long a champion's file may be unavailable before the champion is replaced."""
PLACEMENT = "placement"
BUSY_GPU_TIMEOUT_S = 3600.0
"""How long an item waits for a reachable GPU node before it falls back to the CPU."""

ClaimKey = tuple[int, int]
"""An item ID and the log index at which it was claimed."""


class TimeoutTracker[Key](dict[Key, float]):
    """Start times by key, in seconds on the leader's monotonic clock."""

    def overdue(self, timeouts_s: Mapping[Key, float], now: float) -> list[Key]:
        """Return the keys whose timeout has elapsed.

        New keys start their timer at `now`. Keys missing from `timeouts_s` are discarded.
        """
        for key in self.keys() - timeouts_s.keys():
            del self[key]
        return [
            key for key, limit in timeouts_s.items() if now - self.setdefault(key, now) >= limit
        ]


MAX_CLAIMS_PER_SCAN = 2_000
"""Claims after which a scan continues in its next call. Visiting them takes about 4 ms."""


class ClaimTimers:
    """A timer for each claim. In a large cluster, each scan checks only some of the nodes."""

    def __init__(self) -> None:
        self._timers: dict[str, TimeoutTracker[ClaimKey]] = {}
        self._unscanned = deque[str]()

    def restart(self, node: str, claims: Iterable[ClaimKey], now: float) -> None:
        self._timers.setdefault(node, TimeoutTracker()).update(dict.fromkeys(claims, now))

    def scan(
        self, state: ClusterState, get_timeout_s: Callable[[Item], float], now: float
    ) -> list[ClaimKey]:
        """Return overdue claims, oldest first. A new claim's timer starts when it is scanned."""
        if not self._unscanned:
            self._unscanned.extend(sorted(self._timers.keys() | state.work.claimants()))
        overdue: list[ClaimKey] = []
        visited = 0
        while self._unscanned and visited < MAX_CLAIMS_PER_SCAN:
            node = self._unscanned.popleft()
            timeouts_s = {
                (item.id, item.claim.index): get_timeout_s(item)
                for item in state.work.claimed_by(node)
                if item.claim
            }
            overdue += self._timers.setdefault(node, TimeoutTracker()).overdue(timeouts_s, now)
            visited += len(timeouts_s)
            if not timeouts_s:
                del self._timers[node]
        return sorted(overdue)


@dataclass(frozen=True, slots=True)
class LeaseTimeouts:
    """Timeouts that the leader enforces.

    Attributes:
        claim_s: Lifetime of a claim without renewal.
        session_s: Lifetime of an idle session.
        overrun_s: Grace period after an item's own timeout.
        unclaimed_s: Time before a pending item's placement constraints are relaxed.
    """

    claim_s: float
    session_s: float
    overrun_s: float
    unclaimed_s: float


class LeaseTable:
    """The leader's in-memory timers, which reset whenever the term changes."""

    def __init__(self, timeouts: LeaseTimeouts) -> None:
        self.timeouts = timeouts
        self._reset(0)

    def renew(
        self, term: int, state: ClusterState, node: str, claims: Iterable[ClaimKey], now: float
    ) -> tuple[ClaimKey, ...]:
        """Renew a node's claims and return the stale ones, whose jobs it must stop."""
        self._observe_term(term)
        held = {(item.id, item.claim.index) for item in state.work.claimed_by(node) if item.claim}
        claims = tuple(claims)
        self._leases.restart(node, held.intersection(claims), now)
        return tuple(key for key in claims if key not in held)

    def expire_claims(self, term: int, state: ClusterState, now: float) -> list[Command]:
        """Return commands that expire claims whose lease was not renewed in time."""
        self._observe_term(term)
        overdue = self._leases.scan(state, lambda _: self.timeouts.claim_s, now)
        return [ExpireClaim(item=item, claim=claim) for item, claim in overdue]

    def reap_claims(self, term: int, state: ClusterState, now: float) -> list[Command]:
        """Return commands that revoke claims that have exceeded their item's timeout.

        Workers enforce the timeout too, but a stuck worker can keep renewing its lease forever.
        """
        self._observe_term(term)
        overrun_s = self.timeouts.overrun_s
        overdue = self._running.scan(state, lambda item: item.timeout_s + overrun_s, now)
        return [ReapClaim(item=item, claim=claim) for item, claim in overdue]

    def relax_constraints(
        self,
        term: int,
        state: ClusterState,
        now: float,
        unreachable: AbstractSet[str] = frozenset(),
    ) -> list[Command]:
        """Return commands that relax the placement constraints of items that stay unclaimed.

        Targets and exclusions are dropped after `unclaimed_s`, and a training job's unavailable
        target immediately. A GPU requirement is dropped after `unclaimed_s` if no GPU node is
        reachable; otherwise it lasts `BUSY_GPU_TIMEOUT_S`. Training jobs that would time out on a
        CPU keep their GPU requirement. An item that depends on a node's speed or GPU is cancelled
        if no reachable node has been able to run it for `unclaimed_s`.
        """
        self._observe_term(term)
        # A panel has its own timeout, and its tasks cannot move to another node.
        ready = [it for it in state.work.pending() if not it.waits_for and not it.panel_task]
        unclaimed_s = self.timeouts.unclaimed_s
        constrained = {
            item.id: 0.0 if item.kind == "training" and item.target in unreachable else unclaimed_s
            for item in ready
            # No node can claim paused work, so its target must not be blamed for the wait.
            if (item.target or item.excluded) and state.configs.is_active(item.config)
        }
        without_gpu_node = {
            kind: unclaimed_s for kind in WORK_KINDS if not has_gpu_node(state, kind, unreachable)
        }
        gpu_timeouts = {
            i.id: without_gpu_node.get(i.kind, BUSY_GPU_TIMEOUT_S)
            for i in ready
            if _can_fall_back_to_cpu(state, i)
        }
        stranded = {i.id: unclaimed_s for i in ready if _is_stranded(state, i, unreachable)}
        return [
            *(
                CancelWork(item=item, by=PLACEMENT)
                for item in self._stranded.overdue(stranded, now)
            ),
            *(ReleaseWork(item=item) for item in self._constrained.overdue(constrained, now)),
            *(
                ReleaseWork(item=item, card=True)
                for item in self._waiting_for_gpu.overdue(gpu_timeouts, now)
            ),
        ]

    def expire_sessions(self, term: int, state: ClusterState, now: float) -> list[Command]:
        """Return commands that expire idle sessions, unless they are used in the meantime."""
        self._observe_term(term)
        used = {
            (number, session.last_index): self.timeouts.session_s
            for number, session in sorted(state.sessions.rows.items())
        }
        return [
            ExpireSession(session=number, last_index=last)
            for number, last in self._idle_sessions.overdue(used, now)
        ]

    def replace_lost_champions(
        self, term: int, state: ClusterState, unreachable: AbstractSet[str], now: float
    ) -> list[Command]:
        """Return commands that replace unavailable champions, which would block evaluation.

        The replacement is the newest available former champion, if there is one.
        """
        self._observe_term(term)
        available = state.available_models(unreachable)
        lost = {
            name: LOST_CHAMPION_TIMEOUT_S
            for name, row in state.configs.rows.items()
            if row.champion is not None and row.champion not in available
        }
        return [_choose_successor(state, name, available) for name in self._lost.overdue(lost, now)]

    def _observe_term(self, term: int) -> None:
        if term != self._term:
            self._reset(term)

    def _reset(self, term: int) -> None:
        self._term = term
        self._leases = ClaimTimers()
        self._running = ClaimTimers()
        self._constrained = TimeoutTracker[int]()
        self._waiting_for_gpu = TimeoutTracker[int]()
        self._idle_sessions = TimeoutTracker[tuple[int, int]]()
        self._stranded = TimeoutTracker[int]()
        self._lost = TimeoutTracker[str]()


def _can_fall_back_to_cpu(state: ClusterState, item: Item) -> bool:
    """Return whether an item requires a GPU but could run on a CPU."""
    work = item.payload
    return item.needs.gpu and not (isinstance(work, TrainingWork) and is_gpu_only(work))


def _is_stranded(state: ClusterState, item: Item, unreachable: AbstractSet[str]) -> bool:
    """Return whether an item is waiting for hardware that has left the cluster."""
    if _can_fall_back_to_cpu(state, item) or not (
        item.needs.gflop or training_track(item.payload) == GPU_TRACK
    ):
        return False
    return not has_capable_node(state, item.kind, item.needs, item.timeout_s, unreachable)


def _choose_successor(state: ClusterState, config: str, available: AbstractSet[str]) -> SetChampion:
    former = [
        model.sha256
        for model in state.models.with_verdict(config, "promoted")
        if model.sha256 in available
    ]
    successor = former[-1] if former else None
    served = get_title(state.configs, config, CPU_CHAMPION).holder
    # A small champion takes both titles, and must not replace a later CPU champion.
    is_small = successor is None or not state.needs_gpu(state.models.rows[successor])
    return SetChampion(
        config=config,
        model=served if is_small and served in available else successor,
        reason="the previous champion's file was unavailable for "
        f"{LOST_CHAMPION_TIMEOUT_S / 60:.0f} minutes",
        by="lost-files",
    )


MAX_FINISHED_ITEMS = 5_000
"""Maximum number of finished items in the state, regardless of age."""
MAX_FINISHED_BYTES = 4 * 1024 * 1024
"""Size budget of the finished items. A training item lists up to 100 KB of shard hashes.

Live items do not count, so that a large cluster keeps as much history as a small one.
"""
EVICTION_BATCH_SIZE = 512
"""Maximum number of items per `EvictWork` command."""


def evict_finished_work(state: ClusterState, retention_s: float, now_ms: int) -> list[Command]:
    """Evict finished items older than `retention_s` by the wall clock.

    The oldest items are evicted early if they exceed their count or size budget.
    """
    work = state.work
    excess_items = len(work.rows) - work.live_count - MAX_FINISHED_ITEMS
    excess_bytes = work.finished_bytes - MAX_FINISHED_BYTES
    evicted: list[int] = []
    for item in work.finished(newest_first=False):
        is_old = now_ms - (item.ended_at_ms or 0) >= retention_s * 1000
        if len(evicted) >= excess_items and excess_bytes <= 0 and not is_old:
            break
        evicted.append(item.id)
        excess_bytes -= work.rows.row_size(item.id)
    return [
        EvictWork(items=tuple(evicted[start : start + EVICTION_BATCH_SIZE]))
        for start in range(0, len(evicted), EVICTION_BATCH_SIZE)
    ]


NAME = "token-expiry"


def expire_tokens(state: ClusterState, now_ms: int) -> list[Command]:
    """Return commands that remove tokens whose lifetime has elapsed by the wall clock."""
    return [
        ExpireToken(token=token, by=NAME)
        for token, row in sorted(state.tokens.rows.items())
        if now_ms - row.created_at_ms >= row.lifetime_s * 1000
    ]
