"""Estimate whether a model is fast enough on a CPU. This module imports no heavy packages."""

from pathlib import Path
from typing import Final

from ringrift.base.format import format_duration
from ringrift.engine.config import Config
from ringrift.player.levels import LEVELS, MAX_LEVEL
from ringrift.train.base.header import read_architecture
from ringrift.wire.presets import GROWTH_STEPS, PARAMETERS, find_preset

CORE_FLOPS: Final = 50e9
"""One core's speed on single positions, within a factor of two for `scout` and `v3`."""
MAX_MOVE_S: Final = 3.0
_BYTES_PER_WEIGHT: Final = 4


def estimate_simulation_s(weights: Path, config: str) -> float:
    """Return the time of one simulation: a multiply-add for each weight and cell.

    A grown network counts as `scout`, because the levels give it the same time.
    """
    parameters = weights.stat().st_size / _BYTES_PER_WEIGHT
    if find_preset(read_architecture(weights)) in GROWTH_STEPS:
        parameters = PARAMETERS["scout"]
    return 2 * parameters * Config.parse(config).board_spec.cells / CORE_FLOPS


def describe_slow_levels(simulation_s: float, config: str, limit_s: float) -> str | None:
    """Name the levels whose search does not fit into `limit_s`, or return None if all do."""
    slow = (
        number
        for number, level in LEVELS.items()
        if level.get_simulations(config) * simulation_s > limit_s
    )
    if (first := next(slow, None)) is None:
        return None
    levels = f"level {first}" if first == MAX_LEVEL else f"levels {first} to {MAX_LEVEL}"
    return (
        f"too slow on a CPU for {levels}: about {limit_s / simulation_s:,.0f} simulations fit into "
        f"{format_duration(limit_s)}"
    )
