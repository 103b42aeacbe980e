"""Keep each configuration's training on the same nodes, which then already hold its samples.

The choice is an affinity: other nodes may claim the job if its target does not.
"""

import hashlib
from collections.abc import Container, Iterator
from collections.abc import Set as AbstractSet
from itertools import islice
from typing import Final

from ringrift.cluster.pipeline.cluster.scaling import limit_threads
from ringrift.cluster.state.capacity import find_missing_capability
from ringrift.cluster.state.commands import AddWork
from ringrift.cluster.state.members import Abilities
from ringrift.cluster.state.state import ClusterState
from ringrift.cluster.state.work import Item, Payload, TrainingWork
from ringrift.stats.schedule import count_useful_threads, training_core_count
from ringrift.wire.presets import LARGE_MODEL_BYTES

MIN_SPEED_FRACTION: Final = 0.6
"""A node counts as fast from this fraction of the best speed. Equal hardware measures unequally."""
RECENT_JOBS: Final = 4
"""A job that another node took over does not move a configuration, unless this many in a row do."""


def count_required_slots(item: Item, slots: int) -> int:
    """Return the slots that an item occupies on a node with `slots` slots."""
    if item.needs.is_large and item.kind == "training":
        return training_core_count(slots)
    return min(_count_threads(item.payload), limit_threads(slots))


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
    if len(capable) < 2:
        return None
    is_large = job.needs.is_large
    on_gpu = is_large and any(boot.abilities.gpu for boot in capable.values())
    speeds = {node: _get_speed(boot.abilities, on_gpu) for node, boot in capable.items()}
    min_speed = MIN_SPEED_FRACTION * max(speeds.values())
    fast = {node for node, speed in speeds.items() if speed >= min_speed}
    eligible = fast if is_large else capable.keys()
    trainers = {
        (config, large): _find_trainer(state, config, large, eligible)
        for config in state.configs.rows
        for large in (False, True)
        if config == job.config or state.configs.is_active(config)
    }
    current = trainers.pop((job.config, is_large))

    def measure_load(node: str) -> float:
        """Return the node's number of large models or, for a small job, its share of slots."""
        sizes = [large for (_, large), trainer in trainers.items() if trainer == node]
        if is_large:
            return sum(sizes)
        slots = capable[node].abilities.slots
        used = sum(count_training_slots(slots, is_large=large) for large in sizes)
        used += _count_threads(job.payload)
        return max(0.5, used / slots)  # Nodes that keep half of their slots are equally good.

    def rank(node: str) -> tuple[float, bool, bool, bool, bool, bytes]:
        # A small model joins the large one, because they share a sample cache. It does so only
        # while there is room, or one GPU host would train everything beside idle CPU hosts.
        is_beside = not is_large and node == trainers[job.config, True]
        # The hash spreads the configurations that are placed in the same round.
        draw = hashlib.sha256(f"{job.config} {node}".encode()).digest()
        return (
            measure_load(node),
            not is_beside,
            node not in fast,
            node != current,
            bool(capable[node].ephemeral),
            draw,
        )

    return min(eligible, key=rank)


def count_training_slots(slots: int, *, is_large: bool) -> int:
    """Return the slots that a training job occupies at least, on a node with `slots` slots."""
    return training_core_count(slots) if is_large else 1


def _count_threads(payload: Payload) -> int:
    return count_useful_threads(payload.batch_size) if isinstance(payload, TrainingWork) else 1


def _get_speed(abilities: Abilities, on_gpu: bool) -> int:
    if on_gpu:
        return 0 if abilities.gpu is None else abilities.gpu_gflops or 1
    return abilities.core_gflops or 0


def _find_trainer(
    state: ClusterState, config: str, is_large: bool, eligible: Container[str]
) -> str | None:
    """Return the node that last trained a configuration's large or small model, or is about to."""
    nodes = _iter_trainers(state, config, is_large)
    return next((node for node in nodes if node and node in eligible), None)


def _iter_trainers(state: ClusterState, config: str, is_large: bool) -> Iterator[str | None]:
    for item in sorted(state.work.live(config, "training"), key=lambda item: -item.id):
        if item.needs.is_large == is_large:
            yield item.target if item.claim is None else item.claim.node
    for track in sorted(state.models.list_tracks(config)):
        for model in islice(state.models.newest_of_track(config, track), RECENT_JOBS):
            if (
                model.training is not None
                and (model.training.bytes >= LARGE_MODEL_BYTES) == is_large
            ):
                yield model.maker
