"""Explain why each pending work item has not been claimed. Performs no I/O.

A claim must pass the state machine's `find_rejection`, and the worker's own admission and circuit
breakers, which each node reports. An item's reason is the obstacle on the node that comes closest
to claiming it. Items are considered in claim order, and each one that can start takes its slots, so
the items behind it wait for a free slot.
"""

from bisect import insort
from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass
from enum import IntEnum
from functools import cached_property
from typing import NamedTuple

from msgspec.structs import replace

from ringrift.base.format import format_size
from ringrift.cluster.circuits import scoped_circuit_name
from ringrift.cluster.pipeline.training.trainers import count_required_slots
from ringrift.cluster.state.apply_claims import (
    EXCLUSIVE_KINDS,
    Claimant,
    Rejection,
    find_rejection,
)
from ringrift.cluster.state.members import Member
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.tables import Tables
from ringrift.cluster.state.work import Item, Kind, Needs
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.health.names import member_names
from ringrift.node.health.observed import Observation
from ringrift.node.health.queue.running import RunningWork
from ringrift.wire.details import CheckResult, PlacementView, Prospect
from ringrift.wire.reports import ClaimGate
from ringrift.wire.views import WaitCountView, WaitReasonView
from ringrift.wire.work_kinds import WORK_KINDS

PREEMPTIBLE_KIND: Kind = "selfplay"
"""The kind of work whose jobs give up their slots to other kinds."""


class Obstacle(IntEnum):
    """What stops a node from claiming an item. A higher value is closer to a claim.

    The lowercase names are reason codes in the API. `NOT_TARGET` and `ITEM_NOT_READY` appear only
    in placements.
    """

    NOT_TARGET = 0
    NO_NODE = 1
    NO_GPU = 2
    NO_MEMORY = 3
    TOO_SLOW = 4
    UNREACHABLE = 5
    DRAINED = 6
    NODE_FAULT = 7
    DISK_PRESSURE = 8
    MEMORY_PRESSURE = 9
    CIRCUIT_BREAKER = 10
    FAILED_ON_NODE = 11
    RESTARTING = 12
    RETRY_DELAY = 13
    ONE_PER_NODE = 14
    ITEM_NOT_READY = 15
    NO_SLOT = 16
    PREEMPTING = 17
    UNKNOWN = 18
    STARTING = 19


class _Description(NamedTuple):
    """How to present an obstacle.

    Attributes:
        check: The placement check that it fails.
        prospect: When the node can run the item.
        text: The item's reason, if no node comes closer. `{kind}` is the kind of work.
        blocked: Whether an operator must act.
    """

    check: str
    prospect: Prospect
    text: str
    blocked: bool = False


CHECKS = ("kind", "hardware", "reachable", "active", "resources", "breaker", "rules", "slot")
_DESCRIPTIONS = {
    Obstacle.NOT_TARGET: _Description("kind", "never", "reserved for another node", True),
    Obstacle.NO_NODE: _Description("kind", "never", "no node runs {kind}", True),
    Obstacle.NO_GPU: _Description("hardware", "never", "no worker has a GPU", True),
    Obstacle.NO_MEMORY: _Description("hardware", "never", "no worker has enough memory", True),
    Obstacle.TOO_SLOW: _Description("hardware", "never", "no worker is fast enough", True),
    Obstacle.UNREACHABLE: _Description("reachable", "unknown", "workers are unreachable", True),
    Obstacle.DRAINED: _Description("active", "never", "workers are drained", True),
    Obstacle.NODE_FAULT: _Description("resources", "unknown", "worker is not claiming work", True),
    Obstacle.DISK_PRESSURE: _Description("resources", "unknown", "low disk space", True),
    Obstacle.MEMORY_PRESSURE: _Description("resources", "unknown", "memory pressure", True),
    Obstacle.CIRCUIT_BREAKER: _Description("breaker", "later", "circuit breaker is open", True),
    Obstacle.FAILED_ON_NODE: _Description("rules", "later", "must be retried on another node"),
    Obstacle.RESTARTING: _Description("reachable", "later", "worker is restarting"),
    Obstacle.RETRY_DELAY: _Description("breaker", "later", "backing off after a failed job"),
    Obstacle.ONE_PER_NODE: _Description("rules", "later", "limited to one {kind} job per node"),
    Obstacle.ITEM_NOT_READY: _Description("rules", "later", "not ready"),
    Obstacle.NO_SLOT: _Description("slot", "later", "no free slot"),
    Obstacle.PREEMPTING: _Description("slot", "later", "waiting to preempt self-play"),
    Obstacle.UNKNOWN: _Description("", "unknown", "not claimed yet"),
    Obstacle.STARTING: _Description("", "now", "about to be claimed"),
}
_PRESSURES: dict[BlockCode | None, Obstacle] = {
    BlockCode.DISK: Obstacle.DISK_PRESSURE,
    BlockCode.MEMORY: Obstacle.MEMORY_PRESSURE,
}
_REJECTIONS: dict[Rejection | None, tuple[Obstacle, str]] = {
    "unable": (Obstacle.NO_NODE, "does not run {kind}"),
    "gpu": (Obstacle.NO_GPU, "has no GPU"),
    "memory": (Obstacle.NO_MEMORY, "has less than {memory} of memory"),
    "gpu_memory": (Obstacle.NO_MEMORY, "has less than {gpu_memory} of GPU memory"),
    "slow": (Obstacle.TOO_SLOW, "is too slow to finish it within the time limit"),
    "excluded": (Obstacle.FAILED_ON_NODE, "already failed this item"),
    "same": (Obstacle.ONE_PER_NODE, "already runs {kind} for {config}"),
}
"""The rejections that depend on the node. `_explain_item` covers those that do not."""


class Verdict(NamedTuple):
    """A node's obstacle. `detail` follows the node's name, unless the node itself reported it."""

    obstacle: Obstacle
    detail: str = ""
    is_reported: bool = False


_AWAITING_TRIAL = Verdict(Obstacle.RETRY_DELAY, "a trial job must succeed first")


@dataclass(slots=True)
class _Worker:
    """A node's capacity.

    Attributes:
        faults: Each kind's obstacle, apart from a lack of slots.
        config_faults: The obstacles of single configurations, by circuit breaker name.
        trials: The names of the half-open circuit breakers.
    """

    member: Member
    claimant: Claimant
    slots: int
    free_slots: int
    can_preempt: bool
    faults: dict[Kind, Verdict]
    config_faults: dict[str, Verdict]
    trials: frozenset[str]

    def assess(self, kind: Kind) -> Verdict:
        """Return the node's obstacle for any item of a kind."""
        fault = self.faults[kind]
        if self.free_slots > 0 or fault.obstacle < Obstacle.UNKNOWN:
            return fault
        if self.can_preempt and kind != PREEMPTIBLE_KIND:
            return Verdict(Obstacle.PREEMPTING, "a self-play job will give up its slot")
        return Verdict(Obstacle.NO_SLOT, _describe_full_slots(self.slots))

    def take(self, item: Item, kind: Kind) -> None:
        """Account for an item that the node is about to claim."""
        self.free_slots -= count_required_slots(item, self.slots)
        self.claimant.record_claim(item)
        if kind in self.trials:
            self.faults[kind] = _AWAITING_TRIAL
        if (circuit := scoped_circuit_name(kind, item.config)) in self.trials:
            self.config_faults[circuit] = _AWAITING_TRIAL


_Group = tuple[Kind, str, Needs, str | None, tuple[str, ...]]
"""The properties of an item that decide which nodes may claim it."""


class QueueExplainer:
    """Explains the queue at one point in time. Do not keep it while the state changes."""

    def __init__(self, state: ClusterState, observed: Observation, running: RunningWork) -> None:
        self._state = state
        self._observed = observed
        self._running = running
        self._tables = Tables(*(getattr(state, name) for name in Tables._fields))
        self._names = member_names(state)
        self._ranked: dict[Kind, list[tuple[Obstacle, _Worker]]] = {}
        self._results: dict[_Group, tuple[WaitReasonView, _Worker | None]] = {}

    @cached_property
    def _workers(self) -> dict[str, _Worker]:
        rows = sorted(self._state.members.nodes(), key=lambda row: row.id)
        return {row.id: self._build_worker(row) for row in rows}

    @cached_property
    def _tripped_circuits(self) -> set[str]:
        workers = self._workers.values()
        return {name for worker in workers for name in (*worker.config_faults, *worker.trials)}

    def explain_pending(self) -> dict[int, WaitReasonView]:
        """Return the reason for each pending item, by ID, in claim order. Call it only once."""
        return {
            item.id: self._explain_item(item) or self._place(item)
            for item in self._state.work.pending()
        }

    def list_placements(self, item: Item) -> tuple[PlacementView, ...]:
        """Return each node's ability to run an item, or its retry if it failed, best first."""
        if item.state != "pending":
            item = replace(item, target=None, excluded=())
        verdicts = self.assess_nodes(item)
        if (reason := self._explain_item(item)) is not None:
            not_ready = Verdict(Obstacle.ITEM_NOT_READY, reason.text)
            verdicts = [(node, min(verdict, not_ready)) for node, verdict in verdicts]
        return tuple(_build_placement(node, verdict) for node, verdict in verdicts)

    def assess_nodes(self, item: Item) -> list[tuple[str, Verdict]]:
        """Return each node's ID and its obstacle for a pending item, closest to a claim first."""
        verdicts = [(node, self._assess(worker, item)) for node, worker in self._workers.items()]
        return sorted(verdicts, key=lambda entry: -entry[1].obstacle)

    def is_unschedulable(self, item: Item) -> bool:
        """Return whether waiting for a slot, a restart or a retry would not get an item claimed."""
        rows = self._state.members.nodes()  # Usually one of the first nodes settles it.
        verdicts = (self._assess(self._build_worker(row), item) for row in rows)
        return all(verdict.obstacle < Obstacle.RESTARTING for verdict in verdicts)

    def _explain_item(self, item: Item) -> WaitReasonView | None:
        """Return the reason that applies on every node, if there is one."""
        if not self._state.configs.is_active(item.config):
            detail = f"resume it with `ringrift resume {item.config}`"
            return WaitReasonView("paused", f"{item.config} is paused", detail, blocked=True)
        if item.waits_for:
            detail = "needs " + ", ".join(f"#{other}" for other in item.waits_for)
            return WaitReasonView("dependency", "waiting for other work", detail)
        return _NO_LEADER if self._observed.leader_id is None else None

    def _place(self, item: Item) -> WaitReasonView:
        """Find the item's best node, and reserve its slots if the item can start."""
        kind = item.kind
        reason, worker = self._look_up(item, kind, ())
        # Exclusions change the result only if they cover the best node.
        if worker is not None and worker.member.id in item.excluded:
            reason, worker = self._look_up(item, kind, item.excluded)
        if worker is not None and reason.code in _CLAIMABLE_CODES:
            worker.take(item, kind)
            if worker.free_slots <= 0 or kind in worker.trials:
                self._rerank(worker)
        return reason

    def _rerank(self, worker: _Worker) -> None:
        for kind, ranked in self._ranked.items():
            del ranked[next(index for index, entry in enumerate(ranked) if entry[1] is worker)]
            insort(ranked, (worker.assess(kind).obstacle, worker), key=_closest_first)

    def _look_up(
        self, item: Item, kind: Kind, excluded: tuple[str, ...]
    ) -> tuple[WaitReasonView, _Worker | None]:
        depends_on_config = (
            kind in EXCLUSIVE_KINDS
            or scoped_circuit_name(kind, item.config) in self._tripped_circuits
        )
        group = (kind, item.config if depends_on_config else "", item.needs, item.target, excluded)
        result = self._results.get(group)
        if result is not None:
            reason, worker = result
            if worker is None or reason.code not in _CLAIMABLE_CODES:
                return result  # Claims only add obstacles, so this group stays behind one.
            if not depends_on_config and worker.free_slots > 0 and kind not in worker.trials:
                return result
        result = self._results[group] = self._find_best(replace(item, excluded=excluded), kind)
        return result

    def _find_best(self, item: Item, kind: Kind) -> tuple[WaitReasonView, _Worker | None]:
        if item.target is not None:
            return self._assess_target(item, item.target)
        best = Verdict(Obstacle.NO_NODE)
        best_worker = None
        for limit, worker in self._rank_workers(kind):
            if limit <= best.obstacle:
                break
            verdict = self._assess(worker, item)
            if verdict.obstacle > best.obstacle:
                best = verdict
                best_worker = worker
        return self._build_reason(item, best, best_worker), best_worker

    def _rank_workers(self, kind: Kind) -> list[tuple[Obstacle, _Worker]]:
        """Return the nodes, each with the best result that any item of a kind could get on it."""
        if kind not in self._ranked:
            limits = [(worker.assess(kind).obstacle, worker) for worker in self._workers.values()]
            self._ranked[kind] = sorted(limits, key=_closest_first)
        return self._ranked[kind]

    def _assess_target(self, item: Item, target: str) -> tuple[WaitReasonView, _Worker | None]:
        worker = self._workers.get(target)
        verdict = Verdict(Obstacle.NO_NODE, "is no longer in the cluster")
        if worker is not None:
            verdict = self._assess(worker, item)
        if verdict.obstacle >= Obstacle.UNKNOWN:
            return self._build_reason(item, verdict, worker), worker
        detail = f"{self._names.get(target, target)}: {verdict.detail}"
        blocked = _DESCRIPTIONS[verdict.obstacle].blocked
        return WaitReasonView("reserved", "waiting for its reserved node", detail, blocked), worker

    def _assess(self, worker: _Worker, item: Item) -> Verdict:
        """Return a node's obstacle for an item."""
        if item.target not in (None, worker.member.id):
            return Verdict(Obstacle.NOT_TARGET, "is not the reserved node")
        verdict = worker.assess(item.kind)
        if fault := worker.config_faults.get(scoped_circuit_name(item.kind, item.config)):
            verdict = min(verdict, fault)
        if worker.member.boot_record is None:
            return verdict
        rejection = _REJECTIONS.get(find_rejection(self._tables, worker.claimant, item))
        if rejection is None or rejection[0] > verdict.obstacle:
            return verdict
        obstacle, template = rejection
        detail = template.format(
            kind=item.kind,
            config=item.config,
            memory=format_size(item.needs.memory_bytes, precise=True),
            gpu_memory=format_size(item.needs.gpu_memory_bytes or 0, precise=True),
        )
        return Verdict(obstacle, detail)

    def _build_reason(self, item: Item, best: Verdict, worker: _Worker | None) -> WaitReasonView:
        description = _DESCRIPTIONS[best.obstacle]
        code = best.obstacle.name.lower()
        text = description.text.format(kind=item.kind)
        if worker is None:
            detail = f"start a node whose worker.kinds includes {item.kind}"
        elif best.obstacle == Obstacle.NO_SLOT and item.needs.gpu:
            code = "gpu_busy"
            text = "GPU nodes are busy"
            detail = "it requires a GPU"
        elif best.obstacle == Obstacle.NO_SLOT:
            detail = _describe_full_slots(self._usable_slots[item.kind])
        elif best.obstacle == Obstacle.STARTING:
            detail = f"{self._names[worker.member.id]} has a free slot"
        else:
            detail = f"{self._names[worker.member.id]}: {best.detail}"
        return WaitReasonView(code, text, detail, description.blocked)

    @cached_property
    def _usable_slots(self) -> Counter[Kind]:
        slots = Counter[Kind]()
        for worker in self._workers.values():
            for kind, fault in worker.faults.items():
                slots[kind] += worker.slots if fault.obstacle >= Obstacle.UNKNOWN else 0
        return slots

    def _build_worker(self, row: Member) -> _Worker:
        slots = 0 if row.boot_record is None else row.boot_record.abilities.slots
        claimant = Claimant(row, WORK_KINDS)
        selfplay = self._running.count_selfplay(row.id)
        used = selfplay
        for item in self._running.others_by_node.get(row.id, ()):
            claimant.record_claim(item)
            used += count_required_slots(item, slots)
        received = self._observed.get_report(row.id)
        gates = self._read_gossiped_gates(row) if received is None else received.report.gates
        return _Worker(
            member=row,
            claimant=claimant,
            slots=slots,
            free_slots=slots - used,
            can_preempt=selfplay > 0,
            faults={
                kind: self._find_fault(row, kind, gates.get(kind), has_report=received is not None)
                for kind in WORK_KINDS
            },
            config_faults={
                name: _describe_open_circuit(gate)
                for name, gate in gates.items()
                if gate.circuit and name not in WORK_KINDS
            },
            trials=frozenset(name for name, gate in gates.items() if gate.trial),
        )

    def _read_gossiped_gates(self, row: Member) -> dict[str, ClaimGate]:
        """Return what gossip carries, which does not include circuit breakers."""
        hindered = self._observed.get_soft_state(row.id).hindered or ()
        return {kind: ClaimGate(admission=reason) for kind, reason in hindered}

    def _find_fault(
        self, row: Member, kind: Kind, gate: ClaimGate | None, *, has_report: bool
    ) -> Verdict:
        """Return why a node would not claim a kind of work even with a free slot."""
        if row.boot_record is None:
            return Verdict(Obstacle.NO_NODE, "has never started")
        if kind not in row.boot_record.abilities.kinds:
            return Verdict(Obstacle.NO_NODE, f"does not run {kind}")
        if self._observed.is_alive(row.id) is False:
            return Verdict(Obstacle.UNREACHABLE, "is unreachable")
        if row.is_quarantined:
            return Verdict(Obstacle.NODE_FAULT, "is quarantined")
        if not row.is_schedulable:
            return Verdict(Obstacle.DRAINED, f"is {self._state.node_mode(row.id)}")
        if row.id in self._observed.restarting:
            return Verdict(Obstacle.RESTARTING, "is restarting")
        if gate is not None and gate.admission:
            blocker = BlockReason.decode(gate.admission)
            if blocker.code in _PRESSURES:
                return Verdict(_PRESSURES[blocker.code], gate.admission, is_reported=True)
            if blocker.code == BlockCode.SELF_TEST:
                return Verdict(Obstacle.RESTARTING, "is testing its GPUs")
            if blocker.code != BlockCode.DRAINING:  # The state shows that the drain has ended.
                return Verdict(Obstacle.NODE_FAULT, gate.admission, is_reported=True)
        if gate is not None and gate.circuit:
            return _describe_open_circuit(gate)
        if not has_report:
            return Verdict(Obstacle.UNKNOWN, "has a free slot but has not reported its status")
        return Verdict(Obstacle.STARTING)


_NO_LEADER = WaitReasonView(
    "no_leader", "no leader", "claims need a majority of voters", blocked=True
)
_CLAIMABLE_CODES = frozenset(each.name.lower() for each in (Obstacle.UNKNOWN, Obstacle.STARTING))


def count_reasons(reasons: Iterable[WaitReasonView]) -> tuple[WaitCountView, ...]:
    """Count the items that share each reason, most frequent first."""
    counts = Counter((reason.code, reason.text, reason.blocked) for reason in reasons)
    return tuple(
        WaitCountView(WaitReasonView(code, text, blocked=blocked), count)
        for (code, text, blocked), count in counts.most_common()
    )


def _describe_open_circuit(gate: ClaimGate) -> Verdict:
    obstacle = Obstacle.CIRCUIT_BREAKER if gate.failing else Obstacle.RETRY_DELAY
    return Verdict(obstacle, gate.circuit, is_reported=True)


def _closest_first(entry: tuple[Obstacle, _Worker]) -> int:
    return -entry[0]


def _describe_full_slots(slots: int) -> str:
    return "the only slot is in use" if slots == 1 else f"all {slots} slots are in use"


def _build_placement(node: str, verdict: Verdict) -> PlacementView:
    description = _DESCRIPTIONS[verdict.obstacle]
    position = CHECKS.index(description.check) if description.check else len(CHECKS)
    checks: dict[str, CheckResult] = {
        check: "pass" if index < position else "skipped" for index, check in enumerate(CHECKS)
    }
    if description.check:
        checks[description.check] = "wait" if description.prospect == "later" else "fail"
    return PlacementView(node, checks, verdict.detail, description.prospect)
