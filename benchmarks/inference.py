"""Measure single-core inference throughput for each network preset.

    python -m benchmarks.inference [CONFIG ...] [--presets NAME ...]

Runs untrained networks on batches of 64 positions from random games. "PyTorch" is the speedup over
plain PyTorch. "ONNX" is the speedup over ONNX Runtime on one thread, which needs `pip install onnx
onnxruntime` and cannot compute lookahead features (see `onnx_peer.py`).

"of peak" is relative to the matrix kernel with its operands in the L1 cache. It uses PyTorch's
operation count, so Winograd convolutions can exceed 100%. See `search.py` for throughput during
self-play.

Each timing is the best CPU time of several interleaved runs, to reduce noise from other processes.
"""

import argparse
import time
from collections.abc import Callable
from functools import partial

import numpy as np
import torch
from torch.utils.flop_counter import FlopCounterMode

from benchmarks import onnx_peer
from ringrift.engine.config import Config, EngineError
from ringrift.engine.jit import kernel
from ringrift.engine.kernels.encoding import write_batch
from ringrift.engine.state import new_scratch, new_state, tables_for
from ringrift.train.base.process import retain_freed_memory
from ringrift.train.data.replay import Referee
from ringrift.train.inference.evaluator import Evaluator
from ringrift.train.network import PRESETS, initial_network
from ringrift.train.network.tile import multiply, select_tile, split_into_strips, tile_width
from ringrift.train.network.vectors import Tile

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


def measure_preset(config: Config, preset: str, planes: np.ndarray, peak_flops: float) -> str:
    """Return one row of the report."""
    wanted = np.arange(0, BATCH * tables_for(config).actions, 100)  # about 1% of moves are legal
    network = initial_network(config, 0, preset, scalars=0).eval()  # search provides no scalars
    evaluator, inputs = Evaluator(network, device="cpu"), torch.as_tensor(planes)
    has_peer = onnx_peer.is_installed() and not network.architecture.outlook
    peers = onnx_peer.build_peers(network, planes) if has_peer else []
    with torch.inference_mode():
        with FlopCounterMode(display=False) as counter:
            network(inputs)
        evaluator_s, torch_s, *peers_s = time_calls(
            partial(evaluator.evaluate_wanted, planes, wanted), partial(network, inputs), *peers
        )
    millions = sum(parameter.numel() for parameter in network.parameters()) / 1e6
    over_onnx = f"{min(peers_s) / evaluator_s:.2f}×" if peers else "-"
    utilization = counter.get_total_flops() / evaluator_s / peak_flops
    return (
        f"{config.name:14} {preset:16} {millions:13.2f}  {evaluator.precision:9} "
        f"{BATCH / evaluator_s:10.0f} {torch_s / evaluator_s:8.2f}× {over_onnx:>7} "
        f"{utilization:8.0%}"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("configs", nargs="*", metavar="CONFIG", default=["hex8_2p", "square8_2p"])
    parser.add_argument("--presets", nargs="+", choices=PRESETS, default=list(PRESETS))
    arguments = parser.parse_args()
    try:
        configs = [Config.parse(name) for name in arguments.configs]
    except EngineError as error:
        parser.error(str(error))
    torch.set_num_threads(1)
    retain_freed_memory()
    if not onnx_peer.is_installed():
        print("ONNX Runtime is not installed. To compare with it: pip install onnx onnxruntime")
    peak_flops = measure_peak_flops()
    print(f"matrix kernel peak: {peak_flops / 1e9:.0f} GFLOP/s")
    print(
        f"{'config':14} {'preset':16} {'M parameters':>13}  {'precision':9} "
        f"{'evals/s':>10} {'PyTorch':>9} {'ONNX':>7} {'of peak':>8}"
    )
    for config in configs:
        planes = sample_positions(config)
        for preset in arguments.presets:
            print(measure_preset(config, preset, planes, peak_flops), flush=True)


if __name__ == "__main__":
    main()
