"""Finds what is wrong in the cluster now, each cause once, with what mends it. Pure.

Every node finds the same, by the replicated state and by gossip. What follows from a cause is told
with it: without a quorum nothing else is reported, because most of it would be a consequence.
"""

import math
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from collections.abc import Set as AbstractSet
from itertools import islice

from msgspec.structs import replace

from ringrift.node.health.loop_failures import (
    find_stranded_files,
    leaderless_problems,
    loop_problems,
)
from ringrift.node.health.names import member_names
from ringrift.node.health.observed import Observation
from ringrift.node.health.quorum import (
    consensus_problem,
    has_quorum,
    signer_problems,
    unreachable_node,
)
from ringrift.node.health.readiness import DUPLICATE_NODE, readiness
from ringrift.node.health.stalls import (
    KINDS,
    configs_expecting_games,
    find_stalls,
    merge_stalls,
    missing_nodes,
    newest_shard_hash,
)
from ringrift.node.pipeline.expiry import TimeoutTracker
from ringrift.node.state.state import ClusterState
from ringrift.wire.peer import SoftState
from ringrift.wire.views import FixStep, ProblemView

SCAN_INTERVAL_S = 1.0
"""A look goes through all work that the state remembers: ten milliseconds of the event loop."""
REPORT_AFTER_S: dict[str, float] = {
    "no_leader": 5.0,
    "loop_fails": 15.0,
    "files_unavailable": 15.0,
    "loop_lags": 60.0,
    "nobody_can": 60.0,
    "work_waits": 60.0,
    "work_late": 180.0,
}
"""How long some kinds must last before they are told: most end by themselves within that."""
ESCALATE_AFTER_S: dict[str, float] = {
    "loop_lags": 600.0,
    "loop_fails": 1800.0,
    "no_signer": 1800.0,
    "nobody_can": 1800.0,
    "work_failed": 1800.0,
}
"""When a warning becomes a problem. It may have passed by itself, or be meant, as a drain is."""
CLEAR_AFTER_S: dict[str, float] = {"disk_full": 60.0, "loop_lags": 60.0, "single_signer": 3.0}
"""For how long what is measured at a limit must be well before it is over."""
ROOT_CAUSE_KINDS = ("node_away", "disk_full", "memory_short")
"""Kinds of trouble with a machine that may keep work from being done, the worst first."""
MERGED_INTO = {
    "node_flaps": ("node_away",),
    "disk_full": ("node_away",),
    "loop_lags": ("node_away", "memory_short"),
}
"""With which trouble of the same machine another is told."""
DEFAULT_DISK_FLOOR_BYTES = 2_000_000_000
"""Free disk space below which nodes take no work, unless their profiles say otherwise."""
MAX_LAG_MS = 200.0
"""Who answers so late, in more than a hundredth of cases, may be taken for dead."""
FLAP_COUNT, FLAP_WINDOW_S = 3, 3600.0
"""So often within so long is a machine away that comes and goes."""
PARTITION_WINDOW_S = 60.0
"""Who loses sight of the others loses them one by one, within so long."""
REJECTION_KINDS = (DUPLICATE_NODE, "node_rejected")
"""Kinds of problem in which the cluster refuses this node's connections."""
CONSENSUS_KINDS = ("quorum_lost", "no_leader", *REJECTION_KINDS)
"""Kinds of problems that hide all others: these are neither over nor known to last."""


class ProblemTracker:
    """Remembers since when each problem lasts.

    `lasting` is each by itself, as events tell it: also what is hidden while nobody decides.
    """

    def __init__(self) -> None:
        self.active: tuple[ProblemView, ...] = ()
        self._since, self._quiet = (
            TimeoutTracker[tuple[str, str]](),
            TimeoutTracker[tuple[str, str]](),
        )
        self._undecided = TimeoutTracker[tuple[str, str]]()
        self._cut_off = False
        self._told: tuple[ProblemView, ...] = ()
        self._hidden = frozenset[tuple[str, str]]()
        self._looked_at = -SCAN_INTERVAL_S
        self._seen: tuple[frozenset[str], bool] = frozenset(), False
        self._away = frozenset[str]()
        self._went = defaultdict[str, list[float]](list)
        self._lingers: dict[tuple[str, str], tuple[ProblemView, float]] = {}

    def update(
        self, state: ClusterState, observed: Observation, now: float
    ) -> tuple[ProblemView, ...]:
        """What is wrong at `now`, by a clock that never goes back; the gravest and oldest first."""
        standings = observed.standings.items()
        dead = frozenset(node for node, standing in standings if standing.status == "dead")
        seen = dead | observed.unreachable, observed.leader_id is None
        if seen != self._seen or now - self._looked_at >= SCAN_INTERVAL_S:
            self._told = self._look(state, observed, now)
            self._looked_at, self._seen = now, seen
        return self._told

    def _look(
        self, state: ClusterState, observed: Observation, now: float
    ) -> tuple[ProblemView, ...]:
        if self._cut_off:
            for clocks in (self._since, self._quiet):  # much waits for a leader only
                _stand_still(clocks, now - self._looked_at, self._hidden)
        self._cut_off = _is_cut_off(state, observed)
        if self._cut_off:
            found = _cut_off_problems(state, observed)
            if any(each.kind == "quorum_lost" for each in found):
                self._count(observed, now, decided=False)
            told = _lasting(found, self._undecided, now)
            passed_s = now - self._looked_at
            self.active = (*told, *(_longer(it, passed_s) for it in self._not_over(told)))
            # An election takes a moment, in which what was told last is not over.
            return told or self._told
        self._count(observed, now, decided=True)
        self._undecided.clear()
        plays = configs_expecting_games(state, observed)
        if plays:
            self._quiet.overdue(plays, now)
        else:  # a match or a moment without memory does not bring games
            _stand_still(self._quiet, now - self._looked_at)
        quiet_s = {
            config: now - since
            for (config, newest), since in self._quiet.items()
            if newest == newest_shard_hash(state, config)
        }
        found = [*find_problems(state, observed, quiet_s), *self._coming_and_going(state)]
        self.active = _lasting(self._with_lingering(found, now), self._since, now)
        self._hidden = frozenset((each.kind, each.what) for each in self.active)
        return _gravest_first(merge_by_cause(state, self.active))

    def _not_over(self, told: tuple[ProblemView, ...]) -> list[ProblemView]:
        """What was wrong before nobody decided, which lasts on for all that is known."""
        current = {(each.kind, each.what) for each in told}
        return [
            each
            for each in self.active
            if not told
            or (each.kind not in CONSENSUS_KINDS and (each.kind, each.what) not in current)
        ]

    def _with_lingering(self, found: list[ProblemView], now: float) -> Iterator[ProblemView]:
        """All that is found, and what was found a moment ago at a limit."""
        for each in found:
            if each.kind in CLEAR_AFTER_S:
                self._lingers[each.kind, each.what] = each, now
        yield from found
        known = {(each.kind, each.what) for each in found}
        missed = {each.about for each in found if each.kind == "node_away"}
        # What replaces it is not told yet.
        stuck = {each.what for each in found if each.kind == "nobody_can"}
        stuck -= {what for kind, what in self._hidden if kind == "nobody_can"}
        yield from (it for it in self.active if it.kind == "no_games" and it.what in stuck)
        for key, (each, at) in list(self._lingers.items()):
            if each.kind == "disk_full" and each.about in missed:  # it has not made room
                self._lingers[key] = each, at = each, now
            if now - at >= CLEAR_AFTER_S[each.kind]:
                del self._lingers[key]
            elif key not in known and key in self._hidden:
                yield each

    def _count(self, observed: Observation, now: float, *, decided: bool) -> None:
        """Note which machines went away. Where the quorum goes with them, it may be this one that
        was cut off."""
        away = frozenset(node for node in observed.standings if observed.is_alive(node) is False)
        for node in away - self._away if decided else ():
            self._went[node].append(now)
        for node, went in self._went.items():
            since = FLAP_WINDOW_S if decided else PARTITION_WINDOW_S
            self._went[node] = [at for at in went if (now - at < since) is decided]
        self._away = away

    def _coming_and_going(self, state: ClusterState) -> Iterator[ProblemView]:
        """Machines that went away again and again; those that may vanish are not missed."""
        called = member_names(state)
        for row in state.members.nodes():
            went = self._went[row.id]
            if len(went) >= FLAP_COUNT and row.life is not None and not row.expires:
                yield ProblemView(
                    kind="node_flaps",
                    severity="warning",
                    what=f"{called[row.id]} is flapping",
                    because=f"it was unreachable {len(went)} times within an hour",
                    so="its work is repeatedly requeued",
                    fix=(
                        FixStep(
                            text="Check its network, and drain it until it is stable",
                            command=("drain", called[row.id]),
                        ),
                    ),
                    subject="node",
                    about=row.id,
                )


def _stand_still(
    clocks: TimeoutTracker[tuple[str, str]],
    passed_s: float,
    told: AbstractSet[tuple[str, str]] = frozenset(),
) -> None:
    """Have time not count for what was not `told` yet."""
    for key in clocks.keys() - told:
        clocks[key] += passed_s


def _lasting(
    found: Iterable[ProblemView], clocks: TimeoutTracker[tuple[str, str]], now: float
) -> tuple[ProblemView, ...]:
    """What has been wrong for long enough to be told."""
    known = {(each.kind, each.what): each for each in found}
    patience = {key: REPORT_AFTER_S.get(each.kind, 0.0) for key, each in known.items()}
    return tuple(_aged(known[key], now - clocks[key]) for key in clocks.overdue(patience, now))


def _longer(problem: ProblemView, passed_s: float) -> ProblemView:
    return replace(problem, since_s=(problem.since_s or 0.0) + passed_s)


def _gravest_first(told: Iterable[ProblemView]) -> tuple[ProblemView, ...]:
    """In the order in which to see to them: of alike ones the oldest first."""
    return tuple(
        sorted(
            told,
            key=lambda p: (p.severity != "problem", p.kind == "single_signer", -(p.since_s or 0.0)),
        )
    )


def _aged(problem: ProblemView, seen_s: float) -> ProblemView:
    since_s = max(problem.since_s or 0.0, seen_s)
    grave = since_s >= ESCALATE_AFTER_S.get(problem.kind, math.inf)
    return replace(problem, since_s=since_s, severity="problem" if grave else problem.severity)


def find_problems(
    state: ClusterState, observed: Observation, quiet_s: Mapping[str, float]
) -> Iterator[ProblemView]:
    """Yield every current problem, however brief. See `stalls` for `quiet_s`."""
    if _is_cut_off(state, observed):
        yield from _cut_off_problems(state, observed)
        return
    if not state.voters:  # The state has not arrived yet.
        return
    names = member_names(state)
    unreachable = missing_nodes(state, observed)
    for row in unreachable:
        yield unreachable_node(state, observed, row, names)
    if not unreachable:
        yield from find_stranded_files(state, observed, names)
    yield from _machines(state, observed, names)
    explained = set[tuple[str, str]]()
    for found in (*find_stalls(state, observed, quiet_s), *signer_problems(state, observed, names)):
        if found.kind == "work_failed":
            nodes = state.work.rows[int(found.about)].excluded
            explained.update((node, "worker") for node in nodes)
        elif found.kind == "no_signer":
            explained.update((node, "credentials") for node in names if node != observed.me)
        yield found
    yield from loop_problems(state, observed, names, explained)


def _is_cut_off(state: ClusterState, observed: Observation) -> bool:
    return readiness(state, observed) == "duplicate" or not has_quorum(state, observed)


def _cut_off_problems(state: ClusterState, observed: Observation) -> list[ProblemView]:
    """Return what a node can report while its view of the cluster may be out of date."""
    local = list(leaderless_problems(observed, member_names(state).get(observed.me, observed.me)))
    # Voters that reject this node only appear to be down.
    if rejected := [each for each in local if each.kind in REJECTION_KINDS]:
        return rejected
    consensus = consensus_problem(state, observed)
    return local if consensus is None else [consensus, *local]


def merge_by_cause(state: ClusterState, found: Iterable[ProblemView]) -> list[ProblemView]:
    """Tell what has one cause as one problem: with the trouble of a machine what is wrong with it
    besides, and what work is not done because of it.

    Where an action would mend that, because something drains, it is told by itself, too.
    """
    found = list(merge_stalls(state, found))
    causes = {(each.kind, each.about) for each in found if each.kind in ROOT_CAUSE_KINDS}
    follows, told = defaultdict[tuple[str, str], list[ProblemView]](list), list[ProblemView]()
    for each in found:
        heads = set(_heads(state, each, causes))
        for head in heads:
            follows[head].append(each)
        if not heads or each.remedy is not None:
            told.append(each)
    return [
        _with(each, follows[each.kind, each.about]) if (each.kind, each.about) in follows else each
        for each in told
    ]


def _heads(
    state: ClusterState, problem: ProblemView, causes: AbstractSet[tuple[str, str]]
) -> Iterator[tuple[str, str]]:
    """The troubles of machines with which a problem is told, if any."""
    worse = ((kind, problem.about) for kind in MERGED_INTO.get(problem.kind, ()))
    yield from islice((cause for cause in worse if cause in causes), 1)
    if problem.subject != "work" or problem.kind not in ("nobody_can", "work_late"):
        return
    item = state.work.rows[int(problem.about)]
    for row in state.members.nodes():
        if item.claim is not None:
            would = row.id == item.claim.node
        else:  # one that drains takes nothing, whatever else is wrong, unless it is gone
            there = row.is_schedulable or ("node_away", row.id) in causes
            would = there and row.life and state.claim_rejection(row.id, item) in (None, "same")
        if would:
            its = ((kind, row.id) for kind in ROOT_CAUSE_KINDS)
            yield from islice((cause for cause in its if cause in causes), 1)


def _with(problem: ProblemView, follows: list[ProblemView]) -> ProblemView:
    grave = any(each.severity == "problem" for each in follows)
    return replace(
        problem,
        severity="problem" if grave else problem.severity,
        so="; ".join([problem.so, *(f"{each.what}: {each.because}" for each in follows)]),
    )


def _machines(
    state: ClusterState, observed: Observation, called: Mapping[str, str]
) -> Iterator[ProblemView]:
    """Machines that take no work, or not all of it, for want of memory or disk space."""
    for row in state.members.nodes():
        soft, name = observed.get_soft_state(row.id), called[row.id]
        if observed.is_alive(row.id) is False:
            continue
        full = _full(soft)
        if full:
            yield ProblemView(
                kind="disk_full",
                severity="problem",
                what=f"the disk of {name} is full",
                because=full,
                so="it takes no work",
                fix=(FixStep(text=f"Free disk space on {name}"),),
                subject="node",
                about=row.id,
            )
        if soft.memory_tier in ("WARNING", "CRITICAL", "EMERGENCY"):
            grave = soft.memory_tier != "WARNING"
            yield ProblemView(
                kind="memory_short",
                severity="problem" if grave else "warning",
                what=f"{name} runs out of memory",
                because=f"{soft.memory_percent or 0:.0f} % are in use: {soft.memory_tier}",
                so="it takes no work" if grave else "it plays no new games",
                fix=(FixStep(text=f"Stop other programs on {name}, or lower its worker.slots"),),
                subject="node",
                about=row.id,
            )
        if soft.loop_lag_ms is not None and soft.loop_lag_ms >= MAX_LAG_MS:
            yield ProblemView(
                kind="loop_lags",
                severity="warning",
                what=f"{name} answers late",
                because=f"its event loop stood still for {soft.loop_lag_ms:.0f} ms",
                so="others may take it for dead",
                fix=(FixStep(text=f"Reduce the CPU load on {name}"),),
                subject="node",
                about=row.id,
            )


def _full(soft: SoftState) -> str:
    """How little room a machine has on its disk, if it is too little.

    Only the machine knows what it needs. One that takes no work for another reason, or is of an
    earlier version, does not say it.
    """
    said = dict(soft.hindered or ())
    for why in said.values():
        if why.startswith("disk: "):
            return why.removeprefix("disk: ")
    silent = soft.hindered is None or len(said) == len(KINDS)
    free = soft.disk_free_bytes
    return (
        f"{free / 1e9:.1f} GB free"
        if silent and free is not None and free < DEFAULT_DISK_FLOOR_BYTES
        else ""
    )
