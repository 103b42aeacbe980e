"""Estimate what a machine's GPUs add to its self-play. This module performs no I/O."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from ringrift.base.format import inflect, join_names, plural
from ringrift.wire.check import Stage, StageResult
from ringrift.wire.job import CheckWorkload

_HOUR_S = 3600


@dataclass(frozen=True, slots=True)
class GpuSupply:
    """Self-play on GPUs, which only the CPU cores can supply with positions.

    Attributes:
        client_s: The CPU time that a self-play job needs for each position.
        server_s: The time that each GPU needs for a position.
    """

    client_s: float
    server_s: Sequence[float]

    @property
    def capacity(self) -> float:
        """The positions per second that the GPUs can evaluate."""
        return sum(1 / seconds for seconds in self.server_s)

    @property
    def cores_to_fill(self) -> int:
        """The cores that keep the GPUs busy, including one for each inference server."""
        return math.ceil(self.capacity * self.client_s) + len(self.server_s)

    def estimate_rate(self, cores: int) -> float:
        """Return the positions per second with `cores` cores."""
        # Servers sleep while they wait for requests, so they never take all of a small machine.
        playing = max(cores - len(self.server_s), cores / 2)
        return min(self.capacity, playing / self.client_s)


def describe_worth(
    workload: CheckWorkload, cpu: StageResult, usable: Sequence[Sequence[StageResult]], cores: int
) -> list[str]:
    """Compare self-play with and without the GPUs, as far as the stages have measured it.

    Args:
        workload: What the stages measured.
        cpu: The result of the stage `cpu_selfplay`.
        usable: The results of each GPU that a node would use.
        cores: The usable CPU cores.
    """
    gpus = f"the {inflect(max(1, len(usable)), 'GPU')}"
    config = workload.selfplay.config
    results = [result for stages in usable for result in stages]
    client_s = _list_times(results, "gpu_selfplay")
    server_s = _list_times(results, "server_speed")

    def format_games(positions_per_s: float | None) -> str:
        if positions_per_s is None or cpu.positions_per_game is None:
            return "unknown"
        return f"{float(f'{_HOUR_S * positions_per_s / cpu.positions_per_game:.2g}'):,.0f}"

    cpu_rate = cores / cpu.position_s if cpu.position_s else None
    without = f"{config} games per hour without {gpus} (scout): {format_games(cpu_rate)}"
    if not usable:
        return [without]
    with_gpus = f"{config} games per hour with {gpus} ({workload.preset})"
    if not client_s or len(server_s) < len(usable):
        missing = [] if client_s else ["gpu_selfplay"]
        missing += ["server_speed"] if len(server_s) < len(usable) else []
        return [without, f"{with_gpus}: unknown, because {join_names(missing)} gave no result"]
    supply = GpuSupply(client_s[0], server_s)
    rate = supply.estimate_rate(cores)
    busy = f"{plural(cores, 'core')} can keep {gpus} {rate / supply.capacity:.0%} busy"
    if rate < supply.capacity:
        busy += f"; 100% needs {supply.cores_to_fill:,} cores"
    lines = [without, f"{with_gpus}: {format_games(rate)}", busy]
    if cpu.position_s:
        added_cores = round(rate * cpu.position_s - cores)
        gain = "but no extra games"
        if added_cores > 0:
            gain = f"and the games of {plural(added_cores, 'extra core')}"
        lines.append(f"renting {gpus} buys a larger network, {gain}")
    return lines


def _list_times(results: Sequence[StageResult], stage: Stage) -> list[float]:
    return [it.position_s for it in results if it.stage == stage and it.position_s]
