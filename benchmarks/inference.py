"""Measure single-core inference throughput for each network preset.

    python benchmarks/inference.py [CONFIG ...]

Runs untrained networks on batches of 64 positions from random games. "speedup" is relative to plain
PyTorch. "of peak" is relative to the matrix kernel with its operands in the L1 cache. It uses
PyTorch's operation count, so Winograd convolutions can exceed 100%. See `search.py` for throughput
during self-play.

Each timing is the best CPU time of several interleaved runs, to reduce noise from other processes.
"""

import sys
import time
from collections.abc import Callable

import numpy as np
import torch
from torch.utils.flop_counter import FlopCounterMode

from ringrift.engine.config import Config
from ringrift.engine.jit import kernel
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.state import new_scratch, new_state, tables_for
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.data.replay import Referee
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import PRESETS, initial_network
from ringrift.train.network.tile import multiply, select_tile, split_into_strips, tile_width
from ringrift.train.network.vectors import Tile
from ringrift.wire.presets import LOOKAHEAD_BOARDS

BATCH = 64
SECONDS = 1.0
MIN_RUNS = 2
INPUTS, TILES = 128, 50_000


def time_calls(*calls: Callable[[], object]) -> list[float]:
    """Return the minimum CPU seconds for each callable."""
    best, spent, runs = [float("inf")] * len(calls), 0.0, 0
    while runs < MIN_RUNS or spent < SECONDS * len(calls):
        for index, call in enumerate(calls):
            start = time.thread_time()
            call()
            seconds = time.thread_time() - start
            best[index], spent = min(best[index], seconds), spent + seconds
        runs += 1
    return best


@kernel
def repeat_multiply(tile: Tile, x: np.ndarray, weight: np.ndarray, out: np.ndarray) -> None:
    for _ in range(TILES):
        multiply(tile, x, weight, out)


def measure_peak_flops() -> float:
    """Return the matrix kernel's FLOP/s on this core."""
    tile = select_tile(48)
    rows, outputs = len(tile[0]), tile_width(tile)
    x, out = np.zeros((rows, INPUTS), np.float32), np.zeros((rows, outputs), np.float32)
    weight = split_into_strips(np.zeros((INPUTS, outputs)), tile)
    (seconds,) = time_calls(lambda: repeat_multiply(tile, x, weight, out))
    return 2 * rows * INPUTS * outputs * TILES / seconds


def sample_positions(config: Config) -> np.ndarray:
    """Return a batch of encoded positions, taking every fifth decision of random games."""
    t, rng, rows = tables_for(config), np.random.default_rng(0), []
    referee = Referee(t)
    while len(rows) < 5 * BATCH:
        row = new_state(t)
        legal, _ = referee.apply_forced_moves(row)
        while len(legal):
            rows.append(row.copy())
            legal, _ = referee.play(row, int(rng.choice(legal)))
    planes = np.zeros((BATCH, t.planes, t.height, t.width), np.float32)
    write_batch(t, np.stack(rows[: 5 * BATCH : 5]), planes, new_scratch(t))
    return planes


def main(names: list[str]) -> None:
    torch.set_num_threads(1)
    retain_freed_memory()
    peak_flops = measure_peak_flops()
    print(f"matrix kernel peak: {peak_flops / 1e9:.0f} GFLOP/s")
    print("config         preset            M parameters  precision    evals/s   speedup  of peak")
    for name in names:
        config = Config.parse(name)
        planes = sample_positions(config)
        wanted = np.arange(
            0, BATCH * tables_for(config).actions, 100
        )  # about 1% of moves are legal
        for preset, fields in PRESETS.items():
            if fields.get("outlook") and config.board not in LOOKAHEAD_BOARDS:
                continue
            # Search provides no scalar inputs.
            network = initial_network(config, 0, preset, scalars=0).eval()
            evaluator = Evaluator(network, device="cpu")
            inputs = torch.as_tensor(planes)
            with torch.inference_mode():
                with FlopCounterMode(display=False) as counter:
                    network(inputs)
                evaluator_s, torch_s = time_calls(
                    lambda: evaluator.evaluate_wanted(planes, wanted),  # noqa: B023
                    lambda: network(inputs),  # noqa: B023
                )
            millions = sum(parameter.numel() for parameter in network.parameters()) / 1e6
            utilization = counter.get_total_flops() / evaluator_s / peak_flops
            print(
                f"{name:14} {preset:16} {millions:13.2f}  {evaluator.precision:9} "
                f"{BATCH / evaluator_s:10.0f} {torch_s / evaluator_s:8.2f}× {utilization:7.0%}",
                flush=True,
            )


if __name__ == "__main__":
    main(sys.argv[1:] or ["hex8_2p", "square8_2p"])
