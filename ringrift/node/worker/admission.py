"""Pure functions that decide which work this node may claim and its number of job slots."""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass

from ringrift.base.format import format_size
from ringrift.cluster.state.shards import MAX_SHARD_COST_MS
from ringrift.cluster.state.work import Kind
from ringrift.node.data.disk_budget import SELFPLAY_FLOOR_FACTOR
from ringrift.node.health.codes import BlockCode, BlockReason
from ringrift.node.health.resilience import TIERS, Tier
from ringrift.node.worker.kinds import HANDLERS
from ringrift.wire.views import CircuitState


@dataclass(slots=True)
class Slots:
    """A node's compute capacity: `total` slots with `threads` threads each."""

    total: int
    threads: int
    busy: int = 0

    @property
    def free(self) -> int:
        """The number of unreserved slots. It is negative while preempted jobs are exiting."""
        return self.total - self.busy


JOB_MEMORY_BYTES = 1_000_000_000
"""The approximate memory use of one job process."""


def plan_slots(cores: int, requested: int, threads: int, memory_bytes: int) -> Slots:
    """Divide `cores` into at least one slot, without exceeding one thread per core.

    If `requested` is 0, create as many slots as the cores and memory allow.
    """
    threads = min(threads, cores)
    max_slots = max(1, cores // threads)
    requested = requested or max(1, memory_bytes // JOB_MEMORY_BYTES)
    return Slots(total=min(requested, max_slots), threads=threads)


def compute_cost_ms(cpu_s: float, gpu_s: float, slots: Slots, gpus: int) -> int:
    """Return the slot time that work took on the device of which it used the larger fraction."""
    seconds = max(cpu_s / slots.threads, gpu_s * slots.total / max(1, gpus))
    return round(min(MAX_SHARD_COST_MS, max(0.0, 1000 * seconds)))


@dataclass(frozen=True, slots=True)
class Admission:
    """The work that this node currently accepts.

    Attributes:
        kinds: The kinds that may be claimed.
        reason: The encoded `BlockReason` for the other kinds, or empty if none is blocked.
        draining: Whether running jobs must also stop now.
    """

    kinds: tuple[Kind, ...]
    reason: str = ""
    draining: bool = False


def decide_admission(
    kinds: tuple[Kind, ...],
    *,
    active: bool,
    stop_jobs: bool,
    tier: Tier | None,
    disk_free_bytes: int | None,
    disk_floor_bytes: int,
    quarantine: str = "",
    disk_use: str = "",
) -> Admission:
    """Decide which kinds of work may be claimed. Missing measurements block nothing.

    Args:
        kinds: The kinds that this node is configured to run.
        active: False while the node is draining.
        stop_jobs: Whether the drain deadline has passed.
        tier: Memory pressure. WARNING blocks preemptible work and CRITICAL blocks all work.
            Running jobs continue until EMERGENCY, when `MemoryShedder` stops them one by one.
        disk_free_bytes: The free disk space.
        disk_floor_bytes: The free disk space required to claim work. Self-play needs a tenth more.
        quarantine: The problem with this node's replica of the state, if any.
        disk_use: What takes the most space on the disk, if that is known.
    """
    if quarantine:
        return Admission((), BlockReason(BlockCode.QUARANTINE, quarantine).encode())
    if not active:
        return Admission((), BlockReason(BlockCode.DRAINING).encode(), draining=stop_jobs)
    if reason := _describe_disk_shortage(disk_free_bytes, disk_floor_bytes, disk_use):
        return Admission((), reason)
    selfplay_bytes = round(SELFPLAY_FLOOR_FACTOR * disk_floor_bytes)
    if reason := _describe_disk_shortage(disk_free_bytes, selfplay_bytes, disk_use):
        kinds = tuple(kind for kind in kinds if kind != "selfplay")
    if tier is None or TIERS.index(tier) < TIERS.index("WARNING"):
        return Admission(kinds, reason)
    reason = BlockReason(BlockCode.MEMORY, tier).encode()
    if TIERS.index(tier) >= TIERS.index("CRITICAL"):
        return Admission((), reason)
    return Admission(tuple(kind for kind in kinds if not HANDLERS[kind].preemptible), reason)


def _describe_disk_shortage(free_bytes: int | None, needed_bytes: int, use: str) -> str:
    """Return the encoded `BlockReason` if the free space is too small, or an empty string."""
    if free_bytes is None or free_bytes >= needed_bytes:
        return ""
    free = format_size(free_bytes, precise=True)
    needed = format_size(needed_bytes, precise=True)
    detail = f"{free} free, {needed} needed"
    return BlockReason(BlockCode.DISK, f"{detail}; {use}" if use else detail).encode()


def choose_kinds(
    circuits: Mapping[Kind, CircuitState],
    recently_started: AbstractSet[Kind],
    running: AbstractSet[Kind] = frozenset(),
) -> tuple[tuple[Kind, ...], bool]:
    """Choose which kinds of pending work to claim, given the states of their circuit breakers.

    A half-open breaker allows one trial item, unless its kind is in `recently_started`. A trial of
    preemptible work waits until nothing else is pending, because it would be preempted immediately.
    Matches go before training, unless a match is `running` and no training job is.

    Returns:
        The kinds to claim, and whether to claim only one item.
    """
    closed: tuple[Kind, ...] = tuple(kind for kind, state in circuits.items() if state == "closed")
    trials: tuple[Kind, ...] = tuple(
        kind
        for kind, state in circuits.items()
        if state == "half open" and kind not in recently_started
    )
    protected: list[Kind] = [kind for kind in closed + trials if not HANDLERS[kind].preemptible]
    if any(HANDLERS[kind].multi_slot for kind in protected):
        # A small node can be sent more of either kind than it can run, so a fixed order would
        # starve its panel tasks, or else leave its GPU idle.
        first = min(protected, key=lambda kind: (kind in running, HANDLERS[kind].multi_slot))
        return (first,), True
    for kind in trials:
        if not HANDLERS[kind].preemptible:
            return (kind,), True
    return closed or trials, not closed


def find_blocked_kinds(kinds: tuple[Kind, ...], admitted: Admission) -> dict[str, str]:
    """Return the reason for each kind of work that this node cannot claim.

    `kinds` lists the kinds of work that are enabled in the node's settings.
    """
    return {
        kind: admitted.reason if kind in kinds else "not enabled in worker.kinds"
        for kind in HANDLERS
        if kind not in admitted.kinds
    }
