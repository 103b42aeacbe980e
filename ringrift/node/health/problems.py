"""Run the detectors, time their problems and group them by root cause. Performs no I/O.

Problems are derived from replicated state, gossip and node reports, so all nodes report the same
ones. A loss of quorum hides other cluster problems, because most would be consequences of it.
"""

import pkgutil
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from collections.abc import Set as AbstractSet
from importlib import import_module
from itertools import islice

from msgspec.structs import replace

from ringrift.cluster.pipeline.cluster.expiry import TimeoutTracker
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item
from ringrift.node.health import detectors
from ringrift.node.health.detectors.reported import detect_without_leader
from ringrift.node.health.detectors.stalls import (
    find_configs_expecting_games,
    is_queued_behind_selfplay,
    newest_shard_hash,
)
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.waiting import Obstacle
from ringrift.node.health.quorum import diagnose_consensus, has_quorum
from ringrift.node.health.readiness import readiness
from ringrift.node.health.scan import Scan
from ringrift.node.health.stalled import merge_stalls
from ringrift.wire.problems import kinds
from ringrift.wire.problems.kinds import get_kind
from ringrift.wire.problems.model import ProblemId, identify
from ringrift.wire.views import ProblemView

SCAN_INTERVAL_S = 1.0
"""Time between scans. A scan visits every work item and blocks the event loop for about 10 ms."""
FLAP_WINDOW_S = 3600.0
"""Time for which an outage counts towards flapping."""
PARTITION_WINDOW_S = 60.0
"""Time over which a partitioned node sees its peers fail one after another."""
DETECTORS: list[Callable[[Scan], Iterable[ProblemView]]] = [
    import_module(f"{detectors.__name__}.{module.name}").detect
    for module in pkgutil.iter_modules(detectors.__path__)
]
_WORK_BLOCKERS = [kind.code for kind in kinds.KINDS.values() if kind.blocks_work]

_Timers = TimeoutTracker[tuple[str, str]]


class ProblemTracker:
    """The current problems and their durations.

    Attributes:
        active: The problems before merging, used for events. Includes those that are hidden while
            there is no leader.
    """

    def __init__(self) -> None:
        self.active: tuple[ProblemView, ...] = ()
        self._problem_timers = _Timers()
        self._no_games_timers = _Timers()
        self._leaderless_timers = _Timers()
        self._cut_off = False
        self._reported: tuple[ProblemView, ...] = ()
        self._reported_keys = frozenset[ProblemId]()
        self._scanned_at = -SCAN_INTERVAL_S
        self._last_inputs: tuple[frozenset[str], bool] = frozenset(), False
        self._down = frozenset[str]()
        self._outage_times = defaultdict[str, list[float]](list)
        self._pending_clear: dict[ProblemId, tuple[ProblemView, float]] = {}

    def update(
        self, state: ClusterState, observed: Observation, now: float
    ) -> tuple[ProblemView, ...]:
        """Return the problems at monotonic time `now`, most severe and oldest first."""
        standings = observed.standings.items()
        dead = frozenset(node for node, standing in standings if standing.status == "dead")
        inputs = dead | observed.unreachable, observed.leader_id is None
        if inputs != self._last_inputs or now - self._scanned_at >= SCAN_INTERVAL_S:
            self._reported = self._scan(state, observed, now)
            self._scanned_at = now
            self._last_inputs = inputs
        return self._reported

    def _scan(
        self, state: ClusterState, observed: Observation, now: float
    ) -> tuple[ProblemView, ...]:
        if self._cut_off:
            # Time without a leader does not count.
            for timers in (self._problem_timers, self._no_games_timers):
                _pause_timers(timers, now - self._scanned_at, self._reported_keys)
        self._cut_off = _is_cut_off(state, observed)
        if self._cut_off:
            found = _find_cut_off_problems(Scan(state, observed))
            if any(each.kind == kinds.QUORUM_LOST.code for each in found):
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
        quiet_s = self._measure_quiet_s(state, observed, now)
        outages = {node: len(times) for node, times in self._outage_times.items()}
        scan = Scan(state, observed, quiet_s, outages)
        found = self._delay_clearing(list(find_problems(scan)), now)
        self.active = _select_persistent(found, self._problem_timers, now)
        self._reported_keys = frozenset(map(identify, self.active))
        return _sort_by_urgency(merge_by_cause(scan, self.active))

    def _measure_quiet_s(
        self, state: ClusterState, observed: Observation, now: float
    ) -> dict[str, float]:
        """Return each configuration's time without games in which a slot was available to it."""
        timers = self._no_games_timers
        expecting = find_configs_expecting_games(state, observed)
        running = {key for key in expecting if not is_queued_behind_selfplay(state, key[0])}
        # Pause rather than reset: other work or low memory does not end a stall.
        _pause_timers(timers, now - self._scanned_at, running)
        if expecting:
            timers.overdue(expecting, now)
        return {
            config: now - since
            for (config, newest), since in timers.items()
            if newest == newest_shard_hash(state, config)
        }

    def _carry_over(self, reported: tuple[ProblemView, ...]) -> list[ProblemView]:
        """Return the problems from before the leader was lost, which are assumed to persist."""
        current = set(map(identify, reported))
        return [
            each
            for each in self.active
            if not reported or not (get_kind(each.kind).hides_others or identify(each) in current)
        ]

    def _delay_clearing(self, found: list[ProblemView], now: float) -> Iterator[ProblemView]:
        """Yield the detected problems, then resolved ones that are not yet due to be cleared."""
        for each in found:
            if get_kind(each.kind).clear_after_s:
                self._pending_clear[identify(each)] = each, now
        yield from found
        known = set(map(identify, found))
        # Keep `no_games` until the `nobody_can` problem that replaces it is reported.
        unreported = known - self._reported_keys
        for each in self.active:
            if each.kind == kinds.NO_GAMES.code and (kinds.NOBODY_CAN.code, each.key) in unreported:
                yield each
        for key, (each, seen_at) in list(self._pending_clear.items()):
            if each.kind == kinds.DISK_FULL.code and (kinds.NODE_AWAY.code, each.about) in known:
                self._pending_clear[key] = each, now  # Assume that the disk stays full.
            elif now - seen_at >= get_kind(each.kind).clear_after_s:
                del self._pending_clear[key]
                continue
            if key not in known and key in self._reported_keys:
                yield each

    def _record_outages(self, observed: Observation, now: float, *, quorum_held: bool) -> None:
        """Record the nodes that became unreachable without announcing their shutdown.

        If the quorum is lost, discard recent outages, because this node may be the partitioned one.
        """
        down = frozenset(node for node in observed.standings if observed.is_alive(node) is False)
        for node in down - self._down - observed.stopped if quorum_held else ():
            self._outage_times[node].append(now)
        for node, outages in self._outage_times.items():
            window_s = FLAP_WINDOW_S if quorum_held else PARTITION_WINDOW_S
            self._outage_times[node] = [
                at for at in outages if (now - at < window_s) is quorum_held
            ]
        self._down = down


def _pause_timers(timers: _Timers, elapsed_s: float, running: AbstractSet[tuple[str, str]]) -> None:
    """Exclude `elapsed_s` from all timers except those in `running`."""
    for key in timers.keys() - running:
        timers[key] += elapsed_s


def _select_persistent(
    found: Iterable[ProblemView], timers: _Timers, now: float
) -> tuple[ProblemView, ...]:
    """Return the problems that have lasted long enough to be reported."""
    known = {identify(each): each for each in found}
    delays = {key: get_kind(each.kind).report_after_s for key, each in known.items()}
    return tuple(
        _age_and_escalate(known[key], now - timers[key]) for key in timers.overdue(delays, now)
    )


def _add_age(problem: ProblemView, elapsed_s: float) -> ProblemView:
    return replace(problem, since_s=(problem.since_s or 0.0) + elapsed_s)


def _sort_by_urgency(reported: Iterable[ProblemView]) -> tuple[ProblemView, ...]:
    """Sort problems by severity, then oldest first. The standing signer warning comes last."""

    def rank(problem: ProblemView) -> tuple[bool, bool, float]:
        is_standing = problem.kind == kinds.SINGLE_SIGNER.code
        return problem.severity != "problem", is_standing, -(problem.since_s or 0.0)

    return tuple(sorted(reported, key=rank))


def _age_and_escalate(problem: ProblemView, seen_s: float) -> ProblemView:
    since_s = max(problem.since_s or 0.0, seen_s)
    is_severe = since_s >= get_kind(problem.kind).escalate_after_s
    return replace(problem, since_s=since_s, severity="problem" if is_severe else problem.severity)


def find_problems(scan: Scan) -> Iterator[ProblemView]:
    """Yield every current problem, however brief."""
    if _is_cut_off(scan.state, scan.observed):
        yield from _find_cut_off_problems(scan)
    elif scan.state.voters:  # Otherwise, this node has not received the cluster state yet.
        for detect in DETECTORS:
            yield from detect(scan)


def _is_cut_off(state: ClusterState, observed: Observation) -> bool:
    return readiness(state, observed) == "duplicate" or not has_quorum(state, observed)


def _find_cut_off_problems(scan: Scan) -> list[ProblemView]:
    """Return the problems that a node can report while its view of the cluster may be stale."""
    local = list(detect_without_leader(scan))
    # Voters that reject this node only appear to be down.
    if rejected := [each for each in local if get_kind(each.kind).hides_others]:
        return rejected
    consensus = diagnose_consensus(scan.state, scan.observed)
    return local if consensus is None else [consensus, *local]


def merge_by_cause(scan: Scan, found: Iterable[ProblemView]) -> list[ProblemView]:
    """Merge secondary problems and blocked work into the node problem that causes them.

    A problem with its own remedy, such as undraining a node, is also reported separately.
    """
    found = list(merge_stalls(scan.state, found))
    present = set(map(identify, found))
    effects = defaultdict[ProblemId, list[ProblemView]](list)
    reported: list[ProblemView] = []
    for each in found:
        roots = set(_find_root_causes(scan, each, present))
        for root in roots:
            effects[root].append(each)
        if not roots or each.remedy is not None:
            reported.append(each)
    return [
        _merge_effects(each, effects[identify(each)]) if identify(each) in effects else each
        for each in reported
    ]


def _find_root_causes(
    scan: Scan, problem: ProblemView, present: AbstractSet[ProblemId]
) -> Iterator[ProblemId]:
    """Yield the most severe problem of each node that explains `problem`."""
    nodes = [problem.about]
    codes = [kind.code for kind in get_kind(problem.kind).root_causes]
    if problem.subject == "work" and problem.kind in (kinds.NOBODY_CAN.code, kinds.WORK_LATE.code):
        nodes = _list_blocked_nodes(scan, scan.state.work.rows[int(problem.about)])
        codes = _WORK_BLOCKERS
    for node in nodes:
        yield from islice(((code, node) for code in codes if (code, node) in present), 1)


def _list_blocked_nodes(scan: Scan, item: Item) -> list[str]:
    """Return the nodes that hold an item, or would claim it if they were healthy."""
    if item.claim is not None:
        return [item.claim.node]
    return [
        node
        for node, verdict in scan.queue.assess_nodes(item)
        if verdict.obstacle >= Obstacle.UNREACHABLE and verdict.obstacle != Obstacle.DRAINED
    ]


def _merge_effects(problem: ProblemView, effects: list[ProblemView]) -> ProblemView:
    is_severe = any(each.severity == "problem" for each in effects)
    return replace(
        problem,
        severity="problem" if is_severe else problem.severity,
        so="; ".join([problem.so, *(f"{each.what}: {each.because}" for each in effects)]),
    )
