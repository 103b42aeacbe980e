"""Divide a GPU among the training processes and the clients of the inference server."""

from collections import Counter
from collections.abc import Sequence
from typing import NamedTuple

from ringrift.sim.pipeline.hardware.costs import (
    MAX_BATCH_POSITIONS,
    MIN_BATCH_POSITIONS,
    MIN_BATCH_S,
)
from ringrift.wire.job import SHORT_BATCH_S


class Demand(NamedTuple):
    """What a job needs for each position.

    Attributes:
        seconds: Its time per position if the GPU never makes it wait.
        gpu_s: The GPU's time per position.
        positions: The positions that it has at the inference server at a time, or 0 for none.
        model: The model, whose clients share batches.
        is_urgent: Whether the server runs its requests first.
    """

    seconds: float
    gpu_s: float = 0.0
    positions: int = 0
    model: str = ""
    is_urgent: bool = False


def compute_rates(demands: Sequence[Demand]) -> list[float]:
    """Return each job's positions per second.

    The driver gives every process an equal time slice. The server is one process, and answers its
    clients in rounds. An urgent client waits only for the batches that have already started.
    """
    rates = [1 / demand.seconds for demand in demands]
    clients = [at for at, demand in enumerate(demands) if demand.positions]
    trainers = [at for at, demand in enumerate(demands) if demand.gpu_s and not demand.positions]
    loads = [rates[at] * demands[at].gpu_s for at in trainers]
    *slices, available = _fill(1.0, [*loads, sum(rates[at] * demands[at].gpu_s for at in clients)])
    for at, share in zip(trainers, slices, strict=True):
        rates[at] = share / demands[at].gpu_s
    if not clients:
        return rates
    speed = 1.0 - sum(slices)
    urgent = [at for at in clients if demands[at].is_urgent]
    others = [at for at in clients if not demands[at].is_urgent]
    wait_s = 1.5 * _measure_batch_s([demands[at] for at in others])
    own_s = sum(max(MIN_BATCH_S, demands[at].positions * demands[at].gpu_s) for at in urgent)
    for at in urgent:
        rates[at] = min(rates[at], demands[at].positions * speed / (wait_s + own_s))
        available -= rates[at] * demands[at].gpu_s
    rounds = [rates[at] / demands[at].positions for at in others]
    round_s = [demands[at].positions * demands[at].gpu_s for at in others]
    for at, granted in zip(others, _fill(max(0.0, available), rounds, round_s), strict=True):
        rates[at] = granted * demands[at].positions
    return rates


def _measure_batch_s(clients: Sequence[Demand]) -> float:
    """Return the duration of the batch that is running at a random moment of a match."""
    positions = Counter[tuple[str, float]]()
    for client in clients:
        positions[client.model, client.gpu_s] += client.positions
    total_s = sum(count * gpu_s for (_, gpu_s), count in positions.items())
    mean_s = 0.0
    for (_, gpu_s), count in positions.items():
        shortened_s = max(SHORT_BATCH_S, MIN_BATCH_POSITIONS * gpu_s)
        mean_s += (
            min(shortened_s, MAX_BATCH_POSITIONS * gpu_s, count * gpu_s) * count * gpu_s / total_s
        )
    return mean_s


def _fill(
    capacity: float, wanted: Sequence[float], costs: Sequence[float] | None = None
) -> list[float]:
    """Return the max-min fair amounts, where each unit takes its cost from `capacity`."""
    costs = costs or [1.0] * len(wanted)
    granted = [0.0] * len(wanted)
    remaining_cost = sum(costs)
    for at in sorted(range(len(wanted)), key=wanted.__getitem__):
        granted[at] = min(wanted[at], max(0.0, capacity) / remaining_cost)
        capacity -= granted[at] * costs[at]
        remaining_cost -= costs[at]
    return granted
