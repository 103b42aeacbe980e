"""Decide when a node restarts itself to clear a fault. Performs no I/O."""

from collections.abc import Iterable
from typing import Final

from ringrift.cluster.circuits import split_circuit_name
from ringrift.cluster.state.state import ClusterState
from ringrift.wire.views import CircuitView
from ringrift.wire.work_kinds import WORK_KINDS

MIN_RESTART_INTERVAL_S: Final = 3_600.0
GPU_PROBE_INTERVAL_S: Final = 60.0
GPU_STARTUP_S: Final = 1_800.0
LATE_GPU_PROBE_INTERVAL_S: Final = 600.0
"""Each probe loads PyTorch, and a build without CUDA never passes."""


def find_stuck_breaker(
    circuits: Iterable[CircuitView], state: ClusterState, now_ms: int
) -> CircuitView | None:
    """Return a job breaker at its last tier, if other nodes have since completed that work.

    Any success on this node would have closed the breaker. If all nodes fail, the cause is in the
    work, and a restart would only clear the backoff.
    """
    for circuit in circuits:
        operation, config = split_circuit_name(circuit.name)
        if (
            operation not in WORK_KINDS
            or circuit.state == "closed"
            or circuit.tier != circuit.max_tier
        ):
            continue
        since_ms = now_ms - 1000 * min(circuit.since_s, MIN_RESTART_INTERVAL_S)
        finished = state.work.finished(operation, config)
        completed = (item for item in finished if item.state == "completed")
        if (latest := next(completed, None)) is not None and (latest.ended_at_ms or 0) > since_ms:
            return circuit
    return None


def may_restart(previous_at: float | None, machine_booted_at: float, now: float) -> bool:
    """Limit restarts to one an hour. A reboot starts afresh, because its GPU may be late again."""
    if previous_at is None or previous_at < machine_booted_at:
        return True
    return abs(now - previous_at) >= MIN_RESTART_INTERVAL_S


def get_gpu_probe_interval_s(uptime_s: float) -> float:
    """Return the time between probes of a GPU that the node does not use."""
    return GPU_PROBE_INTERVAL_S if uptime_s < GPU_STARTUP_S else LATE_GPU_PROBE_INTERVAL_S
