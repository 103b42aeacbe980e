"""Decide whether a node's hardware can run a work item within its time limit."""

import math
from typing import Final, Literal

from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.work import Kind, Needs

MissingCapability = Literal["unable", "gpu", "memory", "gpu_memory", "slow"]

TIME_MARGIN: Final = 2
"""An item's estimated duration must fit this many times into its timeout."""
CORES_PER_TRAINING_SPEEDUP: Final = 8
"""CPU training gets a quarter of the cores and uses them about half as efficiently as one core."""


def compute_gflop_limit(abilities: Abilities, kind: Kind, timeout_s: int) -> float:
    """Return the most work that a node may claim in one item. Unmeasured nodes have no limit."""
    if abilities.gpu is not None:
        speed = abilities.gpu_gflops
    else:
        cores = max(1, abilities.cores // CORES_PER_TRAINING_SPEEDUP) if kind == "training" else 1
        speed = abilities.core_gflops and abilities.core_gflops * cores
    return speed * timeout_s // TIME_MARGIN if speed else math.inf


def find_missing_capability(
    abilities: Abilities, kind: Kind, needs: Needs, timeout_s: int
) -> MissingCapability | None:
    """Return why a node cannot run an item, or None if it can."""
    if kind not in abilities.kinds:
        return "unable"
    if needs.gpu and abilities.gpu is None:
        return "gpu"
    if needs.memory_bytes > abilities.memory_bytes:
        return "memory"
    gpu_memory_bytes = abilities.gpu and abilities.gpu_memory_bytes
    if gpu_memory_bytes and (needs.gpu_memory_bytes or 0) > gpu_memory_bytes:
        return "gpu_memory"
    if needs.gflop and needs.gflop > compute_gflop_limit(abilities, kind, timeout_s):
        return "slow"
    return None
