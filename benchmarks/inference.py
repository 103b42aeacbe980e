"""How many positions a second each network of the family judges on one core.

Run `python benchmarks/inference.py [CONFIG …]`. Networks are untrained, positions are those of random
games, a batch is 64. Beside what search gets stand the same network called as torch has it, and how
much of what this core can multiply is used: the limit is that of a tile whose numbers lie in the
first cache. Operations are counted as torch does them; Winograd's filters need fewer, and so pass
100 %. `search.py` tells how much of this speed selfplay keeps.

Seconds are those of the processor and the best of some runs in turn, so that other processes
disturb the figures less.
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
from ringrift.train.base.process import keep_memory
from ringrift.train.data.replay import Referee
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import PRESETS, initial_network
from ringrift.train.network.tile import multiply, select_tile, split_into_strips, tile_width
from ringrift.train.network.vectors import Tile
from ringrift.wire.presets import LOOKAHEAD_BOARDS

BATCH = 64
SECONDS = 1.0
LEAST_RUNS = 2
INPUTS, TILES = 128, 50_000


def seconds_of(*calls: Callable[[], object]) -> list[float]:
    """The quickest run of each."""
    best, spent, runs = [float("inf")] * len(calls), 0.0, 0
    while runs < LEAST_RUNS or spent < SECONDS * len(calls):
        for place, call in enumerate(calls):
            start = time.thread_time()
            call()
            seconds = time.thread_time() - start
            best[place], spent = min(best[place], seconds), spent + seconds
        runs += 1
    return best


@kernel
def repeat(tile: Tile, x: np.ndarray, weight: np.ndarray, out: np.ndarray) -> None:
    for _ in range(TILES):
        multiply(tile, x, weight, out)


def most_flops() -> float:
    """Floating-point operations a second of this core, in a tile."""
    tile = select_tile(48)
    rows, outputs = len(tile[0]), tile_width(tile)
    x, out = np.zeros((rows, INPUTS), np.float32), np.zeros((rows, outputs), np.float32)
    weight = split_into_strips(np.zeros((INPUTS, outputs)), tile)
    (seconds,) = seconds_of(lambda: repeat(tile, x, weight, out))
    return 2 * rows * INPUTS * outputs * TILES / seconds


def positions(config: Config) -> np.ndarray:
    """Planes of every fifth decision of random games."""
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
    keep_memory()
    most = most_flops()
    print(f"a tile alone: {most / 1e9:.0f} GFLOP/s")
    print("config         preset            M parameters  precision    evals/s  of torch  of tile")
    for name in names:
        config = Config.parse(name)
        planes = positions(config)
        wanted = np.arange(0, BATCH * tables_for(config).actions, 100)  # about as many are legal
        for preset, fields in PRESETS.items():
            if fields.get("outlook") and config.board not in LOOKAHEAD_BOARDS:
                continue
            # As search uses them: it has no scalars to give.
            network = initial_network(config, 0, preset, scalars=0).eval()
            evaluator = Evaluator(network, device="cpu")
            given = torch.as_tensor(planes)
            with torch.inference_mode():
                with FlopCounterMode(display=False) as counter:
                    network(given)
                ours, torchs = seconds_of(
                    lambda: evaluator.evaluate_wanted(planes, wanted),  # noqa: B023
                    lambda: network(given),  # noqa: B023
                )
            millions = sum(parameter.numel() for parameter in network.parameters()) / 1e6
            share = counter.get_total_flops() / ours / most
            print(
                f"{name:14} {preset:16} {millions:13.2f}  {evaluator.precision:9} "
                f"{BATCH / ours:10.0f} {torchs / ours:8.2f}× {share:7.0%}",
                flush=True,
            )


if __name__ == "__main__":
    main(sys.argv[1:] or ["hex8_2p", "square8_2p"])
