"""Decides what this node may claim now, and how much may compute at once. Pure.

Slots times threads never exceed the cores.
"""

from collections.abc import Mapping
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from typing import get_args

from ringrift.node.health.resilience import TIERS, Tier
from ringrift.node.state.work import Kind
from ringrift.wire.views import CircuitState


@dataclass(slots=True)
class Slots:
    """`total` children at a time, each with `threads` compute threads."""

    total: int
    threads: int
    busy: int = 0

    @property
    def free(self) -> int:
        """How many more children may start now."""
        return self.total - self.busy


JOB_MEMORY_BYTES = 1_000_000_000
"""The memory that a compute child takes, about."""


def plan_slots(cores: int, requested: int, threads: int, memory_bytes: int) -> Slots:
    """Divide `cores` into slots of `threads`; `wanted` 0 means as many as memory allows.

    At least one slot of one thread, so that a single core still works.
    """
    threads = min(threads, cores)
    most = max(1, cores // threads)
    requested = requested or max(1, memory_bytes // JOB_MEMORY_BYTES)
    return Slots(total=min(requested, most), threads=threads)


@dataclass(frozen=True, slots=True)
class Admission:
    """The kinds that may be claimed, and in a few words why not the others (empty: all may).

    `draining` asks for more: what runs is to be handed in, too, now.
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
) -> Admission:
    """Judge what to claim; a measurement that is not there yet forbids nothing.

    `quarantine` says what is wrong with this node's copy of the state, if anything is.
    WARNING stops new selfplay and CRITICAL everything new; what runs goes on.
    """
    if quarantine:
        return Admission((), f"quarantine: {quarantine}")
    if not active:
        return Admission((), "draining", draining=stop_jobs)
    if disk_free_bytes is not None and disk_free_bytes < disk_floor_bytes:
        free = f"{disk_free_bytes / 1e9:.1f} GB free, {disk_floor_bytes / 1e9:.1f} GB needed"
        return Admission((), f"disk: {free}")
    pressure = 0 if tier is None else TIERS.index(tier)
    if pressure >= TIERS.index("CRITICAL"):
        return Admission((), f"memory: {tier}")
    if pressure >= TIERS.index("WARNING"):
        return Admission(tuple(k for k in kinds if k != "selfplay"), f"memory: {tier}")
    return Admission(kinds)


def choose_kinds(
    circuits: Mapping[Kind, CircuitState], recently_started: AbstractSet[Kind]
) -> tuple[tuple[Kind, ...], bool]:
    """Of the kinds of work that wait, choose those to claim now, and say whether a single item.

    Of a kind that failed, one item is tried by itself, and after a while another beside it: not
    while one was begun `lately`. Selfplay is tried when nothing else waits: it would have to make
    room at once.
    """
    closed: tuple[Kind, ...] = tuple(kind for kind, state in circuits.items() if state == "closed")
    tried: tuple[Kind, ...] = tuple(
        k for k, state in circuits.items() if state == "half open" and k not in recently_started
    )
    if "training" in closed + tried:
        return ("training",), True  # by itself: a fit may take more than one slot
    if "evaluation" in tried:
        return ("evaluation",), True
    return closed or tried, not closed


def blocked_kinds(kinds: tuple[Kind, ...], admitted: Admission) -> dict[str, str]:
    """Return each kind of work that a node of these `kinds` may not claim now, with the reason."""
    return {
        kind: admitted.reason if kind in kinds else "this node does none of it (worker.kinds)"
        for kind in get_args(Kind)
        if kind not in admitted.kinds
    }
