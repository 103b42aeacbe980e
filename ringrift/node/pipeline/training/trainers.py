"""Keep each configuration's training on one fast node, which then already holds its samples.

The choice is an affinity: other nodes may claim the job if its target does not.
"""

import hashlib
from collections import Counter
from collections.abc import Container, Iterator
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Final

from ringrift.node.state.capacity import find_missing_capability
from ringrift.node.state.commands import AddWork
from ringrift.node.state.members import Abilities
from ringrift.node.state.state import ClusterState

MIN_SPEED_FRACTION: Final = 0.6
"""A node counts as fast from this fraction of the best speed. Equal hardware measures unequally."""
RECENT_JOBS: Final = 4
"""A job that another node took over does not move a configuration, unless this many in a row do."""


def choose_trainer(state: ClusterState, job: AddWork, unavailable: AbstractSet[str]) -> str | None:
    """Return the node that should run a training job, or None if there is no choice."""
    capable = {
        row.id: row.boot_record
        for row in state.members.nodes()
        if row.is_schedulable
        and row.id not in unavailable
        and row.boot_record is not None
        and "training" not in state.failures.list_failing(row.id)
        and not find_missing_capability(
            row.boot_record.abilities, "training", job.needs, job.timeout_s
        )
    }
    if len(capable) < 2 or not state.features.concurrent_tracks:
        return None
    # All tracks share one sample cache, so the main track goes where the GPU track would.
    has_gpus = any(boot.abilities.gpu for boot in capable.values())
    speeds = {node: _get_speed(boot.abilities, has_gpus) for node, boot in capable.items()}
    min_speed = MIN_SPEED_FRACTION * max(speeds.values())
    fast = {node for node, speed in speeds.items() if speed >= min_speed}
    trainers = {
        config: _find_trainer(state, config, fast)
        for config in state.configs.rows
        if config == job.config or state.configs.is_active(config)
    }
    current = trainers.pop(job.config)
    loads = Counter(trainers.values())

    def rank(node: str) -> tuple[int, bool, bool, bytes]:
        # The hash spreads the configurations that are placed in the same round.
        draw = hashlib.sha256(f"{job.config} {node}".encode()).digest()
        return loads[node], node != current, bool(capable[node].ephemeral), draw

    return min(fast, key=rank)


def _get_speed(abilities: Abilities, on_gpu: bool) -> int:
    if on_gpu:
        return 0 if abilities.gpu is None else abilities.gpu_gflops or 1
    return abilities.core_gflops or 0


def _find_trainer(state: ClusterState, config: str, fast: Container[str]) -> str | None:
    """Return the fast node that most recently trained a configuration, or is about to."""
    return next((node for node in _iter_trainers(state, config) if node and node in fast), None)


def _iter_trainers(state: ClusterState, config: str) -> Iterator[str | None]:
    for item in sorted(state.work.live(config, "training"), key=lambda item: -item.id):
        yield item.target if item.claim is None else item.claim.node
    for model in islice(state.models.newest_first(config), RECENT_JOBS):
        if model.training is not None:
            yield model.maker
