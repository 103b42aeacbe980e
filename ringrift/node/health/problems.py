"""Detect cluster problems, group them by root cause and suggest fixes. Performs no I/O.

Problems are derived from replicated state and gossip, so all nodes report the same ones. A loss of
quorum hides other cluster problems, because most of them would be consequences of it.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from itertools import islice

from msgspec.structs import replace

from ringrift.base.format import format_size
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.health.detectors.collapse import find_collapses
from ringrift.node.health.detectors.failed_jobs import find_failing_nodes
from ringrift.node.health.detectors.panels import find_panel_problems
from ringrift.node.health.detectors.reported import (
    diagnose_loops,
    diagnose_without_leader,
    find_stranded_files,
)
from ringrift.node.health.detectors.stalls import (
    find_configs_expecting_games,
    find_missing_nodes,
    find_stalls,
    merge_stalls,
    newest_shard_hash,
)
from ringrift.node.health.detectors.tailscale import find_tailscale_problems
from ringrift.node.health.fleet import find_fleet_problems
from ringrift.node.health.names import member_names
from ringrift.node.health.observed import Observation
from ringrift.node.health.quorum import (
    diagnose_consensus,
    diagnose_signers,
    diagnose_unreachable_node,
    has_quorum,
)
from ringrift.node.health.readiness import DUPLICATE_NODE, readiness
from ringrift.node.health.upgrade import find_forgotten_holds
from ringrift.node.pipeline.cluster.expiry import TimeoutTracker
from ringrift.node.state.state import ClusterState
from ringrift.wire.peer import MemoryTier, SoftState
from ringrift.wire.views import FixStep, ProblemView
from ringrift.wire.work_kinds import WORK_KINDS

SCAN_INTERVAL_S = 1.0
"""Time between scans. A scan visits every work item and blocks the event loop for about 10 ms."""
REPORT_AFTER_S: dict[str, float] = {
    "no_leader": 5.0,
    "loop_fails": 15.0,
    "jobs_failing": 15.0,
    "files_unavailable": 15.0,
    "loop_lags": 60.0,
    "nobody_can": 60.0,
    "too_few_evaluators": 60.0,
    "work_waits": 60.0,
    "work_late": 180.0,
    "tailscale_relayed": 300.0,
}
"""Reporting delay for each kind of problem, which filters out transient conditions."""
ESCALATE_AFTER_S: dict[str, float] = {
    "loop_lags": 600.0,
    "loop_fails": 1800.0,
    "no_signer": 1800.0,
    "nobody_can": 1800.0,
    "work_failed": 1800.0,
}
"""Age at which a warning is escalated. A recent warning may be transient or intentional."""
CLEAR_AFTER_S: dict[str, float] = {"disk_full": 60.0, "loop_lags": 60.0, "single_signer": 3.0}
"""Delay before a resolved problem is cleared, so that values near a threshold do not flap."""
ROOT_CAUSE_KINDS = ("node_away", "disk_full", "memory_short")
"""Node problems that can block work, most severe first."""
MERGED_INTO = {
    "node_flaps": ("node_away",),
    "disk_full": ("node_away",),
    "loop_lags": ("node_away", "memory_short"),
}
"""Map from a secondary problem kind to the root causes on the same node that absorb it."""
DEFAULT_DISK_FLOOR_BYTES = 2_000_000_000
"""The default of `node.disk_floor_bytes`: with less free space, a node claims no work."""
MEMORY_EFFECTS: dict[MemoryTier | None, str] = {
    "WARNING": "it starts no new self-play",
    "CRITICAL": "it cannot claim work",
    "EMERGENCY": "it cannot claim work, and stops its jobs, newest first",
}
"""The consequence of each memory tier that is reported."""
MAX_LAG_MS = 200.0
"""99th-percentile event loop lag at which peers may mistake a node for dead."""
FLAP_COUNT, FLAP_WINDOW_S = 3, 3600.0
"""A node is flapping if it becomes unreachable three times in one hour."""
PARTITION_WINDOW_S = 60.0
"""Time over which a partitioned node sees its peers fail one after another."""
REJECTION_KINDS = (DUPLICATE_NODE, "node_rejected")
"""Kinds of problem in which the cluster refuses this node's connections."""
CONSENSUS_KINDS = ("quorum_lost", "no_leader", *REJECTION_KINDS)
"""Kinds of problem that hide all others. A hidden problem is neither cleared nor confirmed."""

_Timers = TimeoutTracker[tuple[str, str]]


class ProblemTracker:
    """The current problems and their durations.

    Attributes:
        active: The problems before merging, used for events. Includes those that are hidden while
            there is no leader.
    """

    def __init__(self) -> None:
        self.active: tuple[ProblemView, ...] = ()
        self._problem_timers, self._no_games_timers, self._leaderless_timers = (
            _Timers(),
            _Timers(),
            _Timers(),
        )
        self._cut_off = False
        self._reported: tuple[ProblemView, ...] = ()
        self._reported_keys = frozenset[tuple[str, str]]()
        self._scanned_at = -SCAN_INTERVAL_S
        self._last_inputs: tuple[frozenset[str], bool] = frozenset(), False
        self._down = frozenset[str]()
        self._outage_times = defaultdict[str, list[float]](list)
        self._pending_clear: dict[tuple[str, str], tuple[ProblemView, float]] = {}

    def update(
        self, state: ClusterState, observed: Observation, now: float
    ) -> tuple[ProblemView, ...]:
        """Return the problems at monotonic time `now`, most severe and oldest first."""
        standings = observed.standings.items()
        dead = frozenset(node for node, standing in standings if standing.status == "dead")
        inputs = dead | observed.unreachable, observed.leader_id is None
        if inputs != self._last_inputs or now - self._scanned_at >= SCAN_INTERVAL_S:
            self._reported = self._scan(state, observed, now)
            self._scanned_at, self._last_inputs = now, inputs
        return self._reported

    def _scan(
        self, state: ClusterState, observed: Observation, now: float
    ) -> tuple[ProblemView, ...]:
        if self._cut_off:
            for timers in (
                self._problem_timers,
                self._no_games_timers,
            ):  # Time without a leader does not count.
                _pause_timers(timers, now - self._scanned_at, self._reported_keys)
        self._cut_off = _is_cut_off(state, observed)
        if self._cut_off:
            found = _find_cut_off_problems(state, observed)
            if any(each.kind == "quorum_lost" for each in found):
                self._record_outages(observed, now, quorum_held=False)
            reported = _select_persistent(found, self._leaderless_timers, now)
            elapsed_s = now - self._scanned_at
            self.active = (
                *reported,
                *(_add_age(entry, elapsed_s) for entry in self._carry_over(reported)),
            )
            # Keep the previous report during a brief election.
            return reported or self._reported
        self._record_outages(observed, now, quorum_held=True)
        self._leaderless_timers.clear()
        expecting = find_configs_expecting_games(state, observed)
        if expecting:
            self._no_games_timers.overdue(expecting, now)
        else:  # Pause rather than reset: an evaluation or low memory does not end a stall.
            _pause_timers(self._no_games_timers, now - self._scanned_at)
        quiet_s = {
            config: now - since
            for (config, newest), since in self._no_games_timers.items()
            if newest == newest_shard_hash(state, config)
        }
        found = [*find_problems(state, observed, quiet_s), *self._find_flapping(state)]
        self.active = _select_persistent(
            self._delay_clearing(found, now), self._problem_timers, now
        )
        self._reported_keys = frozenset((each.kind, each.what) for each in self.active)
        return _sort_by_urgency(merge_by_cause(state, self.active))

    def _carry_over(self, reported: tuple[ProblemView, ...]) -> list[ProblemView]:
        """Return the problems from before the leader was lost, which are assumed to persist."""
        current = {(each.kind, each.what) for each in reported}
        return [
            each
            for each in self.active
            if not reported
            or (each.kind not in CONSENSUS_KINDS and (each.kind, each.what) not in current)
        ]

    def _delay_clearing(self, found: list[ProblemView], now: float) -> Iterator[ProblemView]:
        """Yield the detected problems, then resolved ones that are not yet due to be cleared."""
        for each in found:
            if each.kind in CLEAR_AFTER_S:
                self._pending_clear[each.kind, each.what] = each, now
        yield from found
        known = {(each.kind, each.what) for each in found}
        missing = {each.about for each in found if each.kind == "node_away"}
        # Keep `no_games` until the `nobody_can` problem that replaces it is reported.
        stuck = {each.what for each in found if each.kind == "nobody_can"}
        stuck -= {what for kind, what in self._reported_keys if kind == "nobody_can"}
        yield from (
            entry for entry in self.active if entry.kind == "no_games" and entry.what in stuck
        )
        for key, (each, at) in list(self._pending_clear.items()):
            if each.kind == "disk_full" and each.about in missing:  # Assume the disk stays full.
                self._pending_clear[key] = each, at = each, now
            if now - at >= CLEAR_AFTER_S[each.kind]:
                del self._pending_clear[key]
            elif key not in known and key in self._reported_keys:
                yield each

    def _record_outages(self, observed: Observation, now: float, *, quorum_held: bool) -> None:
        """Record the nodes that became unreachable.

        If the quorum is lost, discard recent outages, because this node may be the partitioned one.
        """
        down = frozenset(node for node in observed.standings if observed.is_alive(node) is False)
        for node in down - self._down if quorum_held else ():
            self._outage_times[node].append(now)
        for node, outages in self._outage_times.items():
            window_s = FLAP_WINDOW_S if quorum_held else PARTITION_WINDOW_S
            self._outage_times[node] = [
                at for at in outages if (now - at < window_s) is quorum_held
            ]
        self._down = down

    def _find_flapping(self, state: ClusterState) -> Iterator[ProblemView]:
        """Report nodes that repeatedly became unreachable. Ephemeral nodes are exempt."""
        names = member_names(state)
        for row in state.members.nodes():
            outages = self._outage_times[row.id]
            if len(outages) >= FLAP_COUNT and row.life is not None and not row.expires:
                yield ProblemView(
                    kind="node_flaps",
                    severity="warning",
                    what=f"{names[row.id]} is flapping",
                    because=f"it was unreachable {len(outages)} times within an hour",
                    so="its work is repeatedly requeued",
                    fix=(
                        FixStep(
                            text="Check its network, and drain it until it is stable",
                            command=("drain", names[row.id]),
                        ),
                    ),
                    subject="node",
                    about=row.id,
                )


def _pause_timers(
    timers: _Timers,
    elapsed_s: float,
    reported: AbstractSet[tuple[str, str]] = frozenset(),
) -> None:
    """Exclude `elapsed_s` from the timers of problems that have not been reported yet."""
    for key in timers.keys() - reported:
        timers[key] += elapsed_s


def _select_persistent(
    found: Iterable[ProblemView], timers: _Timers, now: float
) -> tuple[ProblemView, ...]:
    """Return the problems that have lasted long enough to be reported."""
    known = {(each.kind, each.what): each for each in found}
    delays = {key: REPORT_AFTER_S.get(each.kind, 0.0) for key, each in known.items()}
    return tuple(
        _age_and_escalate(known[key], now - timers[key]) for key in timers.overdue(delays, now)
    )


def _add_age(problem: ProblemView, elapsed_s: float) -> ProblemView:
    return replace(problem, since_s=(problem.since_s or 0.0) + elapsed_s)


def _sort_by_urgency(reported: Iterable[ProblemView]) -> tuple[ProblemView, ...]:
    """Sort problems by severity, then oldest first."""
    return tuple(
        sorted(
            reported,
            key=lambda p: (p.severity != "problem", p.kind == "single_signer", -(p.since_s or 0.0)),
        )
    )


def _age_and_escalate(problem: ProblemView, seen_s: float) -> ProblemView:
    since_s = max(problem.since_s or 0.0, seen_s)
    is_severe = since_s >= ESCALATE_AFTER_S.get(problem.kind, math.inf)
    return replace(problem, since_s=since_s, severity="problem" if is_severe else problem.severity)


def find_problems(
    state: ClusterState, observed: Observation, quiet_s: Mapping[str, float]
) -> Iterator[ProblemView]:
    """Yield every current problem, however brief. See `find_stalls` for `quiet_s`."""
    if _is_cut_off(state, observed):
        yield from _find_cut_off_problems(state, observed)
        return
    if not state.voters:  # This node has not received the cluster state yet.
        return
    names = member_names(state)
    unreachable = find_missing_nodes(state, observed)
    for row in unreachable:
        yield diagnose_unreachable_node(state, observed, row, names)
    if not unreachable:
        yield from find_stranded_files(state, observed, names)
    yield from _find_resource_problems(state, observed, names)
    yield from find_collapses(state, observed)
    yield from find_panel_problems(state, observed, names)
    yield from find_fleet_problems(observed, names)
    yield from find_tailscale_problems(state, observed, names)
    yield from find_forgotten_holds(state, observed, names)
    explained = set[tuple[str, str]]()
    for found in (
        *find_stalls(state, observed, quiet_s),
        *diagnose_signers(state, observed, names),
    ):
        if found.kind == "work_failed":
            nodes = state.work.rows[int(found.about)].excluded
            explained.update((node, "worker") for node in nodes)
        elif found.kind == "no_signer":
            explained.update((node, "credentials") for node in names if node != observed.me)
        yield found
    with_failed_work = {node for node, loop in explained if loop == "worker"}
    for found in find_failing_nodes(state, observed, names, with_failed_work):
        explained.add((found.about, "worker"))
        yield found
    yield from diagnose_loops(state, observed, names, explained)


def _is_cut_off(state: ClusterState, observed: Observation) -> bool:
    return readiness(state, observed) == "duplicate" or not has_quorum(state, observed)


def _find_cut_off_problems(state: ClusterState, observed: Observation) -> list[ProblemView]:
    """Return the problems that a node can report while its view of the cluster may be stale."""
    local = list(
        diagnose_without_leader(observed, member_names(state).get(observed.me, observed.me))
    )
    # Voters that reject this node only appear to be down.
    if rejected := [each for each in local if each.kind in REJECTION_KINDS]:
        return rejected
    consensus = diagnose_consensus(state, observed)
    return local if consensus is None else [consensus, *local]


def merge_by_cause(state: ClusterState, found: Iterable[ProblemView]) -> list[ProblemView]:
    """Merge secondary problems and blocked work into the node problem that causes them.

    A problem with its own remedy, such as undraining a node, is also reported separately.
    """
    found = list(merge_stalls(state, found))
    causes = {(each.kind, each.about) for each in found if each.kind in ROOT_CAUSE_KINDS}
    effects, reported = defaultdict[tuple[str, str], list[ProblemView]](list), list[ProblemView]()
    for each in found:
        roots = set(_find_root_causes(state, each, causes))
        for root in roots:
            effects[root].append(each)
        if not roots or each.remedy is not None:
            reported.append(each)
    return [
        _merge_effects(each, effects[each.kind, each.about])
        if (each.kind, each.about) in effects
        else each
        for each in reported
    ]


def _find_root_causes(
    state: ClusterState, problem: ProblemView, causes: AbstractSet[tuple[str, str]]
) -> Iterator[tuple[str, str]]:
    """Yield the (kind, node ID) of each node problem that explains `problem`."""
    worse = ((kind, problem.about) for kind in MERGED_INTO.get(problem.kind, ()))
    yield from islice((cause for cause in worse if cause in causes), 1)
    if problem.subject != "work" or problem.kind not in ("nobody_can", "work_late"):
        return
    item = state.work.rows[int(problem.about)]
    for row in state.members.nodes():
        if item.claim is not None:
            is_candidate = row.id == item.claim.node
        else:  # A draining node would not claim the item anyway, so it counts only if it is down.
            is_relevant = row.is_schedulable or ("node_away", row.id) in causes
            is_candidate = (
                is_relevant
                and row.life
                and state.explain_claim_rejection(row.id, item) in (None, "same")
            )
        if is_candidate:
            node_causes = ((kind, row.id) for kind in ROOT_CAUSE_KINDS)
            yield from islice((cause for cause in node_causes if cause in causes), 1)


def _merge_effects(problem: ProblemView, effects: list[ProblemView]) -> ProblemView:
    is_severe = any(each.severity == "problem" for each in effects)
    return replace(
        problem,
        severity="problem" if is_severe else problem.severity,
        so="; ".join([problem.so, *(f"{each.what}: {each.because}" for each in effects)]),
    )


def _find_resource_problems(
    state: ClusterState, observed: Observation, names: Mapping[str, str]
) -> Iterator[ProblemView]:
    """Report nodes with a full disk, low memory or a lagging event loop."""
    for row in state.members.nodes():
        soft, name = observed.get_soft_state(row.id), names[row.id]
        if observed.is_alive(row.id) is False:
            continue
        full = _describe_disk_shortage(soft)
        if full:
            yield ProblemView(
                kind="disk_full",
                severity="problem",
                what=f"{name} is out of disk space",
                because=full,
                so="it cannot claim work",
                fix=(FixStep(text=f"Free disk space on {name}"),),
                subject="node",
                about=row.id,
            )
        if soft.memory_tier in MEMORY_EFFECTS:
            is_severe = soft.memory_tier != "WARNING"
            yield ProblemView(
                kind="memory_short",
                severity="problem" if is_severe else "warning",
                what=f"{name} is low on memory",
                because=f"memory usage is {soft.memory_percent or 0:.0f}% ({soft.memory_tier})",
                so=MEMORY_EFFECTS[soft.memory_tier],
                fix=(FixStep(text=f"Stop other programs on {name}, or lower its worker.slots"),),
                subject="node",
                about=row.id,
            )
        if soft.loop_lag_ms is not None and soft.loop_lag_ms >= MAX_LAG_MS:
            yield ProblemView(
                kind="loop_lags",
                severity="warning",
                what=f"{name} is responding slowly",
                because=f"its event loop was blocked for {soft.loop_lag_ms:.0f} ms",
                so="other nodes may mark it as dead",
                fix=(FixStep(text=f"Reduce the CPU load on {name}"),),
                subject="node",
                about=row.id,
            )


def _describe_disk_shortage(soft: SoftState) -> str:
    """Describe a node's free disk space if it is too low, or return an empty string.

    Only the node knows its own threshold. The default is assumed if it runs an earlier release, or
    if it blocks all work for another reason.
    """
    blocked = dict(soft.hindered or ())
    for reason in map(BlockReason.decode, blocked.values()):
        if reason.code is BlockCode.DISK:
            return reason.detail
    use_default = soft.hindered is None or len(blocked) == len(WORK_KINDS)
    free = soft.disk_free_bytes
    return (
        f"{format_size(free, precise=True)} free"
        if use_default and free is not None and free < DEFAULT_DISK_FLOOR_BYTES
        else ""
    )
